//! Benchmark of Duolog against Apache Kafka, with Kafka's load tools and franz-go programs for transactions and storage.

mod cases;
mod go;
mod payload;
mod side;
mod storage;
mod tools;
mod transactions;

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};

use super::Lab;
use super::duolog::Duolog;
use super::report::{Figures, Report};
use super::round::{self, Bench, Run};
use super::script::Script;
use super::side::Side;
use crate::secure::SecureFiles;
use cases::{Case, END_TO_END_RECORDS, LATENCY_RECORDS_PER_SECOND, LATENCY_SECONDS, Load, Suite};
use payload::Payload;
use side::Topic;
use tools::Tools;
use transactions::{LoadProgram, TransactionLoad};

/// Runs of 10 s that warm Kafka up for the transaction cases.
const TRANSACTION_WARM_UP_RUNS: u32 = 45;

pub fn case_names() -> Vec<String> {
    cases::suites()
        .into_iter()
        .flat_map(|suite| suite.cases)
        .map(|case| case.name)
        .chain(storage::case_names())
        .collect()
}

/// Returns the script for a cluster with a name and ports of its own.
pub fn install() -> Result<Script> {
    Ok(Script::install("kafka")?.with("KAFKA_CLUSTER", "bench").with("KAFKA_BASE_PORT", "28192"))
}

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    let suites: Vec<Suite> = cases::suites().into_iter().filter_map(|suite| wanted(suite, lab)).collect();
    let has_transactions =
        suites.iter().flat_map(|suite| &suite.cases).any(|case| matches!(case.load, Load::Transactions(_)));
    let load_program = has_transactions.then(|| LoadProgram::build(&lab.dir)).transpose()?;
    for suite in suites {
        let secure = suite.is_secure.then(|| SecureFiles { dir: lab.dir.join("security") });
        let mut script = script.clone();
        if let Some(secure) = &secure {
            secure.ensure(&lab.server)?;
            script = script.with("KAFKA_SECURITY", &secure.dir);
        }
        let tools = Tools::new(script.clone(), &lab.dir)?;
        let sides = sides(&script, lab, suite.nodes, secure.as_ref());
        for round in 0..lab.rounds {
            for &(name, ref side) in &sides {
                let run = |case: &Case| Run { name: case.name.clone(), side: name, case: case.clone() };
                let runs: Vec<Run<Case>> = suite.cases.iter().map(run).collect();
                let mut bench = KafkaBench {
                    side,
                    tools: &tools,
                    load_program: load_program.as_ref(),
                    load_bytes: lab.load_bytes,
                    cases: &suite.cases,
                    filled: None,
                };
                round::measure(&mut bench, &runs, round, &lab.dir, report)?;
            }
        }
        for case in &suite.cases {
            for (other, _) in &sides[1..] {
                report.compare(&case.name, sides[0].0, other);
            }
        }
    }
    storage::run(script, &Tools::new(script.clone(), &lab.dir)?, lab, report)
}

/// Returns the clusters to compare, with their names in the report. The first is the Duolog under test.
fn sides(script: &Script, lab: &Lab, nodes: u16, secure: Option<&SecureFiles>) -> Vec<(&'static str, Side)> {
    let duolog = |name, binary| (name, Side::Duolog(Duolog::new(binary, &lab.dir, nodes).secured_by(secure)));
    let mut sides = vec![duolog("duolog", &lab.server)];
    sides.extend(lab.baseline.as_ref().map(|binary| duolog("baseline", binary)));
    sides.push(("kafka", Side::Peer { script: script.clone(), nodes }));
    sides
}

/// Filters the suite to the selected cases. A consume case also needs the case that fills its topic.
fn wanted(suite: Suite, lab: &Lab) -> Option<Suite> {
    let filled_for_consume: Vec<Payload> = suite
        .cases
        .iter()
        .filter(|case| case.load == Load::Consume && lab.is_wanted(&case.name))
        .map(|case| case.payload)
        .collect();
    let fills = |case: &Case| case.load == Load::Produce && filled_for_consume.contains(&case.payload);
    let mut needed: Vec<Payload> = Vec::new();
    let cases: Vec<Case> = suite
        .cases
        .into_iter()
        .filter(|case| {
            // One filled topic per payload is enough.
            let first_filler = fills(case) && !needed.contains(&case.payload);
            if first_filler {
                needed.push(case.payload);
            }
            first_filler || lab.is_wanted(&case.name)
        })
        .collect();
    (!cases.is_empty()).then_some(Suite { cases, ..suite })
}

/// One side in one round.
struct KafkaBench<'a> {
    side: &'a Side,
    tools: &'a Tools,
    /// None unless a transaction case is selected.
    load_program: Option<&'a LoadProgram>,
    load_bytes: u64,
    cases: &'a [Case],
    filled: Option<Filled>,
}

/// A topic with records for a consumer.
struct Filled {
    payload: Payload,
    topic: String,
    records: u64,
}

