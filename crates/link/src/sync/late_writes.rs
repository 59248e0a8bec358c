//! Finds records that reached the source after a promotion. The link cannot prevent them.

use std::collections::BTreeMap;

use duolog_broker::Broker;
use duolog_types::Offset;
use kafka_protocol::ResponseError;

use crate::error::LinkError;
use crate::progress::total;
use crate::source::Source;

/// Updates, by promoted topic and partition, the offsets that only the source has. A topic without a response keeps its count.
pub(super) async fn count(
    broker: &Broker,
    source: &Source,
    counts: &mut BTreeMap<String, Vec<i64>>,
) -> Result<(), LinkError> {
    let promotions = broker.mirrors().promotions(&source.link.name)?;
    if promotions.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = promotions.keys().cloned().collect();
    let (mut all, mut result) = (source.client.bounds(&names).await?, Ok(()));
    for (topic, promotion) in promotions {
        let late = match all.remove(&topic) {
            Some(Ok(bounds)) => {
                // A forgotten producer may have created the topic again.
                let is_same = promotion.source_id.is_none_or(|id| bounds.id == Some(id));
                let ends = promotion.ends.into_iter().filter(|_| is_same).chain(std::iter::repeat(Offset(0)));
                let late =
                    bounds.partitions.iter().zip(ends).map(|(bounds, end)| bounds.high_watermark.max(end.0) - end.0);
                late.collect()
            }
            Some(Err(error)) if error.code() != Some(ResponseError::UnknownTopicOrPartition) => {
                result = Err(error.into());
                continue;
            }
            Some(Err(_)) | None => Vec::new(),
        };
        let offsets = total(&late);
        if total(&counts.insert(topic.clone(), late).unwrap_or_default()) == 0 && offsets > 0 {
            tracing::warn!(link = %source.link.name, %topic, offsets, "the source has records that the promoted topic lacks");
        }
    }
    result
}
