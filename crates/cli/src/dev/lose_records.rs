//! `duolog dev lose-records`: a fault that costs an `async/async` topic acknowledged records, and a `sync/sync` topic none.
//!
//! ```text
//!  freeze the followers ─▶ produce ─▶ kill all nodes ─▶ the followers elect a leader ─▶ the old leader returns
//! ```
//!
//! The leader acknowledges alone only until its lease expires. So this process sends the signals and the request itself.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use duolog_admin_api::{
    CreateTopic, CreatedTopic, ErrorCode, LossList, LossStatus, NewRecord, Partition, Payload, Produce, Produced,
    TopicDetails,
};
use duolog_local_cluster::control::Request;
use duolog_local_cluster::{ClusterStatus, NodeState, NodeStatus, READY_LIMIT, SUPER_USER};
use serde_json::json;
use tokio::time::sleep;

use super::{ClusterArgs, call};
use crate::connection::{Api, Retry, Settings, direct_api};
use crate::note;
use crate::terminal::run::interrupted;

/// Their names and modes. The asynchronous one is written first, while the lease lasts.
const TOPICS: [(&str, &str); 2] = [("demo-async", "async/async"), ("demo-sync", "sync/sync")];
/// Enough for both topics to share a broker group.
const PARTITIONS: i32 = 7;
const BEFORE: RangeInclusive<u32> = 1..=100;
const DURING: RangeInclusive<u32> = 101..=150;
/// On a busy machine, the lease can expire before the acknowledgement.
const ATTEMPTS: u32 = 5;
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// How long a producer waits during the fault.
const ACK_LIMIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The partition of one of [`TOPICS`] that gets the records.
struct Target {
    topic: &'static str,
    mode: &'static str,
    partition: Partition,
    acknowledged: usize,
    /// The offset after the last acknowledged record.
    end_offset: i64,
}

/// Processes that continue when this is dropped.
struct Frozen(Vec<u32>);

pub(super) async fn run(cluster: &ClusterArgs) -> Result<()> {
    tokio::select! {
        result = stage(cluster) => result,
        () = interrupted() => bail!("interrupted: `duolog dev status` shows the nodes that are down"),
    }
}

async fn stage(cluster: &ClusterArgs) -> Result<()> {
    let dir = cluster.dir()?;
    let status = call(&dir, &Request::Status)?;
    ensure!(
        status.nodes.len() == 3 && status.nodes.iter().all(|node| node.pid.is_some()),
        "the fault needs three running nodes: see `duolog dev status`"
    );
    let api = client(&status, |_| true)?;
    create_topics(&api).await?;
    let mut attempt = 1;
    let (leader, targets) = loop {
        wait_for_nodes(&dir).await?;
        match crash(&status, &api).await {
            Ok(crashed) => break crashed,
            Err(error) if attempt == ATTEMPTS => return Err(error.context("cannot stage the fault")),
            Err(error) => note!("trying again: {error:#}\n"),
        }
        attempt += 1;
        sleep(ACK_LIMIT).await;
    };
    note!("froze the followers of node {leader}, sent 50 more records to each topic, and killed all nodes\n");
    for node in &status.nodes {
        call(&dir, &Request::Kill(node.id))?;
    }
    for node in status.nodes.iter().filter(|node| node.id != leader) {
        call(&dir, &Request::Restart(node.id))?;
    }
    note!("restarted the followers, which elect a new leader\n\n");
    let mut topics = Vec::new();
    for target in &targets {
        let Target { topic, mode, acknowledged, .. } = target;
        let lost = poll("a new leader", async || target.count_lost(&api).await).await?;
        note!("  {topic:<10}  {mode:<11}  {acknowledged} records acknowledged, {lost} of them lost\n");
        topics.push(json!({"topic": topic, "durability": mode, "acknowledged": acknowledged, "lost": lost}));
    }
    call(&dir, &Request::Restart(leader))?;
    wait_for_nodes(&dir).await?;
    let report = poll("the loss report", async || targets[0].find_report(&api).await).await?;
    note!("\nnode {leader} has returned, and has saved the lost records: see `duolog loss show {report}`\n");
    cluster.output.print(&json!({"report": report, "topics": topics}), &report)
}

/// A client of the selected nodes, as the super user.
fn client(status: &ClusterStatus, is_selected: impl Fn(&NodeStatus) -> bool) -> Result<Api> {
    let urls: Vec<&str> = status.nodes.iter().filter(|node| is_selected(node)).map(|node| node.url.as_str()).collect();
    let mut settings = Settings { bootstrap_server: Some(urls.join(",")), ..Settings::default() };
    if let Some(dir) = &status.security_dir {
        settings.tls_ca = Some(dir.join("ca.crt"));
        settings.username = Some(SUPER_USER.to_owned());
        settings.password =
            Some(std::fs::read_to_string(dir.join("password")).context("cannot read the super user's password")?);
    }
    direct_api(&settings, REQUEST_LIMIT)
}

