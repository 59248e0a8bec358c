//! `duolog durability`: each topic's mode, its guarantees, and the data currently at risk.
//!
//! - `report.rs`: a node's response;
//! - `view.rs`: the merged responses; `guarantee.rs`: the guarantees as text.

mod guarantee;
pub mod report;
mod view;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;

use crate::arguments::{HttpArgs, OutputArgs};
use crate::exit::Exit;
use crate::http::{HttpClient, NodeResponse, query_all};
use crate::output::{Out, OutputFormat};
use crate::run;
use report::{NodeHttp, NodeReport};
use view::View;

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// ANSI: cursor to the top left, erase the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Shows each topic's durability guarantees and the data currently at risk.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog durability
  duolog durability payments orders --watch
  duolog durability --http 10.0.0.1:8090 --output json | jq '.topics[] | {topic, exposure}'

Exposure is acknowledged data that would be lost if the leader failed (no quorum has received it), or if all machines lost
power (no quorum has flushed it; an upper bound).")]
pub struct DurabilityCommand {
    /// Only these topics.
    topics: Vec<String>,
    #[command(flatten)]
    http: HttpArgs,
    /// Refresh every second until Ctrl-C. JSON output is one line per refresh.
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    output: OutputArgs,
}

impl DurabilityCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// No node is reachable, or a topic is unknown.
    pub fn run(self) -> anyhow::Result<Exit> {
        run::block_on(async {
            tokio::select! {
                result = show(self) => result?,
                () = run::interrupted() => {}
            }
            Ok(Exit::Success)
        })
    }
}

async fn show(command: DurabilityCommand) -> anyhow::Result<()> {
    let http = command.http.client()?;
    let mut out = Out::default();
    let clear = command.watch && std::io::stdout().is_terminal();
    let mut interval = tokio::time::interval(WATCH_INTERVAL);
    loop {
        interval.tick().await;
        let view = fetch_view(&http, &command.topics).await?;
        match (command.output.output, command.watch) {
            (OutputFormat::Json, true) => out.line(&serde_json::to_string(&view)?)?,
            (OutputFormat::Json, false) => out.json(&view)?,
            (OutputFormat::Table, _) => out.text(&format!("{}{view}", if clear { CLEAR } else { "" }))?,
        }
        if !command.watch {
            return Ok(());
        }
    }
}

async fn fetch_view(http: &HttpClient, topics: &[String]) -> anyhow::Result<View> {
    let (reports, silent) = query_all::<NodeReport>(http, "/durability").await?;
    View::new(reports.into_values().collect(), silent, topics)
}

impl NodeResponse for NodeReport {
    fn node_id(&self) -> u64 {
        self.node_id
    }

    fn nodes(&self) -> &[NodeHttp] {
        &self.nodes
    }
}
