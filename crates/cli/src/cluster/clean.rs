//! `duolog cluster clean`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use duolog_admin_api::Cleaner;
use futures_util::future::join_all;
use serde::Serialize;

use super::{CommonArgs, member};
use crate::connection::{Api, Retry};
use crate::terminal::output::{Out, Table, or_unknown, size};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that has started to clean may be unreachable, for example during a restart.
const UNREACHABLE_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster clean --wait
  duolog cluster clean --id 2 -b 10.0.0.1:8090

Each node seals its active segments and replaces its log files with packs of the retained records, sorted by partition. This
frees all reclaimable space and speeds up catch-up reads. It may copy all retained data, at log.cleaner_bytes_per_second.
Nodes also clean by themselves. Interrupting the command does not stop the cleaning.")]
pub struct CleanCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Clean only the node with this id.
    #[arg(long)]
    id: Option<u64>,
    /// Wait until the nodes are done, and show their progress.
    #[arg(long)]
    wait: bool,
}

/// The cleaners of a node, by broker group.
type Cleaners = BTreeMap<u32, Cleaner>;

/// The cleaning of one node.
struct Cleaning {
    node_id: u64,
    /// The reply to the request; empty until the node has accepted it.
    initial: Cleaners,
    latest: Cleaners,
    /// Bytes freed before the node restarted.
    freed_earlier: u64,
    reached_at: Instant,
    /// Why the command has given up on the node.
    error: Option<String>,
}

/// The sizes are `None` if the command has given up on the node.
#[derive(Debug, Serialize)]
struct Row {
    node_id: u64,
    done: bool,
    freed_bytes: Option<u64>,
    live_bytes: Option<u64>,
    reclaimable_bytes: Option<u64>,
    problems: Vec<String>,
}

pub async fn run(command: CleanCommand) -> anyhow::Result<()> {
    let (api, cluster) = command.common.connect().await?;
    member(&cluster, command.id.unwrap_or(cluster.node_id))?;
    let api = api.with(REQUEST_TIMEOUT, Retry::Never);
    let ids = cluster.nodes.iter().map(|node| node.id).filter(|id| command.id.is_none_or(|selected| selected == *id));
    let mut nodes: Vec<Cleaning> = ids.map(Cleaning::new).collect();
    let is_json = command.common.output.is_json();
    let mut out = Out::default();
    let mut printed_at = Instant::now();
    loop {
        join_all(nodes.iter_mut().filter(|node| node.is_running()).map(|node| node.poll(&api))).await;
        if !command.wait || !nodes.iter().any(Cleaning::is_running) {
            break;
        }
        if !is_json && printed_at.elapsed() >= PROGRESS_INTERVAL {
            printed_at = Instant::now();
            nodes.iter().filter(|node| node.is_running()).try_for_each(|node| out.line(&node.progress()))?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let rows: Vec<Row> = nodes.iter().map(Cleaning::row).collect();
    match is_json {
        true => out.json(&rows)?,
        false => out.table(&table(&rows))?,
    }
    let of_row =
        |row: &Row| row.problems.iter().map(|problem| format!("\n  node {}: {problem}", row.node_id)).collect();
    let problems: String = rows.iter().map::<String, _>(of_row).collect();
    if !problems.is_empty() {
        bail!("the cleaning is incomplete; remove the cause and run the command again{problems}");
    }
    Ok(())
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(&["NODE", "STATE", ">FREED", ">LIVE", ">RECLAIMABLE"]);
    for row in rows {
        let state = match (row.live_bytes, row.done, row.problems.is_empty()) {
            (None, ..) => "failed",
            (_, false, _) => "started",
            (_, true, true) => "done",
            (_, true, false) => "incomplete",
        };
        let sizes = [row.freed_bytes, row.live_bytes, row.reclaimable_bytes].map(|bytes| or_unknown(bytes.map(size)));
        table.row([row.node_id.to_string(), state.to_owned()].into_iter().chain(sizes).collect());
    }
    table
}

impl Cleaning {
    fn new(node_id: u64) -> Self {
        let (initial, latest) = Default::default();
        Self { node_id, initial, latest, freed_earlier: 0, reached_at: Instant::now(), error: None }
    }

    async fn poll(&mut self, api: &Api) {
        match self.update(api).await {
            Ok(()) => self.reached_at = Instant::now(),
            Err(_) if !self.initial.is_empty() && self.reached_at.elapsed() < UNREACHABLE_LIMIT => {}
            Err(error) => self.error = Some(format!("{error:#}")),
        }
    }

    /// Requests the cleaning, unless the node remembers the request. A restart resets its request numbers and counters.
    async fn update(&mut self, api: &Api) -> anyhow::Result<()> {
        let path = format!("/nodes/{}/cleaning", self.node_id);
        let by_group = |cleaning: duolog_admin_api::Cleaning| -> Cleaners {
            cleaning.broker_groups.into_iter().map(|cleaner| (cleaner.broker_group, cleaner)).collect()
        };
        if !self.initial.is_empty() {
            let latest = by_group(api.get(&path).await?);
            if self.has_reached(&latest, |status| status.requested) {
                self.latest = latest;
                return Ok(());
            }
        }
        let initial = by_group(api.post(&path, &()).await?);
        self.freed_earlier = self.freed_bytes();
        (self.initial, self.latest) = (initial.clone(), initial);
        Ok(())
    }

    /// Whether `number` has reached that of the request in every broker group. A replica may have moved away since.
    fn has_reached(&self, cleaners: &Cleaners, number: fn(&Cleaner) -> u64) -> bool {
        self.initial
            .iter()
            .all(|(id, initial)| cleaners.get(id).is_none_or(|status| number(status) >= initial.requested))
    }

    fn is_done(&self) -> bool {
        !self.initial.is_empty() && self.has_reached(&self.latest, |status| status.completed)
    }

    fn is_running(&self) -> bool {
        self.error.is_none() && !self.is_done()
    }

    fn freed_bytes(&self) -> u64 {
        let before = |id: &u32| self.initial.get(id).map_or(0, |status| status.freed_bytes);
        let freed = self.latest.iter().map(|(id, status)| status.freed_bytes.saturating_sub(before(id)));
        self.freed_earlier + freed.sum::<u64>()
    }

    fn progress(&self) -> String {
        let freed = self.freed_bytes();
        let pending = total(&self.latest, |status| status.pending_bytes);
        format!("node {}: {} freed, {} of log files to go", self.node_id, size(freed), size(pending))
    }

    fn row(&self) -> Row {
        let known = |bytes: u64| self.error.is_none().then_some(bytes);
        let problem = |(id, status): (&u32, &Cleaner)| Some(format!("broker group {id}: {}", status.problem.as_ref()?));
        Row {
            node_id: self.node_id,
            done: self.is_done(),
            freed_bytes: known(self.freed_bytes()),
            live_bytes: self.latest.values().map(|status| status.live_bytes).sum::<Option<u64>>().and_then(known),
            reclaimable_bytes: self
                .latest
                .values()
                .map(|status| status.reclaimable_bytes)
                .sum::<Option<u64>>()
                .and_then(known),
            problems: self.error.iter().cloned().chain(self.latest.iter().filter_map(problem)).collect(),
        }
    }
}

fn total(cleaners: &Cleaners, bytes: fn(&Cleaner) -> u64) -> u64 {
    cleaners.values().map(bytes).sum()
}