impl Bench for KafkaBench<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.side
    }

    fn warm(&mut self) -> Result<()> {
        if let Load::Transactions(_) = self.cases[0].load {
            // Kafka's rate rises for minutes, too slowly to show from one run to the next.
            let runs = if matches!(self.side, Side::Peer { .. }) { TRANSACTION_WARM_UP_RUNS } else { 1 };
            let topic = self.create(&self.cases[0].topic)?;
            for _ in 0..runs {
                self.transactions(TransactionLoad::Throughput, &self.side.bootstrap()?, &topic)?;
            }
            return self.delete(&topic);
        }
        let mut payloads = Vec::new();
        for case in self.cases {
            if !payloads.contains(&case.payload) {
                payloads.push(case.payload);
            }
        }
        payloads.into_iter().try_for_each(|payload| {
            round::until_steady(|| {
                let topic = self.create(&self.cases[0].topic)?;
                let (bootstrap, records) = (self.side.bootstrap()?, self.load_bytes / payload.record_bytes());
                let figures = self.tools.produce(&bootstrap, &topic, records, 0, payload, None)?;
                self.delete(&topic)?;
                Ok(figures.get("records_per_s").copied().unwrap_or_default())
            })
        })
    }

    fn measure(&mut self, case: &Case) -> Result<Figures> {
        if let Load::Consume = case.load {
            let filled = self.filled.as_ref().filter(|filled| filled.payload == case.payload);
            let filled = filled.context("a consume case follows the case that fills its topic")?;
            let (bootstrap, topic, records) = (self.side.bootstrap()?, &filled.topic, filled.records);
            return self.sampled(|| Ok((records, self.tools.consume(&bootstrap, topic, records)?)));
        }
        let topic = self.create(&case.topic)?;
        let bootstrap = self.side.bootstrap()?;
        let records = self.load_bytes / case.payload.record_bytes();
        let warm_up = records / 4;
        let produce = |records, warm_up, rate| {
            let figures = self.tools.produce(&bootstrap, &topic, records, warm_up, case.payload, rate)?;
            Ok((warm_up + records, figures))
        };
        let figures = match case.load {
            Load::Produce => self.sampled(|| produce(records, warm_up, None))?,
            Load::Latency => {
                let records = u64::from(LATENCY_RECORDS_PER_SECOND * LATENCY_SECONDS);
                self.sampled(|| produce(records, records / 4, Some(LATENCY_RECORDS_PER_SECOND)))?
            }
            Load::EndToEnd => {
                let records = u64::from(END_TO_END_RECORDS);
                self.sampled(|| {
                    Ok((records, self.tools.end_to_end(&bootstrap, &topic, records, case.payload.record_bytes())?))
                })?
            }
            Load::LeaderKill => self.leader_kill(&bootstrap, &topic)?,
            Load::Transactions(load) => self.transactions(load, &bootstrap, &topic)?,
            Load::Consume => unreachable!("measured above"),
        };
        if let Load::Produce = case.load {
            let new = Filled { payload: case.payload, topic, records: warm_up + records };
            if let Some(old) = self.filled.replace(new) {
                self.delete(&old.topic)?;
            }
        } else {
            self.delete(&topic)?;
        }
        Ok(figures)
    }
}

impl KafkaBench<'_> {
    fn leader_kill(&self, bootstrap: &str, topic: &str) -> Result<Figures> {
        const RUN: Duration = Duration::from_secs(25);
        const KILL_AFTER: Duration = Duration::from_secs(6);
        let leader = self.tools.leader(bootstrap, topic)?;
        let kill = || self.side.kill(leader);
        let figures = self.tools.produce_through_kill(bootstrap, topic, RUN, KILL_AFTER, kill)?;
        self.side.restart(leader)?;
        Ok(figures)
    }

    /// Broker CPU is per million transactions.
    fn transactions(&self, load: TransactionLoad, bootstrap: &str, topic: &str) -> Result<Figures> {
        let program = self.load_program.context("the transactional load program was not built")?;
        let mut killed = None;
        let mut run = || {
            let mut figures = program.run(load, bootstrap, topic, |node| self.side.kill(*killed.insert(node)))?;
            let count = figures.remove("transactions").context("the load program printed no count")?;
            Ok((count as u64, figures))
        };
        if load != TransactionLoad::CoordinatorKill {
            return self.sampled(run);
        }
        let (_, figures) = run()?;
        self.side.restart(killed.context("the load program ended before the kill")?)?;
        Ok(figures)
    }

    fn create(&self, topic: &Topic) -> Result<String> {
        let name = format!("bench-{}", unique());
        self.side.create_topic(self.tools, &name, topic)?;
        Ok(name)
    }

    fn delete(&self, topic: &str) -> Result<()> {
        self.tools.topics(&self.side.bootstrap()?, &["--delete", "--topic", topic]).map(drop)
    }
}

fn unique() -> u128 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_nanos())
}
