//! Promotes mirrors to ordinary topics. It runs on the leader of the system group.
//!
//! One entry of the catalog fences all topics of a request, or none.
//!
//! ```text
//!  planned:    read the source ─▶ quiet time ─▶ read it again ─▶ compare ─▶ copy offsets ─▶ fence ─▶ admit producers
//!  fail-over:                                                                               fence ─▶ admit producers
//! ```

mod findings;
mod planned;
mod snapshot;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState, PromoteTopics, PromotionResult, Promotions};
use duolog_broker::{Call, CallOptions, CallResult, MirrorTopic};
use duolog_types::link::Link;
use duolog_types::{BrokerGroupId, TimestampMs};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use self::findings::Findings;
use crate::copy::status::{collect, total_lag};
use crate::error::LinkError;
use crate::links::Links;
use crate::sync::topics;

const TIMEOUT: Duration = Duration::from_secs(55);
const FAIL_OVER: &str = "If the source is lost, fail over with --accept-loss";
const EXPIRY_PAUSED: &str = "expiry is paused in this cluster, because records may have passed retention.ms during the outage: check `duolog cluster expiry status`, and then run `duolog cluster expiry resume`";
const REPORTED: &str =
    "`duolog loss list` has a report of this promotion: dismiss it once you have dealt with the loss";
const NOT_REPORTED: &str =
    "this promotion has no loss report, because the cluster has not run `duolog cluster upgrade`";
const ONLY_AT_SOURCE: &str = "only the source has newer topics and records, delayed and half messages, retries, dead letters, single acknowledgements and the progress of share groups: keep its disks and backups, and set the start of each share group here before its consumers connect";

impl Links {
    /// Promotes mirrors. A planned promotion takes all of them or none. A repeated request succeeds.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`; without `accept_loss`, `Conflict` for a paused link and `Source` for an unreachable source.
    /// After a timeout of this cluster, the promotion may have begun.
    pub fn promote(&self, name: String, request: PromoteTopics) -> BoxFuture<'_, Result<Promotions, LinkError>> {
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
    type Response = Promotions;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(TIMEOUT)
    }

    async fn serve(self, links: &Links) -> CallResult<Self> {
        let Self { name, request } = self;
        if request.all != request.topics.is_empty() {
            return Err(LinkError::Invalid("a promotion needs either the names of topics, or all".to_owned()));
        }
        links.term(BrokerGroupId::SYSTEM)?;
        links.catch_up().await?;
        let job = Job { links, link: links.find(&name)?, findings: Findings::new(request.abandon.clone()), request };
        if job.request.accept_loss || links.broker.mirrors().injected_bugs().early_promotion() {
            return job.fail_over().await;
        }
        job.cut_over().await.map_err(|error| match error {
            LinkError::Source(reason) => LinkError::Source(format!("{reason}. {FAIL_OVER}")),
            other => other,
        })
    }
}

struct Job<'a> {
    links: &'a Links,
    link: Arc<Link>,
    request: PromoteTopics,
    findings: Findings,
}

/// The requested topics in the catalog, by name.
struct Selection {
    /// The mirrors that are not fenced.
    copied: Vec<MirrorTopic>,
    /// The topics that an earlier request has fenced.
    fenced: Vec<String>,
    unknown: Vec<String>,
}

