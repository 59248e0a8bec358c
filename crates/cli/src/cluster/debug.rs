//! `duolog debug bundle`: one archive with what a bug report needs.
//!
//! It requests no endpoint that returns records or credentials. A part that fails is listed, and the rest is collected.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use duolog_admin_api::{Diagnostics, segment};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::connection::{Api, ConnectionArgs, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::output::{count, printable, size};
use crate::terminal::run;

/// The files about the whole cluster, and their endpoints.
const OVERVIEWS: [(&str, &str); 11] = [
    ("cluster.json", "/cluster"),
    ("events.json", "/cluster/events?limit=10000"),
    ("balancer.json", "/balancer"),
    ("bucket.json", "/bucket"),
    ("links.json", "/links"),
    ("activity.json", "/cluster/activity"),
    ("durability.json", "/durability"),
    ("losses.json", "/losses"),
    ("topics.json", "/topics"),
    ("topic-defaults.json", "/topic-defaults"),
    ("groups.json", "/groups"),
];
/// Concurrent requests. The cluster may be overloaded already.
const REQUESTS_MAX: usize = 4;
/// The time for each file that takes a request per topic or group.
const DETAILS_LIMIT: Duration = Duration::from_secs(60);

/// Helps with troubleshooting.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Collects what a bug report needs from all reachable nodes into one archive.
    Bundle(BundleCommand),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog debug bundle
  duolog debug bundle --file /tmp/incident.tar.gz --output json

The archive holds no message contents and no secrets. It does name hosts, paths, topics, consumer groups and clients.")]
pub struct BundleCommand {
    /// The archive to create. Default: duolog-bundle-TIME.tar.gz.
    #[arg(short, long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl DebugCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// No node responds, nothing could be collected, or the file exists or cannot be written.
    pub fn run(self) -> anyhow::Result<Exit> {
        let Self::Bundle(command) = self;
        run::block_on(bundle(command)).map(|()| Exit::Success)
    }
}

async fn bundle(command: BundleCommand) -> anyhow::Result<()> {
    let time = Timestamp::now();
    let name = format!("duolog-bundle-{}", time.strftime("%Y%m%dT%H%M%SZ"));
    let file = command.file.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let api = command.connection.api().await?;
    let mut bundle = Bundle { api: api.with(api.limit(), Retry::Never), files: BTreeMap::new(), missing: Vec::new() };
    bundle.collect().await;
    if let Some(Missing { reason, .. }) = bundle.missing.first().filter(|_| bundle.files.is_empty()) {
        bail!("nothing could be collected: {reason}");
    }
    let manifest =
        json!({"created": time.to_string(), "command_version": duolog_types::VERSION, "missing": bundle.missing});
    bundle.add_json("manifest.json".to_owned(), &manifest);
    let archive = bundle.archive(&name, time)?;
    write_new(&file, &archive).with_context(|| format!("cannot create {} (--file)", file.display()))?;

    let files = bundle.files.len() as u64;
    let bytes = archive.len() as u64;
    let mut lines = vec![format!("wrote {}: {}, {}", file.display(), count(files, "file"), size(bytes))];
    lines.extend(bundle.missing.iter().map(|gap| printable(&format!("missing from {}: {}", gap.part, gap.reason))));
    let json = json!({"file": file.to_string_lossy(), "files": files, "bytes": bytes, "missing": bundle.missing});
    command.output.print(&json, &lines.join("\n"))
}

fn write_new(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(bytes)
}

struct Bundle {
    api: Api,
    /// Contents by path.
    files: BTreeMap<String, String>,
    missing: Vec<Missing>,
}

/// A file or directory that is absent or incomplete.
#[derive(Serialize)]
struct Missing {
    part: String,
    reason: String,
}