async fn create_topics(api: &Api) -> Result<()> {
    for (name, mode) in TOPICS {
        let request = CreateTopic {
            name: name.to_owned(),
            partitions: Some(PARTITIONS),
            durability: Some(mode.to_owned()),
            ..CreateTopic::default()
        };
        if let Err(error) = api.with(REQUEST_LIMIT, Retry::Always).post::<CreatedTopic>("/topics", &request).await {
            ensure!(error.code == ErrorCode::AlreadyExists, "cannot create topic {name}: {error}");
        }
    }
    Ok(())
}

/// Kills all nodes while only the leader has some acknowledged records. Returns that leader. After an error, all nodes run.
async fn crash(status: &ClusterStatus, api: &Api) -> Result<(u64, [Target; 2])> {
    let mut targets = choose_targets(api).await?;
    let leader = targets[0].partition.leader.context("the partitions have no leader")?;
    let api = client(status, |node| node.id == leader)?;
    // The second acknowledgement proves that a quorum has both batches.
    for target in &mut targets {
        target.produce(&api, BEFORE).await?;
    }
    note!("sent 100 records each to {} and {}\n", targets[0].topic, targets[1].topic);
    let api = api.with(ACK_LIMIT, Retry::Never);
    let _frozen =
        Frozen::freeze(status.nodes.iter().filter(|node| node.id != leader).filter_map(|node| node.pid).collect())
            .await;
    targets[0].produce(&api, DURING).await.context("the leader did not acknowledge within its lease")?;
    // This one waits for a follower in vain.
    let _ = targets[1].produce(&api, DURING).await;
    status.nodes.iter().filter_map(|node| node.pid).for_each(|pid| signal(pid, libc::SIGKILL));
    Ok((leader, targets))
}

/// A partition of each topic, both in one broker group.
async fn choose_targets(api: &Api) -> Result<[Target; 2]> {
    let first = partitions(api, TOPICS[0].0).await?;
    let second = partitions(api, TOPICS[1].0).await?;
    let pair =
        first.iter().find_map(|one| Some([one, second.iter().find(|other| other.broker_group == one.broker_group)?]));
    let pair = pair.context("the topics share no broker group: add partitions to them")?;
    Ok(std::array::from_fn(|at| {
        let (topic, mode) = TOPICS[at];
        Target { topic, mode, partition: pair[at].clone(), acknowledged: 0, end_offset: 0 }
    }))
}

async fn partitions(api: &Api, topic: &str) -> Result<Vec<Partition>> {
    Ok(api.get::<TopicDetails>(&format!("/topics/{topic}")).await?.partitions)
}

impl Target {
    async fn produce(&mut self, api: &Api, values: RangeInclusive<u32>) -> Result<()> {
        let partition = Some(self.partition.partition);
        let records = values.map(|value| NewRecord {
            value: Some(Payload::Text(value.to_string())),
            partition,
            ..NewRecord::default()
        });
        let produced: Produced =
            api.post(&format!("/topics/{}/records", self.topic), &Produce { records: records.collect() }).await?;
        self.acknowledged += produced.records.len();
        self.end_offset =
            produced.records.last().and_then(|last| last.offset).context("the response has no offset")? + 1;
        Ok(())
    }

    /// `None` until a new leader serves the partition.
    async fn count_lost(&self, api: &Api) -> Option<i64> {
        let all = partitions(api, self.topic).await.ok()?;
        Some((self.end_offset - all.get(self.partition.partition as usize)?.high_watermark?).max(0))
    }

    async fn find_report(&self, api: &Api) -> Option<String> {
        let losses: LossList = api.get("/losses").await.ok()?;
        let term = u64::try_from(self.partition.leader_epoch).unwrap_or(0);
        let found = losses.reports.into_iter().find(|report| {
            report.broker_group == self.partition.broker_group
                && report.term >= term
                && report.topics.iter().any(|lost| lost.name == self.topic && lost.status == LossStatus::Discarded)
        });
        found.map(|report| report.id)
    }
}

impl Frozen {
    /// Waits until the processes have stopped. Their threads run on until one of them handles the signal.
    async fn freeze(pids: Vec<u32>) -> Self {
        let frozen = Self(pids);
        let deadline = Instant::now() + ACK_LIMIT;
        for pid in &frozen.0 {
            signal(*pid, libc::SIGSTOP);
            let path = format!("/proc/{pid}/stat");
            while Instant::now() < deadline && std::fs::read_to_string(&path).is_ok_and(|stat| !stat.contains(") T ")) {
                sleep(Duration::from_millis(1)).await;
            }
        }
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.0.iter().for_each(|pid| signal(*pid, libc::SIGCONT));
    }
}

fn signal(pid: u32, number: libc::c_int) {
    // SAFETY: the call takes no pointer.
    unsafe { libc::kill(pid.cast_signed(), number) };
}

async fn wait_for_nodes(dir: &Path) -> Result<()> {
    let are_ready = || {
        call(dir, &Request::Status).is_ok_and(|status| status.nodes.iter().all(|node| node.state == NodeState::Ready))
    };
    poll("the nodes", async || are_ready().then_some(())).await
}

async fn poll<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + READY_LIMIT;
    loop {
        if let Some(found) = attempt().await {
            return Ok(found);
        }
        ensure!(
            Instant::now() < deadline,
            "timed out while waiting for {what}: see `duolog dev status` and `duolog loss list`"
        );
        sleep(POLL_INTERVAL).await;
    }
}
