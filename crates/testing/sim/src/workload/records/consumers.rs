//! Consumers of the topics of all modes.

use duolog_checker::history::{Event, PartitionKey, Sync, WatermarkSource};
use duolog_simulator::Random;
use tokio::time::sleep;

use crate::cluster::PAUSE;
use crate::cluster::kafka::Failure;
use crate::theme::Theme;
use crate::workload::topics::deletions::Deletions;
use crate::workload::{Clients, Phase};

/// Follows a partition. Like Kafka clients, it sends the last record's leader epoch so that the leader can report
/// divergence.
pub async fn consume(clients: Clients, partition_key: PartitionKey, reader: u32, mut random: Random) {
    // The first topic keeps everything, so its batches are scattered among dead ones.
    let mut deletions = (clients.theme == Theme::Deletions && partition_key.topic > 0)
        .then(|| Deletions::new(clients.clone(), partition_key));
    let Clients { cluster, recorder, phase, .. } = &clients;
    let is_sync = cluster.topics[usize::from(partition_key.topic)].replication == Sync::Sync;
    let mut node = random.below(cluster.nodes.len() as u64) as usize;
    let (mut position, mut epoch) = (0, None);
    let reset = |error: String| {
        recorder.record(Event::ReaderReset { time_ms: recorder.now_ms(), reader, partition_key, error });
    };
    while phase.get() == Phase::Load {
        let start_ms = recorder.now_ms();
        match cluster.read_after(node, partition_key, position, epoch).await {
            Ok(read) if read.diverging.is_some() => {
                let text = format!("the log of {partition_key:?} ended before offset {position}: {:?}", read.diverging);
                if is_sync {
                    clients.report(text.clone());
                }
                reset(text);
                (position, epoch) = (0, None);
            }
            Ok(read) => {
                // With asynchronous replication, an allowed loss may lower the high watermark.
                if is_sync {
                    let (time_ms, offset, source) = (recorder.now_ms(), read.high_watermark, WatermarkSource::Leader);
                    recorder.record(Event::HighWatermark { start_ms, time_ms, source, partition_key, offset });
                }
                for ((offset, value), (_, of_record)) in read.values().zip(&read.records) {
                    recorder.record(Event::Seen { time_ms: recorder.now_ms(), reader, partition_key, offset, value });
                    if let Some(deletions) = &mut deletions {
                        deletions.read(offset, value);
                    }
                    (position, epoch) = (offset + 1, Some(*of_record));
                }
            }
            Err(Failure::OutOfRange { start }) => {
                reset(format!("offset {position} is not in the log, which starts at {start}"));
                (position, epoch) = (0, None);
            }
            Err(_) => {
                node = cluster.after(node);
                sleep(PAUSE).await;
            }
        }
        if let Some(deletions) = &mut deletions {
            deletions.delete_if_due(position).await;
        }
    }
}
