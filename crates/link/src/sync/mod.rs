//! The task of a link on the leader of the system group. Each pass copies everything but the records.

pub(crate) mod acls;
pub(crate) mod configs;
mod late_writes;
pub(crate) mod offsets;
mod problems;
pub(crate) mod topics;

use std::sync::Arc;
use std::time::Duration;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState};
use duolog_broker::Backoff;
use duolog_types::Offset;
use duolog_types::link::Link;
use tokio::time::{Instant, sleep};

use crate::copy::status;
use crate::error::LinkError;
use crate::links::Links;
use crate::progress::SyncReport;
use crate::source::Source;

/// The interval of the check for interrupted promotions.
const PROMOTION_INTERVAL: Duration = Duration::from_secs(2);
/// How long a pass waits for the first fetch of new mirrors, whose offsets it could not copy before.
const START_WAIT: Duration = Duration::from_secs(3);
/// An unchanged offset is stored this often per retention period, so that it does not expire.
const REFRESHES_PER_RETENTION: u32 = 8;

/// Runs until it is cancelled.
pub(crate) async fn run(links: Links, link: Arc<Link>) {
    tokio::join!(complete_promotions(&links, &link), run_passes(&links, &link));
}

/// Producers wait for it, so it does not depend on the source.
async fn complete_promotions(links: &Links, link: &Link) {
    let mut catalog = links.broker.mirrors().watch_catalog();
    loop {
        let is_complete = links.broker.mirrors().promote_fenced(&link.name).await.is_empty();
        if is_complete && catalog.changed().await.is_err() {
            return;
        }
        sleep(PROMOTION_INTERVAL).await;
    }
}

async fn run_passes(links: &Links, link: &Arc<Link>) {
    let (source, local) = (links.connect(link.clone()), links.local(&link.name));
    let mut report = local.report.lock().get_or_insert_default().clone();
    if link.is_paused {
        return;
    }
    loop {
        let known = std::mem::take(&mut report.problems);
        let result = match &source {
            Ok(source) => pass(links, source, &mut report).await,
            Err(error) => Err(error.clone()),
        };
        report.is_failing = result.is_err();
        report.problems.extend(result.err().map(|error| error.to_string()));
        for problem in report.problems.iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!(link = %link.name, %problem, "a link cannot copy everything");
        }
        *local.report.lock() = Some(report.clone());
        sleep(Duration::from_millis(link.sync_interval_ms)).await;
    }
}

/// Fails if the source's topics cannot be listed. The later steps do not depend on each other.
async fn pass(links: &Links, source: &Source, report: &mut SyncReport) -> Result<(), LinkError> {
    report.problems = topics::sync(&links.broker, source, None).await?;
    let mut results = vec![copy_offsets(links, source).await.map(|copied| {
        report.groups = copied.groups;
        copied.failures
    })];
    if source.link.copies_acls {
        results.push(acls::sync(&links.broker, source).await);
    }
    results.push(late_writes::count(&links.broker, source, &mut report.late_offsets).await.map(|()| Vec::new()));
    if results.iter().all(Result::is_ok) {
        report.synced_at = Some(Instant::now());
    }
    report
        .problems
        .extend(results.into_iter().flat_map(|result| result.unwrap_or_else(|error| vec![error.to_string()])));
    Ok(())
}

async fn copy_offsets(links: &Links, source: &Source) -> Result<offsets::OffsetSync, LinkError> {
    let mut topics = links.broker.mirrors().topics(&source.link.name);
    topics.retain(|topic| !topic.mirror.is_fenced);
    let mut backoff = Backoff::until(Instant::now() + START_WAIT);
    let statuses = loop {
        let statuses = status::collect(links, &source.link.name, &topics).await;
        let has_begun = statuses.iter().flatten().all(|status| status.state != MirrorState::Starting);
        if has_begun || !backoff.wait().await {
            break statuses;
        }
    };
    let ends: Vec<_> =
        topics.into_iter().zip(statuses).map(|(topic, partitions)| (topic, copied_ends(&partitions))).collect();
    offsets::sync(&links.broker, source, &ends, links.broker.settings().offsets_retention / REFRESHES_PER_RETENTION)
        .await
}

/// The ends of the partitions that were last found to be a prefix of the source. In any other, an offset may mean another record.
pub(crate) fn copied_ends(partitions: &[MirrorPartitionStatus]) -> Vec<Option<Offset>> {
    partitions.iter().map(|status| status.end.filter(|_| status.state == MirrorState::Copying).map(Offset)).collect()
}
