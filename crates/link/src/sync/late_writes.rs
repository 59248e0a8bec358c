//! Finds records that reached the source after a promotion. The link cannot prevent them.
//!
//! The offsets beyond a promoted end are all of them only if the source still has the copied records. So each read also checks
//! for a truncation, by the leader epoch of the last copied batch (KIP-320).

use std::collections::BTreeMap;

use duolog_broker::Broker;
use duolog_broker::api::TopicRef;
use duolog_kafka_client::{ClusterInfo, Position, TopicBounds};
use duolog_types::link::Promotion;
use kafka_protocol::ResponseError;

use crate::error::LinkError;
use crate::problems::Problems;
use crate::progress::SyncReport;
use crate::source::Source;

/// The problem of a topic with [`Promotion::has_diverged`].
pub(crate) const DIVERGED: &str = "its late writes are unknown, because the source has lost or replaced copied records: `duolog link verify` names the first difference. Send the source's records from there on again";

/// What the source has of a promoted topic.
pub(crate) struct Late {
    /// The offsets that only the source has; `None` if it has diverged.
    pub(crate) offsets: Option<i64>,
    /// The high watermarks, by partition. A deleted topic has none.
    source_ends: Vec<i64>,
}

/// By promoted topic.
type Counts = BTreeMap<String, Result<Late, LinkError>>;

/// The late writes as one pass sees them. Its steps share one read of the source.
#[derive(Default)]
pub(crate) struct LateWrites(Option<Counts>);

impl LateWrites {
    /// Reads the source at the first call, and stores each new divergence.
    ///
    /// # Errors
    /// This cluster fails. A failure of the source is in the results.
    pub(crate) async fn get(&mut self, broker: &Broker, source: &Source) -> Result<&Counts, LinkError> {
        let counts = match self.0.take() {
            Some(counts) => counts,
            None => read(broker, source).await?,
        };
        Ok(self.0.insert(counts))
    }

    /// Updates a report. It fails if a topic has no result, and keeps that topic's count.
    pub(super) async fn report(
        mut self,
        broker: &Broker,
        source: &Source,
        report: &mut SyncReport,
    ) -> Result<(), LinkError> {
        let mut problems = Problems::default();
        let mut failure = None;
        for (topic, late) in self.get(broker, source).await? {
            let late = match late {
                Ok(late) => late,
                Err(error) => {
                    failure = Some(error.clone());
                    continue;
                }
            };
            report.source_ends.insert(topic.clone(), late.source_ends.clone());
            let Some(offsets) = late.offsets else {
                report.late_offsets.remove(topic);
                report.topic_problems.insert(topic.clone(), DIVERGED.to_owned());
                problems.add(topic, DIVERGED);
                continue;
            };
            if report.late_offsets.insert(topic.clone(), offsets).unwrap_or(0) == 0 && offsets > 0 {
                tracing::warn!(link = %source.link.name, %topic, offsets, "the source has records that the promoted topic lacks");
            }
        }
        report.problems.extend(problems.lines("topic"));
        failure.map_or(Ok(()), Err)
    }
}

async fn read(broker: &Broker, source: &Source) -> Result<Counts, LinkError> {
    let promotions = broker.mirrors().promotions(&source.link.name)?;
    if promotions.is_empty() {
        return Ok(Counts::new());
    }
    let counts = match count_all(broker, source, &promotions).await {
        Ok(counts) => counts,
        Err(error) => promotions.keys().map(|name| (name.clone(), Err(error.clone()))).collect(),
    };
    for (name, late) in &counts {
        if matches!(late, Ok(Late { offsets: None, .. })) && !promotions[name].has_diverged {
            broker.mirrors().mark_diverged(source.link.name.clone(), name.clone()).await?;
        }
    }
    Ok(counts)
}