impl Bundle {
    async fn collect(&mut self) {
        let mut overviews = Value::Null;
        for (file, path) in OVERVIEWS {
            overviews[path] = self.overview(file, path).await;
        }
        for id in column(&overviews["/cluster"]["nodes"], "id").filter_map(Value::as_u64) {
            self.node(id).await;
        }
        let topics: Vec<&str> = column(&overviews["/topics"]["topics"], "name").filter_map(Value::as_str).collect();
        let groups: Vec<&str> = column(&overviews["/groups"]["groups"], "id").filter_map(Value::as_str).collect();
        self.details("topic-configs.json", &topics, "/topics/{}/configs").await;
        self.details("topic-partitions.json", &topics, "/topics/{}").await;
        self.details("group-details.json", &groups, "/groups/{}").await;
        let losses: Vec<&str> = column(&overviews["/losses"]["reports"], "id").filter_map(Value::as_str).collect();
        self.details("loss-details.json", &losses, "/losses/{}").await;
    }

    /// Stores a response and returns it, or null. It is not decoded, so that the nodes may run another version.
    async fn overview(&mut self, file: &str, path: &str) -> Value {
        match self.api.get::<Value>(path).await {
            Ok(response) => {
                for warning in response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                    self.miss(file, warning.to_owned());
                }
                self.add_json(file.to_owned(), &response);
                response
            }
            Err(error) => {
                self.miss(file, error.message);
                Value::Null
            }
        }
    }

    async fn node(&mut self, id: u64) {
        match self.api.get::<Diagnostics>(&format!("/nodes/{id}/diagnostics")).await {
            Ok(Diagnostics { node_id, version, now_ms, host, config, broker_groups, metrics, log }) => {
                let node = json!({
                    "node_id": node_id, "version": version, "now_ms": now_ms, "host": host, "broker_groups": broker_groups,
                });
                self.add_json(format!("node-{id}/node.json"), &node);
                let log = log.join("\n") + "\n";
                for (name, text) in [("config.toml", config), ("metrics.txt", metrics), ("log.txt", log)] {
                    self.files.insert(format!("node-{id}/{name}"), text);
                }
            }
            Err(error) => self.miss(&format!("node-{id}"), error.message),
        }
    }

    /// Stores an object with a response per name. `{}` in `path` stands for the name.
    async fn details(&mut self, file: &str, names: &[&str], path: &str) {
        let api = &self.api;
        let end = Instant::now() + DETAILS_LIMIT;
        let requests = stream::iter(names)
            .map(|name| async move { (*name, api.get::<Value>(&path.replace("{}", &segment(name))).await) });
        let mut responses = requests.buffer_unordered(REQUESTS_MAX);
        let mut found = BTreeMap::new();
        let mut reason = format!("not collected within {DETAILS_LIMIT:?}");
        while let Ok(Some((name, response))) = timeout_at(end, responses.next()).await {
            match response {
                Ok(value) => drop(found.insert(name, value)),
                Err(error) => reason = format!("{name}: {error}"),
            }
        }
        drop(responses);
        if found.len() < names.len() {
            self.miss(file, format!("{} of {} entries; {reason}", names.len() - found.len(), names.len()));
        }
        if !found.is_empty() {
            self.add_json(file.to_owned(), &json!(found));
        }
    }

    fn add_json(&mut self, file: String, value: &Value) {
        self.files.insert(file, format!("{value:#}\n"));
    }

    fn miss(&mut self, part: &str, reason: String) {
        self.missing.push(Missing { part: part.to_owned(), reason });
    }

    /// The files below `directory`, as tar with gzip.
    fn archive(&self, directory: &str, time: Timestamp) -> std::io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (file, text) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(time.as_second().unsigned_abs());
            archive.append_data(&mut header, format!("{directory}/{file}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }
}

/// One field of each object in an array.
fn column<'a>(rows: &'a Value, field: &'a str) -> impl Iterator<Item = &'a Value> {
    rows.as_array().into_iter().flatten().map(move |row| &row[field])
}
