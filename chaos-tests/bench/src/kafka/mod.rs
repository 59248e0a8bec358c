//! The cases that use Kafka's protocol, with franz-go programs and Kafka's own load tools.

mod backlog;
pub mod bucket;
mod cases;
mod catch_up;
pub mod go;
pub mod hot_path;
mod link;
pub mod long;
pub mod nats;
mod neighbours;
mod payload;
mod scale;
mod side;
mod storage;
mod tools;
mod transactions;

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result};
use duolog_local_cluster::SecurityFiles;

use super::duolog::{Durability, Setup};
use super::figures::Figures;
use super::load::LoadProcess;
use super::report::Report;
use super::round::{self, Against, Bench};
use super::script::Script;
use super::side::Side;
use super::{Lab, page_cache, preload, xfs};
use cases::{Case, END_TO_END_RECORDS, LATENCY_RECORDS_PER_SECOND, LATENCY_SECONDS, Suite, ToolLoad};
use hot_path::HotPath;
use payload::Payload;
use side::Topic;
use tools::Tools;
use transactions::{LoadProgram, TransactionLoad};

/// The properties of a Kafka that is paused between its turns. It must not take a pause for a failure, and must delete a
/// topic's files before the pause.
const PAUSABLE: &str = "broker.session.timeout.ms=3600000
controller.quorum.fetch.timeout.ms=3600000
replica.lag.time.max.ms=3600000
log.segment.delete.delay.ms=100";

pub fn case_names() -> Vec<String> {
    let cases = cases::suites().into_iter().flat_map(|suite| suite.cases);
    cases
        .map(|(name, _)| name)
        .chain([catch_up::NAME, link::NAME, long::packing::SHORT_NAME].map(str::to_owned))
        .chain(neighbours::bulk::case_names())
        .chain(storage::case_names())
        .chain(scale::NAMES.map(str::to_owned))
        .chain(long::NAMES.map(str::to_owned))
        .collect()
}

/// Returns the script for a cluster with a name and ports of its own.
pub fn install() -> Result<Script> {
    Ok(Script::install("kafka")?.with("KAFKA_CLUSTER", "bench").with("KAFKA_BASE_PORT", "28192"))
}

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    let program = go::build("kafka", "load", &lab.dir)?;
    for suite in cases::suites() {
        let suite = Suite { cases: lab.selected(suite.cases), ..suite };
        if suite.cases.is_empty() {
            continue;
        }
        if suite.is_on_xfs {
            xfs::with_mount(&lab.dir, |dir| {
                let script = script.clone().with("KAFKA_CLUSTERS_DIR", dir.join("kafka"));
                run_suite(suite, &script, &Lab { dir: dir.to_owned(), ..lab.clone() }, &program, report)
            })?;
        } else {
            run_suite(suite, script, lab, &program, report)?;
        }
    }
    if lab.has_case(catch_up::NAME) {
        catch_up::run(script, lab, &program, report).context("case catch-up")?;
    }
    if lab.has_case(link::NAME) {
        link::run(script, lab, report).context("case link")?;
    }
    neighbours::bulk::run(script, lab, &program, report)?;
    scale::run(script, lab, &program, report)?;
    long::run(script, lab, &program, report)?;
    storage::run(script, lab, &program, report)
}

fn run_suite(suite: Suite, script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    let Suite { against, nodes, is_secure, preload, data_groups, round_trip_ms, memory_limit_bytes, cases, .. } = suite;
    let secure = is_secure.then(|| SecurityFiles::create(&lab.server, lab.dir.join("security"))).transpose()?;
    let mut script = script.clone();
    if against == Against::WarmPeer {
        script = script.with("KAFKA_EXTRA", PAUSABLE);
    }
    if let Some(secure) = &secure {
        script = script.with("KAFKA_SECURITY", &secure.dir);
    }
    let tools = Tools::new(script.clone(), &lab.dir)?;
    let preload = preload.map(|name| preload::build(name, &lab.dir)).transpose()?;
    let config = memory_limit_bytes.map(|bytes| serde_json::json!({ "memory": { "limit_bytes": bytes } }));
    let setup = Setup { secure, preload, data_groups, round_trip_ms, config, ..Setup::default() };
    let sides = round::sides(lab, against, &script, nodes, setup);
    let prepare = |side| Ok(KafkaBench { side, lab, tools: &tools, program });
    round::compare(lab, against, &sides, &cases, report, prepare)
}