async fn count_all(
    broker: &Broker,
    source: &Source,
    promotions: &BTreeMap<String, Promotion>,
) -> Result<Counts, LinkError> {
    let names = Vec::from_iter(promotions.keys().cloned());
    let all = source.client.bounds(&names).await?;
    let cluster = source.cluster(Some(&names)).await?;
    let mut counts = Counts::new();
    let mut check = EpochCheck::default();
    for (name, bounds) in all {
        let late = match bounds {
            Ok(bounds) => count(&name, &promotions[&name], &bounds, &cluster, &mut check),
            Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => {
                Ok(Late { offsets: Some(0), source_ends: Vec::new() })
            }
            Err(error) => Err(error.into()),
        };
        counts.insert(name, late);
    }
    check.run(broker, source, &mut counts).await;
    Ok(counts)
}

/// Counts by the ends. If the count relies on the copied records, it adds the topic to `check`.
fn count(
    name: &str,
    promotion: &Promotion,
    bounds: &TopicBounds,
    cluster: &ClusterInfo,
    check: &mut EpochCheck,
) -> Result<Late, LinkError> {
    let source_ends = Vec::from_iter(bounds.partitions.iter().map(|of| of.high_watermark));
    let total = source_ends.iter().copied().fold(0, i64::saturating_add);
    // A forgotten producer may have created the topic again.
    if promotion.source_id.is_some_and(|id| bounds.id != Some(id)) {
        return Ok(Late { offsets: Some(total), source_ends });
    }
    if promotion.has_diverged || promotion.ends.iter().zip(&source_ends).any(|(end, source_end)| *source_end < end.0) {
        return Ok(Late { offsets: None, source_ends });
    }
    let topic = cluster.topics.get(name).and_then(|topic| topic.as_ref().ok());
    let topic = topic.filter(|topic| topic.id == bounds.id && source_ends.len() >= promotion.ends.len());
    let topic = topic
        .ok_or_else(|| LinkError::Source(format!("the source has not described all partitions of topic {name:?}")))?;
    for ((end, epoch), partition) in promotion.ends.iter().zip(&promotion.epochs).zip(0..) {
        if let Some(epoch) = epoch {
            let (leader, position) = topic.locate(partition, end.0)?;
            check.by_leader.entry(leader).or_default().push((position, epoch.0));
        }
    }
    let offsets = promotion.ends.iter().fold(total, |rest, end| rest.saturating_sub(end.0));
    Ok(Late { offsets: Some(offsets), source_ends })
}

/// Finds the sources that were truncated, and have grown again.
#[derive(Default)]
struct EpochCheck {
    /// The promoted ends, with the epochs that must reach them.
    by_leader: BTreeMap<i32, Vec<(Position, i32)>>,
}

impl EpochCheck {
    /// Withdraws each count that it cannot confirm.
    async fn run(self, broker: &Broker, source: &Source, counts: &mut Counts) {
        // A replica that was filled from a compacted log lacks the epochs whose batches are gone.
        let compacts = |name: &str| {
            broker.metadata().topic(&TopicRef::Name(name.to_owned())).is_ok_and(|topic| topic.config.compacts())
        };
        for (leader, request) in self.by_leader {
            let response = source.client.epoch_ends_at(leader, &request).await;
            let results = response.unwrap_or_else(|error| vec![Err(error); request.len()]);
            for ((Position { topic, offset, .. }, epoch), result) in request.into_iter().zip(results) {
                let count = counts.get_mut(&*topic).expect("each checked topic was counted");
                let Ok(Late { offsets: offsets @ Some(_), .. }) = count else { continue };
                match result {
                    Ok(end) if end.end_offset < 0 => {
                        let reason = format!("the source lacks leader epoch {epoch} of topic {topic:?}");
                        *count = Err(LinkError::Source(format!("{reason}: check it with `duolog link verify`")));
                    }
                    Ok(end) if end.end_offset < offset || (end.epoch < epoch && !compacts(&topic)) => *offsets = None,
                    Ok(_) => {}
                    Err(error) => *count = Err(error.into()),
                }
            }
        }
    }
}
