//! Kafka readers of the RocketMQ topics, the drain phase and the final read.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_checker::history::messages::{MessageEvent, MessagePosition, Outcome};
use duolog_checker::history::{Event, Value};
use tokio::time::{Instant, sleep};

use super::{Clients, ms};
use crate::cluster::PAUSE;
use crate::workload::{Phase, RECOVERY};

/// The time limit for all deliveries after the faults. A half message is checked every 30 s.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// The time for producers to learn the outcomes of their last messages after the load.
const PRODUCERS_LIMIT: Duration = Duration::from_secs(45);

/// Follows a partition from the start.
pub async fn follow(clients: Clients, topic: u16, partition: i32) {
    let name = clients.message_topic(topic).name.clone();
    let (mut node, mut position) = (0, 0);
    while clients.phase.get() != Phase::Over {
        match clients.cluster.read_topic(node, &name, partition, position).await {
            Ok(read) => {
                for (offset, value) in read.values() {
                    let (time_ms, spot) = (clients.recorder.now_ms(), MessagePosition { topic, partition, offset });
                    clients.record(MessageEvent::Read { time_ms, spot, value });
                    position = offset + 1;
                }
            }
            Err(_) => {
                node = clients.cluster.after(node);
                sleep(PAUSE).await;
            }
        }
    }
}

/// Waits until nothing is outstanding. Call it after the load, with all nodes up.
pub async fn drain(clients: &Clients) {
    let end = Instant::now() + PRODUCERS_LIMIT;
    while clients.producers.get() > 0 && Instant::now() < end {
        sleep(PAUSE).await;
    }
    let begin = Instant::now();
    let owed = || clients.ledger.owed();
    while (owed() > 0 || clients.ledger.silence() < clients.silence()) && begin.elapsed() < DRAIN_LIMIT {
        sleep(PAUSE).await;
    }
    clients.record(MessageEvent::Drained { waited_ms: ms(begin.elapsed()), owed: owed() });
}

/// Reads every partition from the start to the end.
pub async fn read_back(clients: &Clients) {
    for topic in 0..clients.cluster.message_topics.len() as u16 {
        for partition in 0..clients.message_topic(topic).partition_count {
            read_partition(clients, topic, partition).await;
        }
    }
    check_counts(clients);
}

/// Checks that no message has more copies than send attempts.
fn check_counts(clients: &Clients) {
    let mut left: BTreeMap<Value, i64> = BTreeMap::new();
    clients.recorder.with_events(0, |events| {
        for event in events {
            match event {
                Event::Message(MessageEvent::Sent { value, outcome, .. })
                    if !matches!(outcome, Outcome::Rejected(_)) =>
                {
                    *left.entry(*value).or_default() += 1;
                }
                Event::Message(MessageEvent::FinalRecord { value, .. }) => *left.entry(*value).or_default() -= 1,
                _ => {}
            }
        }
    });
    for (value, _) in left.into_iter().filter(|(_, left)| *left < 0) {
        clients.report(format!("{value:?} is stored more often than it was sent"));
    }
}

async fn read_partition(clients: &Clients, topic: u16, partition: i32) {
    let name = clients.message_topic(topic).name.clone();
    let (mut node, mut position) = (0, 0);
    let end = Instant::now() + RECOVERY;
    while Instant::now() < end {
        let Ok(read) = clients.cluster.read_topic(node, &name, partition, position).await else {
            node = clients.cluster.after(node);
            sleep(PAUSE).await;
            continue;
        };
        for (offset, value) in read.values() {
            clients.record(MessageEvent::FinalRecord { spot: MessagePosition { topic, partition, offset }, value });
            position = offset + 1;
        }
        if position >= read.high_watermark {
            let (high_watermark, read_all) = (read.high_watermark, true);
            clients.record(MessageEvent::FinalEnd { topic, partition, high_watermark, read_all });
            return;
        }
    }
}