impl Job<'_> {
    fn select(&self) -> Result<Selection, LinkError> {
        let mirrors = self.links.broker.mirrors();
        let mut names = BTreeSet::from_iter(self.request.topics.clone());
        let mut copied = mirrors.topics(&self.link.name);
        copied.retain(|topic| self.request.all || names.remove(&topic.name));
        let mut fenced: Vec<_> =
            copied.extract_if(.., |topic| topic.mirror.is_fenced).map(|topic| topic.name).collect();
        fenced.extend(mirrors.promotions(&self.link.name)?.into_keys().filter(|name| names.remove(name)));
        Ok(Selection { copied, fenced, unknown: Vec::from_iter(names) })
    }

    fn no_mirror(&self) -> String {
        format!("it is no mirror of link {0}: `duolog link status {0}` lists them", self.link.name)
    }

    async fn fail_over(mut self) -> Result<Promotions, LinkError> {
        let selection = self.select()?;
        let report = self.links.local(&self.link.name).report.lock().clone().unwrap_or_default();
        for name in self.links.missing_topics(&self.link, &report.topic_problems)?.keys() {
            self.findings.topic_notes.add(name, "no mirror exists, so only the source has the records");
        }
        if report.synced_at.is_none() {
            let note = "the current leader has not compared all topics with the source, so some may have no mirror";
            self.findings.notes.push(note.to_owned());
        }
        self.findings.notes.push(match report.commits_at {
            Some(at) => format!("groups resume at their commits of {} s ago", at.elapsed().as_secs()),
            None => "groups resume at commits of unknown age".to_owned(),
        });
        self.findings.notes.push(ONLY_AT_SOURCE.to_owned());
        let now = self.links.broker.clock().now();
        let statuses = collect(self.links, &self.link.name, &selection.copied).await;
        // A mirror deletes nothing while it does not follow its source. Its own retention would then delete the last copy.
        let may_be_overdue = selection.copied.iter().zip(&statuses).any(|(topic, partitions)| {
            let follows = !self.link.is_paused && partitions.iter().all(|status| status.state == MirrorState::Copying);
            topic.config.retention_ms().is_some() && !follows
        });
        if may_be_overdue {
            self.links.broker.operations().set_expiry_paused(true).await?;
        }
        if self.links.broker.operations().is_expiry_paused() {
            self.findings.notes.push(EXPIRY_PAUSED.to_owned());
        }
        let lag_ms = statuses.iter().flatten().try_fold(0, |max, status| Some(status.lag_ms?.max(max)));
        let lost_from = TimestampMs(lag_ms.map_or(0, |ms| now.0.saturating_sub_unsigned(ms)));
        self.finish(selection, statuses, Some(lost_from)).await
    }

    async fn cut_over(mut self) -> Result<Promotions, LinkError> {
        let selection = self.select()?;
        let names: Vec<String> =
            selection.copied.iter().map(|topic| &topic.name).chain(&selection.unknown).cloned().collect();
        if names.is_empty() && !self.request.all {
            return self.finish(selection, Vec::new(), None).await;
        }
        if self.link.is_paused {
            return Err(LinkError::Conflict(format!(
                "link {0} is paused: run `duolog link resume {0}`, or fail over with --accept-loss",
                self.link.name
            )));
        }
        let source = self.links.connect(self.link.clone())?;
        let synced = topics::sync(&self.links.broker, &source, (!self.request.all).then_some(&names)).await?;
        // That pass may have created and changed mirrors.
        let selection = self.select()?;
        let no_mirror = self.no_mirror();
        selection.unknown.iter().for_each(|name| self.findings.topics.add(name, &no_mirror));
        let statuses = planned::prepare(&mut self, &source, &selection.copied, synced).await?;
        if !self.findings.is_clear() {
            return Ok(self.findings.into_refusal());
        }
        let lost_from = self.findings.abandons_messages().then_some(TimestampMs(0));
        self.finish(selection, statuses, lost_from).await
    }

    /// Fences the mirrors, and admits producers. `statuses` has the partitions of each that is not fenced.
    /// `lost_from` is as in [`duolog_broker::MirrorService::fence`].
    async fn finish(
        mut self,
        selection: Selection,
        statuses: Vec<Vec<MirrorPartitionStatus>>,
        lost_from: Option<TimestampMs>,
    ) -> Result<Promotions, LinkError> {
        let Selection { copied, fenced, unknown } = selection;
        let mirrors = self.links.broker.mirrors();
        let versions =
            copied.iter().map(|topic| (topic.id, (!self.request.accept_loss).then_some(topic.version))).collect();
        if !copied.is_empty() && !mirrors.fence(versions, lost_from).await? {
            self.findings.delays.push("a mirror has changed during the promotion".to_owned());
            return Ok(self.findings.into_refusal());
        }
        if !copied.is_empty() && lost_from.is_some() {
            self.findings.notes.push(if mirrors.is_upgraded() { REPORTED } else { NOT_REPORTED }.to_owned());
        }
        let errors = mirrors.promote_fenced(&self.link.name).await;
        let result = |topic: String, lag| {
            let error = errors.get(&topic);
            let error = error
                .map(|error| format!("the promotion has begun, and completes when the cluster is available: {error}"));
            PromotionResult { topic, already_promoted: false, error, lag }
        };
        let mut topics: Vec<_> =
            fenced.into_iter().map(|name| PromotionResult { already_promoted: true, ..result(name, None) }).collect();
        topics.extend(unknown.into_iter().map(|topic| PromotionResult {
            topic,
            already_promoted: false,
            error: Some(self.no_mirror()),
            lag: None,
        }));
        for (topic, partitions) in copied.into_iter().zip(statuses) {
            self.note_gaps(&topic.name, &partitions);
            topics.push(result(topic.name, total_lag(&partitions)));
        }
        topics.sort_by(|a, b| a.topic.cmp(&b.topic));
        Ok(Promotions { topics, notes: self.findings.into_notes(), ..Promotions::default() })
    }

    fn note_gaps(&mut self, topic: &str, partitions: &[MirrorPartitionStatus]) {
        if partitions.iter().any(|status| status.state == MirrorState::Stopped) {
            self.findings.topic_notes.add(topic, "the mirror had stopped, so it differs from the source");
        }
        if partitions.iter().any(|status| status.skipped > 0) {
            self.findings.topic_notes.add(topic, "the source had deleted some records before they were copied");
        }
    }
}
