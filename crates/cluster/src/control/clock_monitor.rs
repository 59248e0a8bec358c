//! The clock monitor. It keeps the readings of the cluster clock fresh, reports wrong clocks, and saves the time.
//!
//! `clock.json` holds a confirmed time in milliseconds since 1970. It shows at the next start which clocks have gone back.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::clock::agreement::{SECOND_US, SKEW_US_MAX, Verdict};
use duolog_node::clock::{monotonic_us, until_tick};
use duolog_node::fitness::UnfitReason;
use duolog_node::{blocking, files};
use duolog_raft::group::membership::MemberView;
use duolog_types::{NodeId, TimestampMs};
use futures_util::future::join_all;

use crate::control::Shared;

const FILE_NAME: &str = "clock.json";
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A voter is queried if no other probe has read its clock for this long.
const READING_AGE_US_MAX: i64 = SECOND_US;
const SAVE_INTERVAL_MS: u64 = 600_000;

/// The time that was saved last. A node also starts without it.
pub(crate) fn saved_time(data_dir: &Path) -> Option<TimestampMs> {
    files::read_json(&data_dir.join(FILE_NAME)).ok().flatten().map(TimestampMs)
}

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>, mut saved: Option<TimestampMs>) {
    let system = shared.system();
    let mut leadership = system.leadership();
    let mut logged = Verdict::Confirmed;
    loop {
        let members = system.members();
        let verdict = shared.clock.compare_voters(voters(&shared, &members));
        if verdict != Verdict::NoQuorum && std::mem::discriminant(&verdict) != std::mem::discriminant(&logged) {
            log(&shared, verdict);
            logged = verdict;
        }
        update_fitness(&shared);
        let stale =
            members.iter().filter(|view| view.voter && !shared.clock.has_reading(view.node_id, READING_AGE_US_MAX));
        let queries: Vec<_> = stale.map(|view| shared.query_status(system.id(), view.node_id, &view.member)).collect();
        join_all(queries).await;
        if let Some(now) = shared.clock.confirmed()
            && saved.is_none_or(|saved| saved.0.abs_diff(now.0) >= SAVE_INTERVAL_MS)
        {
            saved = Some(now);
            let path = shared.options.data_dir.join(FILE_NAME);
            if let Err(error) = blocking(move || files::write_json(&path, &now.0)).await {
                tracing::debug!(%error, "failed to save the cluster time");
            }
        }
        // A starting node learns the members together with its term.
        if let Ok(Err(_)) = tokio::time::timeout(until_tick(CHECK_INTERVAL), leadership.changed()).await {
            return;
        }
    }
}

/// The voters of the system group. A new node knows only the configured nodes. One that joins must not confirm its own clock.
fn voters(shared: &Shared, members: &[MemberView]) -> BTreeSet<NodeId> {
    if members.is_empty() && !shared.had_data && shared.options.join.is_empty() {
        return shared.options.nodes.iter().map(|node| node.id).collect();
    }
    members.iter().filter(|view| view.voter).map(|view| view.node_id).collect()
}

fn update_fitness(shared: &Shared) {
    let skew_us = shared.clock.skew_us();
    if skew_us.abs() > SKEW_US_MAX {
        let seconds = skew_us.abs() / SECOND_US;
        let direction = if skew_us > 0 { "ahead of" } else { "behind" };
        let description = format!("its clock is {seconds} s {direction} the cluster time; synchronize it with NTP");
        shared.fitness.set(UnfitReason::Clock, description);
    } else if skew_us.abs() <= SKEW_US_MAX / 2 {
        shared.fitness.clear(UnfitReason::Clock);
    }
}

fn log(shared: &Shared, verdict: Verdict) {
    match verdict {
        Verdict::Confirmed => tracing::info!("the cluster time is confirmed again"),
        Verdict::NoQuorum => {}
        Verdict::Disagreement => {
            let skews = shared.clock.skews_us().into_iter();
            let skews: Vec<_> =
                skews.map(|(node, skew_us)| format!("node {node}: {:+} s", skew_us / SECOND_US)).collect();
            tracing::warn!(
                skews = skews.join(", "),
                "no quorum of clocks agrees, so expiry and delayed delivery are paused; synchronize the clocks with NTP"
            );
        }
        Verdict::LongDowntime { until_us } => tracing::warn!(
            follows_in_seconds = (until_us - monotonic_us()) / SECOND_US,
            "the clocks show a long downtime, so expiry and delayed delivery are paused until all voters agree; correct the clocks if \
             the cluster was not down"
        ),
        Verdict::Jump { by_us, until_us } => tracing::warn!(
            jump_seconds = by_us / SECOND_US,
            follows_in_seconds = (until_us - monotonic_us()) / SECOND_US,
            "the clocks of a quorum jumped, so expiry and delayed delivery are paused; correct them if the new time is wrong"
        ),
    }
}
