//! Finds records that reached the source after a promotion. The link cannot prevent them.

use duolog_broker::Broker;
use duolog_kafka_client::Bounds;
use duolog_types::link::Promotion;
use duolog_types::{Offset, TopicId};
use kafka_protocol::ResponseError;

use crate::error::LinkError;
use crate::progress::{SyncReport, total};
use crate::source::Source;

/// Updates, by promoted topic and partition, the offsets that only the source has. A topic without a response keeps its count.
pub(super) async fn count(broker: &Broker, source: &Source, report: &mut SyncReport) -> Result<(), LinkError> {
    let promotions = broker.mirrors().promotions(&source.link.name)?;
    if promotions.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = promotions.keys().cloned().collect();
    let (mut all, mut result) = (source.client.bounds(&names).await?, Ok(()));
    for (topic, promotion) in promotions {
        let late = match all.remove(&topic) {
            Some(Ok(bounds)) => {
                report
                    .source_ends
                    .insert(topic.clone(), bounds.partitions.iter().map(|of| of.high_watermark).collect());
                beyond(&promotion, bounds.id, &bounds.partitions)
            }
            Some(Err(error)) if error.code() != Some(ResponseError::UnknownTopicOrPartition) => {
                result = Err(error.into());
                continue;
            }
            Some(Err(_)) | None => Vec::new(),
        };
        let offsets = total(&late);
        if total(&report.late_offsets.insert(topic.clone(), late).unwrap_or_default()) == 0 && offsets > 0 {
            tracing::warn!(link = %source.link.name, %topic, offsets, "the source has records that the promoted topic lacks");
        }
    }
    result
}

/// The offsets that only the source has, by partition. `id` and `partitions` are those of its topic.
pub(super) fn beyond(promotion: &Promotion, id: Option<TopicId>, partitions: &[Bounds]) -> Vec<i64> {
    // A forgotten producer may have created the topic again.
    let is_same = promotion.source_id.is_none_or(|promoted| id == Some(promoted));
    let ends = promotion.ends.iter().copied().filter(|_| is_same).chain(std::iter::repeat(Offset(0)));
    partitions.iter().zip(ends).map(|(bounds, end)| bounds.high_watermark.max(end.0) - end.0).collect()
}
