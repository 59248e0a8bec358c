//! A reader with one incremental fetch session (KIP-227) after another. A session must miss no change.
//!
//! The reader takes an omitted partition for unchanged, and records its last high watermark again.
//! [`duolog_checker::check::records::high_watermark`] then compares it with what other readers knew before the request.

use duolog_checker::history::{Event, PartitionKey, Sync, WatermarkSource};
use duolog_simulator::Random;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use tokio::time::sleep;

use crate::cluster::PAUSE;
use crate::cluster::kafka::{LedPartition, Read, check, fetch_partition, fetch_request};
use crate::workload::{Clients, Phase};

const VERSION: i16 = 17;
/// Each session is a new reader. No other reader uses this range.
const FIRST_READER: u32 = 2_000_000_000;
/// One in this many requests adds a given partition to the session, or removes it.
const TOGGLED_ONE_IN: u64 = 12;

/// A partition that the session's node led at the start.
struct Followed {
    led: LedPartition,
    position: i64,
    /// The position that the session has. `None` while the partition is not in it.
    requested: Option<i64>,
    /// `None` if the next response must have the partition.
    high_watermark: Option<i64>,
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
            partitions.push(Followed { led, position, requested: None, high_watermark: None });
        }
    }
    partitions.first()?;
    let mut id = 0;
    for epoch in 0..random.within(10..60) as i32 {
        let request = changes(&mut partitions, epoch, random).with_session_id(id);
        let start_ms = clients.recorder.now_ms();
        let response = cluster.call(node, VERSION, &request).await.ok()?;
        check(response.error_code).ok()?;
        for followed in &mut partitions {
            let topics = response.responses.iter().filter(|topic| topic.topic_id == followed.led.topic_id);
            let data =
                topics.flat_map(|topic| &topic.partitions).find(|of| of.partition_index == followed.led.partition);
            if let Err(problem) = followed.update(clients, reader, start_ms, data) {
                clients.report(format!("at {start_ms} ms, a fetch session {problem}: {:?}", followed.led));
            }
        }
        // A node closes a session without partitions.
        id = Some(response.session_id).filter(|id| *id != 0)?;
        sleep(random.ms(0..100)).await;
    }
    Some(())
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
            followed.high_watermark = None;
            request
                .forgotten_topics_data
                .push(ForgottenTopic::default().with_topic_id(topic_id).with_partitions(vec![partition]));
        }
    }
    request
}

impl Followed {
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
            (Some(_), None) if self.high_watermark.is_none() => return Err("omitted a new or failed partition"),
            (Some(_), None) => clients.omitted_count.update(|count| count + 1),
            (Some(from), Some(data)) => {
                self.high_watermark = (data.error_code == 0).then_some(data.high_watermark);
                for (offset, value) in Read::new(data, from).values() {
                    if std::mem::replace(&mut self.position, offset + 1) != offset {
                        return Err("skipped records");
                    }
                    recorder.record(Event::Seen { time_ms, reader, partition_key, offset, value });
                }
            }
        }
        if let Some(offset) = self.high_watermark {
            let source = WatermarkSource::Leader;
            recorder.record(Event::HighWatermark { start_ms, time_ms, source, partition_key, offset });
        }
        Ok(())
    }
}
