//! The topics of RocketMQ clients.

use duolog_checker::history::messages::{Kind, MessageTopic};
use duolog_checker::history::{Sync, Topic};

use crate::load::Load;
use crate::workload::topics::PARTITION_COUNT;

const BROADCAST_MEMBERS: u32 = 2;

/// Each type uses both modes with synchronous replication. The letters topic, the filtered topic, the broadcasting
/// group and the remoting clients use one mode each. Under the light load every type uses one mode, which the seed selects.
pub fn all(load: Load, seed: u64) -> Vec<MessageTopic> {
    let mut topics = Vec::new();
    for (bit, kind) in [Kind::Normal, Kind::Fifo, Kind::Delay, Kind::Transaction].into_iter().enumerate() {
        let flushes: &[Sync] = match load {
            Load::Full => &[Sync::Sync, Sync::Async],
            // A cut of all machines can take consumed messages with asynchronous flush, which no checker allows.
            Load::Emulated => &[Sync::Sync],
            Load::Light if (seed >> bit) & 1 == 0 => &[Sync::Sync],
            Load::Light => &[Sync::Async],
        };
        topics.extend(flushes.iter().map(|flush| topic(kind, *flush)));
    }
    if load != Load::Emulated {
        topics.extend([Kind::Letters, Kind::Filtered].map(|kind| topic(kind, Sync::Async)));
    }
    topics.push(remoting());
    topics
}

/// A gRPC topic and a remoting topic in the mode of each of `modes`, and the other types of [`all`] in these modes.
pub fn of_modes(modes: &[Topic], load: Load, seed: u64) -> Vec<MessageTopic> {
    const IN_EVERY_MODE: [Kind; 2] = [Kind::Normal, Kind::Remoting];
    let mut topics = Vec::new();
    for &Topic { replication, flush, .. } in modes {
        let in_mode =
            all(load, seed).into_iter().filter(|topic| (topic.replication, topic.flush) == (replication, flush));
        let others = in_mode.map(|topic| topic.kind).filter(|kind| !IN_EVERY_MODE.contains(kind));
        for kind in IN_EVERY_MODE.into_iter().chain(others) {
            let name = format!("{}-{}-{}", word(kind), replication.as_str(), flush.as_str());
            let mut topic = MessageTopic { group: format!("{name}-group"), name, replication, ..topic(kind, flush) };
            if topic.may_lose() {
                topic.broadcast_members = 0;
            }
            topics.push(topic);
        }
    }
    topics
}

/// The topic of the remoting clients.
pub fn remoting() -> MessageTopic {
    topic(Kind::Remoting, Sync::Sync)
}

fn topic(kind: Kind, flush: Sync) -> MessageTopic {
    let name = format!("messages-{}-{}", word(kind), flush.as_str());
    let group = format!("group-of-{name}");
    let broadcast_members = if (kind, flush) == (Kind::Normal, Sync::Async) { BROADCAST_MEMBERS } else { 0 };
    let (replication, partition_count) = (Sync::Sync, PARTITION_COUNT);
    MessageTopic { name, kind, replication, flush, partition_count, group, broadcast_members }
}

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Normal => "normal",
        Kind::Fifo => "fifo",
        Kind::Delay => "delay",
        Kind::Transaction => "transaction",
        Kind::Letters => "letters",
        Kind::Filtered => "filtered",
        Kind::Remoting => "remoting",
    }
}
