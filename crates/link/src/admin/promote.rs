//! Promotes mirrors to ordinary topics. It runs on the leader of the system group.
//!
//! ```text
//!  planned:    source's ends ─▶ quiet time ─▶ mirror's ends ─▶ copy offsets ─▶ source's ends again ─▶ fence ─▶ admit producers
//!  fail-over:                                                                                         fence ─▶ admit producers
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState, PromoteTopics, PromotionResult};
use duolog_broker::{Call, CallOptions, CallResult, MirrorTopic};
use duolog_types::{BrokerGroupId, millis};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::copy::status::{collect, total_lag};
use crate::error::LinkError;
use crate::links::Links;
use crate::source::Source;
use crate::sync::{acls, copied_ends, offsets, topics};

/// How long the source's ends must stand still. The link fetches several times meanwhile.
const QUIET_TIME: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(55);

impl Links {
    /// Promotes mirrors, each on its own. Results by name. A repeated request succeeds.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`; without `accept_loss`, `Conflict` for a paused link and `Source` for an unreachable source.
    pub fn promote(
        &self,
        name: String,
        request: PromoteTopics,
    ) -> BoxFuture<'_, Result<Vec<PromotionResult>, LinkError>> {
        self.broker.calls().call_leader(BrokerGroupId::SYSTEM, Promote { name, request })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Promote {
    name: String,
    request: PromoteTopics,
}

impl Call for Promote {
    const NAME: &'static str = "links.promote";
    type Service = Links;
    type Response = Vec<PromotionResult>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(TIMEOUT)
    }

    async fn serve(self, links: &Links) -> CallResult<Self> {
        links.term(BrokerGroupId::SYSTEM)?;
        links.catch_up().await?;
        let link = links.find(&self.name)?;
        let mut job = Job::new(links, &link.name, self.request.topics)?;
        if self.request.accept_loss || job.topics.is_empty() || links.broker.mirrors().injected_bugs().early_promotion()
        {
            job.read_progress().await;
            job.fence().await;
        } else if link.is_paused {
            return Err(LinkError::Conflict(format!(
                "link {0} is paused: run `duolog link resume {0}`, or fail over with --accept-loss",
                link.name
            )));
        } else {
            job.fence_without_loss(&links.connect(link.clone())?).await.map_err(|error| match error {
                LinkError::Source(reason) => LinkError::Source(format!("{reason}. {FAIL_OVER}")),
                other => other,
            })?;
        }
        for (topic, error) in links.broker.mirrors().promote_fenced(&link.name).await {
            if let Some(result) = job.results.get_mut(&topic) {
                result.error =
                    Some(format!("the promotion has begun, and completes when the cluster is available: {error}"));
            }
        }
        Ok(job.results.into_values().collect())
    }
}

const FAIL_OVER: &str = "If the source is lost, fail over with --accept-loss";

/// The high watermarks of a topic at the source, or why it cannot be promoted.
type SourceEnds = Result<Vec<i64>, String>;

struct Job<'a> {
    links: &'a Links,
    link: &'a str,
    /// The requested mirrors that are not fenced.
    topics: Vec<MirrorTopic>,
    /// One for each requested name.
    results: BTreeMap<String, PromotionResult>,
}

impl<'a> Job<'a> {
    fn new(links: &'a Links, link: &'a str, names: Vec<String>) -> Result<Self, LinkError> {
        if names.is_empty() {
            return Err(LinkError::Invalid("no topic to promote: name at least one".to_owned()));
        }
        let mut topics = links.broker.mirrors().topics(link);
        let (promotions, mut results) = (links.broker.mirrors().promotions(link)?, BTreeMap::new());
        for topic in names {
            let is_known =
                promotions.contains_key(&topic) || topics.binary_search_by(|own| own.name.cmp(&topic)).is_ok();
            let error =
                (!is_known).then(|| format!("it is no mirror of link {link}: `duolog link status {link}` lists them"));
            results.insert(
                topic.clone(),
                PromotionResult { topic, error, catching_up: false, lag: None, notes: Vec::new() },
            );
        }
        topics.retain(|topic| results.contains_key(&topic.name) && !topic.mirror.is_fenced);
        Ok(Self { links, link, topics, results })
    }

    fn result(&mut self, index: usize) -> &mut PromotionResult {
        self.results.get_mut(&self.topics[index].name).expect("each topic was requested")
    }

    async fn read_progress(&mut self) -> Vec<Vec<MirrorPartitionStatus>> {
        let statuses = collect(self.links, self.link, &self.topics).await;
        for (index, partitions) in statuses.iter().enumerate() {
            self.result(index).lag = total_lag(partitions);
        }
        statuses
    }

