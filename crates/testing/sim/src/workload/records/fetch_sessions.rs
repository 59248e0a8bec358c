//! A reader with one incremental fetch session (KIP-227) after another. A session must miss no change.
//!
//! The reader takes an omitted partition for unchanged, and records its last high watermark again.
//! [`duolog_checker::check::records::high_watermark`] then compares it with what other readers knew before the request.
//!
//! Some requests run between two full scans. Where those agree on the offsets of a partition, the session must too.

use duolog_checker::history::{Event, PartitionKey, Sync, WatermarkSource};
use duolog_simulator::Random;
use kafka_protocol::messages::fetch_request::{FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use tokio::time::sleep;

use crate::cluster::PAUSE;
use crate::cluster::kafka::{LedPartition, Read, check, fetch_partition, fetch_request};
use crate::workload::{Clients, Phase};

const VERSION: i16 = 17;
/// Each session is a new reader. No other reader uses this range.
const FIRST_READER: u32 = 2_000_000_000;
/// One in this many requests adds a given partition to the session, or removes it.
const TOGGLED_ONE_IN: u64 = 12;
/// One in this many requests is compared with full scans.
const COMPARED_ONE_IN: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Offsets {
    log_start: i64,
    last_stable: i64,
    high_watermark: i64,
}

impl Offsets {
    /// `None` after an error.
    fn of(data: &PartitionData) -> Option<Self> {
        (data.error_code == 0).then_some(Self {
            log_start: data.log_start_offset,
            last_stable: data.last_stable_offset,
            high_watermark: data.high_watermark,
        })
    }
}

/// A partition that the session's node led at the start.
struct Followed {
    led: LedPartition,
    position: i64,
    /// The position that the session has. `None` while the partition is not in it.
    requested: Option<i64>,
    /// `None` if the next response must have the partition.
    offsets: Option<Offsets>,
}

pub async fn run(clients: Clients, mut random: Random) {
    while clients.phase.get() == Phase::Load {
        sleep(PAUSE).await;
        run_session(&clients, &mut random).await;
    }
}

/// Returns `None` after a failure. Errors of partitions do not end the session, so it may outlive a leader's term.
async fn run_session(clients: &Clients, random: &mut Random) -> Option<()> {
    let (cluster, reader) = (&clients.cluster, FIRST_READER + clients.number() as u32);
    let (node, mut partitions) = (cluster.some_node(random), Vec::new());
    let names: Vec<&str> = cluster.topics.iter().map(|topic| topic.name.as_str()).collect();
    for led in cluster.led_by(node, &names).await {
        let topic = &cluster.topics[usize::from(led.topic)];
        // With asynchronous replication, an allowed loss may lower the high watermark.
        if topic.replication == Sync::Sync {
            let position = cluster.high_watermark(node, &topic.name, led.partition).await.ok()?;
            partitions.push(Followed { led, position, requested: None, offsets: None });
        }
    }
    partitions.first()?;
    let mut id = 0;
    for epoch in 0..random.within(10..60) as i32 {
        let request = changes(&mut partitions, epoch, random).with_session_id(id);
        let is_compared = epoch > 0 && random.one_in(COMPARED_ONE_IN);
        let before = if is_compared { full_scan(clients, node, &partitions).await } else { None };
        let start_ms = clients.recorder.now_ms();
        let response = cluster.call(node, VERSION, &request).await.ok()?;
        check(response.error_code).ok()?;
        for followed in &mut partitions {
            let data = followed.find_in(&response);
            if let Err(problem) = followed.update(clients, reader, start_ms, data) {
                clients.report(format!("at {start_ms} ms, a fetch session {problem}: {:?}", followed.led));
            }
        }
        if let Some(before) = before {
            let after = full_scan(clients, node, &partitions).await?;
            for ((followed, before), after) in partitions.iter().zip(before).zip(after) {
                if let Some((found, expected)) = followed.offsets.zip(before)
                    && before == after
                    && found != expected
                {
                    let led = followed.led;
                    clients
                        .report(format!("at {start_ms} ms, a fetch session has {found:?}, not {expected:?}: {led:?}"));
                }
            }
        }
        // A node closes a session without partitions.
        id = Some(response.session_id).filter(|id| *id != 0)?;
        sleep(random.ms(0..100)).await;
    }
    Some(())
}

/// The offsets of each partition, from a fetch without a session. `None` after a failure.
async fn full_scan(clients: &Clients, node: usize, partitions: &[Followed]) -> Option<Vec<Option<Offsets>>> {
    let topics = partitions.iter().map(|Followed { led, position, .. }| {
        FetchTopic::default()
            .with_topic_id(led.topic_id)
            .with_partitions(vec![fetch_partition(led.partition, *position)])
    });
    let request = fetch_request(topics.collect()).with_session_epoch(-1).with_max_wait_ms(0).with_max_bytes(1);
    let response = clients.cluster.call(node, VERSION, &request).await.ok()?;
    Some(partitions.iter().map(|followed| followed.find_in(&response).and_then(Offsets::of)).collect())
}

/// A request with the partitions that are new, have advanced or are removed.
fn changes(partitions: &mut [Followed], epoch: i32, random: &mut Random) -> FetchRequest {
    let mut request = fetch_request(Vec::new()).with_session_epoch(epoch).with_max_bytes(64 << random.below(12));
    for followed in partitions {
        let LedPartition { topic_id, partition, .. } = followed.led;
        let is_toggled = epoch == 0 || random.one_in(TOGGLED_ONE_IN);
        let requested = (followed.requested.is_some() != is_toggled).then_some(followed.position);
        if std::mem::replace(&mut followed.requested, requested) == requested {
            continue;
        }
        if let Some(position) = requested {
            let partitions = vec![fetch_partition(partition, position)];
            request.topics.push(FetchTopic::default().with_topic_id(topic_id).with_partitions(partitions));
        } else {
            followed.offsets = None;
            request
                .forgotten_topics_data
                .push(ForgottenTopic::default().with_topic_id(topic_id).with_partitions(vec![partition]));
        }
    }
    request
}

impl Followed {
    fn find_in<'a>(&self, response: &'a FetchResponse) -> Option<&'a PartitionData> {
        let topics = response.responses.iter().filter(|topic| topic.topic_id == self.led.topic_id);
        topics.flat_map(|topic| &topic.partitions).find(|of| of.partition_index == self.led.partition)
    }

    /// Applies a response. `data` is `None` if it omits this partition.
    fn update(
        &mut self,
        clients: &Clients,
        reader: u32,
        start_ms: u64,
        data: Option<&PartitionData>,
    ) -> Result<(), &'static str> {
        let (recorder, time_ms) = (&clients.recorder, clients.recorder.now_ms());
        let partition_key = PartitionKey { topic: self.led.topic, partition: self.led.partition };
        match (self.requested, data) {
            (None, None) => {}
            (None, Some(_)) => return Err("returned a removed partition"),
            (Some(_), None) if self.offsets.is_none() => return Err("omitted a new or failed partition"),
            (Some(_), None) => clients.omitted_count.update(|count| count + 1),
            (Some(from), Some(data)) => {
                self.offsets = Offsets::of(data);
                for (offset, value) in Read::new(data, from).values() {
                    if std::mem::replace(&mut self.position, offset + 1) != offset {
                        return Err("skipped records");
                    }
                    recorder.record(Event::Seen { time_ms, reader, partition_key, offset, value });
                }
            }
        }
        if let Some(Offsets { high_watermark: offset, .. }) = self.offsets {
            let source = WatermarkSource::Leader;
            recorder.record(Event::HighWatermark { start_ms, time_ms, source, partition_key, offset });
        }
        Ok(())
    }
}
