//! An operator that schedules, writes and deletes backups, and starts collections, on random nodes.
//!
//! It usually writes only one backup after the faults, so the other retained ones were written during them.

pub mod pipeline;
mod races;

use std::time::Duration;

use duolog_broker::Broker;
use duolog_broker::api::bucket::{BackupError, JobRequest};
use duolog_simulator::Random;
use duolog_types::bucket::BackupPolicy;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::{Clients, RECOVERY};
use crate::cluster::PAUSE;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
enum Request {
    SetPolicy(BackupPolicy),
    BackUp,
    /// Deletes the base of the next backup.
    DeleteNewest,
    Collect,
}

pub async fn run(clients: Clients, mut random: Random) {
    clients.is_backing_up.set(true);
    // Its steady writes would hide the bugs that the next write corrects.
    if random.one_in(2) {
        spawn_local(pipeline::run(clients.clone()));
    }
    let unscheduled = BackupPolicy { keep_count: Some(random.within(2..4) as u32), ..BackupPolicy::default() };
    let interval_ms = random.one_in(2).then(|| random.within(3_000..8_000));
    insist(&clients, &mut random, Request::SetPolicy(BackupPolicy { interval_ms, ..unscheduled })).await;
    let mut requests = Vec::new();
    while !clients.is_healed.get() {
        let request = match random.below(10) {
            0 => Request::DeleteNewest,
            1..4 => Request::BackUp,
            _ => Request::Collect,
        };
        requests.push(spawn_local(send(clients.clone(), random.next_u64(), request)));
        sleep(random.ms(200..2_000)).await;
    }
    insist(&clients, &mut random, Request::SetPolicy(unscheduled)).await;
    for request in requests {
        // Any request may fail during the faults.
        let _ = request.await.expect("a request does not panic");
    }
    let overlaps = clients.cluster.nodes[0].setup.bucket.is_some_and(|bucket| bucket.overlaps);
    let is_backed_up = overlaps && races::run(&clients).await;
    if !is_backed_up {
        insist(&clients, &mut random, Request::BackUp).await;
    }
    clients.is_backing_up.set(false);
}

/// Waits for the end of [`run`], whose waits are all limited.
pub async fn drain(clients: &Clients) {
    while clients.is_backing_up.get() {
        sleep(PAUSE).await;
    }
}

/// Repeats a request, which must succeed soon after the faults.
async fn insist(clients: &Clients, random: &mut Random, request: Request) {
    let mut end = None;
    while let Err(reason) = send(clients.clone(), random.next_u64(), request).await {
        if clients.is_healed.get() && Instant::now() >= *end.get_or_insert(Instant::now() + RECOVERY) {
            return clients.report(format!("{request:?} still fails {RECOVERY:?} after the faults: {reason}"));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Sends a request once, to the node that `draw` selects.
async fn send(Clients { cluster, .. }: Clients, draw: u64, request: Request) -> Result<(), String> {
    let node = &cluster.nodes[cluster.after(draw as usize % cluster.nodes.len())];
    let response = timeout(RECOVERY, node.call(|broker| serve(broker, request))).await.ok().flatten();
    tracing::info!(target: "faults", node = node.id, ?request, ?response, "a request about the bucket has ended");
    let result = response.ok_or("the node did not respond")?.map_err(|error| error.to_string());
    match (request, &result) {
        (Request::BackUp, Ok(())) => cluster.bucket().count("requested backups written"),
        (Request::Collect, Ok(())) => cluster.bucket().count("requested collections completed"),
        (_, Err(reason)) if reason.contains("taken over") => cluster.bucket().count("backups and collections deposed"),
        _ => {}
    }
    result
}

async fn serve(broker: Broker, request: Request) -> Result<(), BackupError> {
    let service = broker.operations().bucket();
    match request {
        Request::SetPolicy(policy) => service.set_policy(policy).await,
        Request::BackUp => service.run_job(JobRequest::Backup { with_uncommitted: false }).await.map(drop),
        Request::Collect => service.collect_garbage().await.map(drop),
        Request::DeleteNewest => {
            let Some(newest) = service.state()?.backups.pop() else { return Ok(()) };
            service.delete_backup(&newest.id).await
        }
    }
}