    async fn fence_without_loss(&mut self, source: &Source) -> Result<(), LinkError> {
        self.copy_settings(source).await?;
        let before = self.source_ends(source).await?;
        let read_at = Instant::now();
        sleep(QUIET_TIME).await;
        let quiet_ms = millis(read_at.elapsed()).unsigned_abs();
        let statuses = self.read_progress().await;
        let mut complete = Vec::new();
        for (index, (ends, partitions)) in before.iter().zip(&statuses).enumerate() {
            match check_mirror(ends, partitions, quiet_ms) {
                Ok(()) => complete.push((self.topics[index].clone(), copied_ends(partitions))),
                Err(Refusal::Final(reason)) => self.result(index).error = Some(reason),
                Err(Refusal::CatchingUp) => {
                    let result = self.result(index);
                    // The mirror's leader may not have seen these ends yet.
                    let unseen = ends
                        .iter()
                        .flatten()
                        .zip(partitions)
                        .filter_map(|(end, status)| Some(end - status.source_end?));
                    result.lag = result.lag.map(|lag| unseen.fold(lag, i64::saturating_add));
                    (result.error, result.catching_up) =
                        (Some("the link has not reached the source's end yet".to_owned()), true);
                }
            }
        }
        // All are stored again, so that none counts as older than a rebuild of its partition.
        // A pass misses a group whose coordinator moves while the source's nodes are listed.
        offsets::sync(&self.links.broker, source, &complete, Duration::ZERO).await?;
        let mut copied = offsets::sync(&self.links.broker, source, &complete, TIMEOUT).await?;
        let after = self.source_ends(source).await?;
        for (index, (before, after)) in before.into_iter().zip(after).enumerate() {
            let result = self.result(index);
            if after != before && (result.error.is_none() || result.catching_up) {
                let reason =
                    after.err().unwrap_or_else(|| "the source still grows: stop its producers first".to_owned());
                (result.error, result.catching_up) = (Some(reason), false);
            } else if result.error.is_none() {
                result.error =
                    copied.failures.first().map(|failure| format!("the group offsets are not copied: {failure}"));
                // They concern groups, so the first topic has them all.
                result.notes = std::mem::take(&mut copied.notes);
            }
        }
        self.fence().await;
        Ok(())
    }

    /// Copies the last changes of configs, partition counts and ACLs.
    async fn copy_settings(&self, source: &Source) -> Result<(), LinkError> {
        let mut problems = topics::sync(&self.links.broker, source, Some(&self.names())).await?;
        problems.extend(acls::sync(&self.links.broker, source).await?);
        problems.first().map_or(Ok(()), |problem| Err(LinkError::Conflict(format!("nothing was promoted: {problem}"))))
    }

    fn names(&self) -> Vec<String> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    async fn source_ends(&self, source: &Source) -> Result<Vec<SourceEnds>, LinkError> {
        let mut all = source.client.bounds(&self.names()).await?;
        let ends = |topic: &MirrorTopic| {
            let bounds = all.remove(&topic.name).ok_or("the source has not described the topic")?;
            let bounds = bounds.map_err(|error| format!("source: {error}. {FAIL_OVER}"))?;
            if topic.mirror.source_id.is_some_and(|id| bounds.id != Some(id)) {
                return Err("the topic was recreated at the source: --accept-loss promotes the old records".to_owned());
            }
            // The high watermark is read last, so a source that grows may look the same.
            match bounds.partitions.iter().position(|bounds| bounds.last_stable < bounds.high_watermark) {
                Some(partition) => Err(format!(
                    "partition {partition} has an open transaction at the source, or still grows: stop its producers, and wait \
                     until their transactions end"
                )),
                None => Ok(bounds.partitions.iter().map(|bounds| bounds.high_watermark).collect()),
            }
        };
        Ok(self.topics.iter().map(ends).collect())
    }

    /// Fences the topics without an error.
    async fn fence(&mut self) {
        self.topics.retain(|topic| self.results[&topic.name].error.is_none());
        let ids = self.topics.iter().map(|topic| topic.id).collect();
        for (index, fenced) in self.links.broker.mirrors().fence(ids).await.into_iter().enumerate() {
            self.result(index).error =
                fenced.err().map(|error| format!("the promotion may have begun, so repeat it: {error}"));
        }
    }
}

enum Refusal {
    CatchingUp,
    Final(String),
}

/// Checks that a mirror has the source's ends, and that a fetch within the last `quiet_ms` has shown it to be the same log.
fn check_mirror(ends: &SourceEnds, partitions: &[MirrorPartitionStatus], quiet_ms: u64) -> Result<(), Refusal> {
    let worst = partitions.iter().max_by_key(|status| status.state);
    if let Some(MirrorPartitionStatus { partition, problem: Some(problem), .. }) = worst {
        return Err(Refusal::Final(format!("partition {partition} is not being copied: {problem}")));
    }
    let ends = ends.as_ref().map_err(|reason| Refusal::Final(reason.clone()))?;
    let is_complete = |(status, end): (&MirrorPartitionStatus, &i64)| {
        status.state == MirrorState::Copying
            && status.end == Some(*end)
            && status.lag_ms.is_some_and(|ms| ms < quiet_ms)
    };
    if ends.len() == partitions.len() && partitions.iter().zip(ends).all(is_complete) {
        Ok(())
    } else {
        Err(Refusal::CatchingUp)
    }
}
