//! A topic with a short retention time and the leader's timestamps. Whatever the wall clocks show, a record must get
//! the right time, must stay for the retention time, and must expire in the end.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_checker::history::Value;
use duolog_simulator::Random;
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::{Failure, Read};
use crate::cluster::{PAUSE, new_topic};
use crate::workload::{Clients, Phase, RECOVERY, batch, wall_now};

const NAME: &str = "expiring";
const RETENTION_MS: i64 = 8_000;

pub async fn run(clients: Clients, mut random: Random) {
    create(&clients).await;
    let skew_ms = clients.skew.as_millis() as i64;
    // When each retained record was sent, by offset.
    let mut sent: BTreeMap<i64, i64> = BTreeMap::new();
    let (mut node, mut first_attempt_ms) = (0, None);
    while clients.phase.get() == Phase::Load {
        // A record may be merged with an earlier attempt that is still queued, and then shares its timestamp.
        let sent_ms = *first_attempt_ms.get_or_insert(wall_now().0);
        let value = Value::Sent { producer: 0, sequence: clients.number() };
        let Ok(offset) = clients.cluster.produce(node, NAME, 0, batch(value)).await else {
            node = clients.cluster.after(node);
            sleep(PAUSE).await;
            continue;
        };
        first_attempt_ms = None;
        sent.insert(offset.0, sent_ms);
        if let Some(read) = read_from(&clients, node, offset.0).await {
            let now_ms = wall_now().0;
            if let Some((record, _)) = read.records.first().filter(|(record, _)| record.offset == offset)
                && !(sent_ms - 2 * skew_ms..=now_ms + 2 * skew_ms).contains(&record.timestamp.0)
            {
                let error_ms = record.timestamp.0 - sent_ms;
                return clients.report(format!("{NAME}: the timestamp of offset {offset} is wrong by {error_ms} ms"));
            }
            let retained = sent.split_off(&read.log_start_offset);
            if let Some((offset, sent_ms)) = std::mem::replace(&mut sent, retained).pop_last()
                && now_ms - sent_ms < RETENTION_MS - 2 * skew_ms
            {
                let age_ms = now_ms - sent_ms;
                return clients.report(format!("{NAME}: offset {offset} expired within {age_ms} of {RETENTION_MS} ms"));
            }
        }
        clients.rest(random.ms(100..500)).await;
    }
}

/// Waits until all records have expired.
pub async fn drain(clients: &Clients) {
    let (end, mut node) = (Instant::now() + RECOVERY, 0);
    while Instant::now() < end {
        match read_from(clients, node, 0).await {
            Some(read) if read.log_start_offset == read.high_watermark => return,
            Some(_) => sleep(Duration::from_millis(500)).await,
            None => {
                node = clients.cluster.after(node);
                sleep(PAUSE).await;
            }
        }
    }
    clients.report(format!("{NAME}: records have not expired {RECOVERY:?} after the load"));
}

async fn create(clients: &Clients) {
    let mut topic = clients.cluster.tier(new_topic(NAME, 1, "sync/sync".to_owned(), None));
    topic.configs.push(("retention.ms".to_owned(), Some(RETENTION_MS.to_string())));
    topic.configs.push(("message.timestamp.type".to_owned(), Some("LogAppendTime".to_owned())));
    while clients.phase.get() != Phase::Over && !clients.cluster.create_topic(topic.clone()).await {
        sleep(PAUSE).await;
    }
}

/// Reads from `offset`, or from the log start offset if that is later.
async fn read_from(clients: &Clients, node: usize, offset: i64) -> Option<Read> {
    match clients.cluster.read_topic(node, NAME, 0, offset).await {
        Err(Failure::OutOfRange { start }) => clients.cluster.read_topic(node, NAME, 0, start).await.ok(),
        read => read.ok(),
    }
}