/// Prepares and commits records on Duolog, from this many threads. The peer of this load is RocketMQ.
pub fn check_back(side: &Side, lab: &Lab, threads: u32) -> Result<Figures> {
    let program = go::build("kafka", "load", &lab.dir)?;
    let bench = HotPath { side, lab, program: &program };
    bench.duolog()?.create_topic("checks", 1, Durability::SyncSync, &[])?;
    bench.run(&format!("-producers {threads} -configs duolog.check.topic=checks check-back"))
}

/// One side in one round.
struct KafkaBench<'a> {
    side: &'a Side,
    lab: &'a Lab,
    tools: &'a Tools,
    /// Built from `load.go`.
    program: &'a Path,
}

impl Bench for KafkaBench<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.side
    }

    fn measure(&self, case: &Case) -> Result<Figures> {
        match *case {
            Case::HotPath(case) => self.hot_path().measure(&case),
            Case::Tool(load, payload, topic) => self.with_topic(&topic, |topic| self.tool(load, payload, topic)),
            Case::Neighbours(case) => neighbours::measure(&self.hot_path(), case),
            Case::CreateTopics { per_request } => self.create_topics(per_request),
            Case::Transactions(load) => {
                self.with_topic(&cases::TRANSACTION_TOPIC, |topic| self.transactions(load, topic))
            }
        }
    }

    fn warm(&self, case: &Case) -> Result<Figures> {
        match *case {
            Case::HotPath(case) => self.hot_path().warm(&case),
            _ => self.measure(case),
        }
    }
}

impl KafkaBench<'_> {
    fn hot_path(&self) -> HotPath<'_> {
        HotPath { side: self.side, lab: self.lab, program: self.program }
    }

    fn tool(&self, load: ToolLoad, payload: Payload, topic: &str) -> Result<Figures> {
        let bootstrap = self.side.bootstrap()?;
        let produce = |records: u64, rate| {
            let warm_up = records / 4;
            Ok((warm_up + records, self.tools.produce(&bootstrap, topic, records, warm_up, payload, rate)?))
        };
        // Three replicas of the load and of the tool's warm-up.
        page_cache::touch_free_memory(&self.lab.dir, 4 * self.lab.load_bytes)?;
        let records = self.lab.load_bytes / payload.record_bytes();
        match load {
            ToolLoad::Produce => self.sampled(|| produce(records, None)),
            ToolLoad::Consume => {
                let (records, _) = produce(records, None)?;
                self.sampled(|| Ok((records, self.tools.consume(&bootstrap, topic, records)?)))
            }
            ToolLoad::Latency => {
                let records = u64::from(LATENCY_RECORDS_PER_SECOND * LATENCY_SECONDS);
                self.sampled(|| produce(records, Some(LATENCY_RECORDS_PER_SECOND)))
            }
            ToolLoad::EndToEnd => {
                let records = u64::from(END_TO_END_RECORDS);
                self.sampled(|| {
                    Ok((records, self.tools.end_to_end(&bootstrap, topic, records, payload.record_bytes())?))
                })
            }
        }
    }

    /// A transaction counts as one record.
    fn transactions(&self, load: TransactionLoad, topic: &str) -> Result<Figures> {
        let (program, bootstrap) = (LoadProgram::build(&self.lab.dir)?, self.side.bootstrap()?);
        let mut killed = None;
        let mut run = || {
            let figures = program.run(load, &bootstrap, topic, |node| self.side.kill(*killed.insert(node)))?;
            Ok((figures.require("transactions")? as u64, figures))
        };
        if load != TransactionLoad::CoordinatorKill {
            return self.sampled(run);
        }
        let (_, figures) = run()?;
        self.side.restart(killed.context("the load program ended before the kill")?)?;
        Ok(figures)
    }

    /// A topic counts as one record.
    fn create_topics(&self, per_request: u32) -> Result<Figures> {
        let mut command = Command::new(go::build("kafka", "topic_load", &self.lab.dir)?);
        command.args([self.side.bootstrap()?, per_request.to_string()]);
        LoadProcess::spawn(&mut command)?.measure(&self.side.pids()?)
    }

    /// Creates a topic, passes its name to `load`, and deletes it.
    fn with_topic(&self, topic: &Topic, load: impl FnOnce(&str) -> Result<Figures>) -> Result<Figures> {
        let name = format!("bench-{}", SystemTime::UNIX_EPOCH.elapsed()?.as_nanos());
        self.side.create_topic(self.tools, &name, topic)?;
        let figures = load(&name)?;
        self.tools.topics(&self.side.bootstrap()?, &["--delete", "--topic", &name])?;
        Ok(figures)
    }
}
