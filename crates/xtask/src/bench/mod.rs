//! `bench`: measures Duolog and a reference broker alternately (A B A B), with the reference broker's clients. Only the
//! ratios are meaningful.
//!
//! ```text
//!   per suite and round:  [ start → warm-up runs → { fdatasync probe → case → probe } × cases → stop ] × sides
//! ```
//! Only one broker runs at a time: two cores cannot sustain two clusters and a load tool.

mod duolog;
mod kafka;
mod measure;
mod page_cache;
mod report;
mod rocketmq;
mod round;
mod script;
mod side;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::{build, native};
use report::Report;
use script::Script;

#[derive(Args)]
pub struct Options {
    /// The broker to compare with. Default: both, in sequence.
    #[arg(long)]
    peer: Option<Peer>,
    /// Run only the case of this name, or else the cases whose name contains this text. Takes a comma-separated list.
    #[arg(long = "case", value_name = "NAME", value_delimiter = ',')]
    cases: Vec<String>,
    /// Print one JSON object per line; the last is a summary.
    #[arg(long)]
    json: bool,
    /// Measured runs per side and case.
    #[arg(long, default_value_t = 2)]
    rounds: u32,
    /// Kafka: payload of a warm-up run and of a throughput run, in MiB.
    #[arg(long, default_value_t = 400)]
    load_mib: u64,
    /// Kafka: what the node of the case `restart` retains, in GiB.
    #[arg(long, default_value_t = 20)]
    retained_gib: u64,
    /// RocketMQ: duration of a send run and of the warm-up run before it, in seconds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// The Duolog binary to measure. Default: build one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Kafka: a second Duolog binary to compare with, such as that of an earlier commit.
    #[arg(long)]
    baseline: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Peer {
    Kafka,
    Rocketmq,
}

/// Settings shared by all comparisons.
struct Lab {
    server: PathBuf,
    baseline: Option<PathBuf>,
    dir: PathBuf,
    rounds: u32,
    load_bytes: u64,
    retained_bytes: u64,
    seconds: u32,
    /// The names of the selected cases.
    cases: Vec<String>,
}

impl Lab {
    fn is_wanted(&self, case: &str) -> bool {
        self.cases.iter().any(|name| name == case)
    }
}

/// Returns the cases among `names` that the values of `--case` select; all without a value.
fn select(names: Vec<String>, selectors: &[String]) -> Result<Vec<String>> {
    if selectors.is_empty() {
        return Ok(names);
    }
    let mut selected = Vec::new();
    for selector in selectors {
        let is_name = names.contains(selector);
        let before = selected.len();
        selected
            .extend(names.iter().filter(|name| *name == selector || (!is_name && name.contains(selector))).cloned());
        ensure!(selected.len() > before, "there is no case {selector}; available cases: {}", names.join(", "));
    }
    Ok(selected)
}

pub fn run(options: &Options) -> Result<()> {
    let peers = options.peer.map_or(vec![Peer::Kafka, Peer::Rocketmq], |peer| vec![peer]);
    let mut lab = Lab {
        server: PathBuf::new(),
        baseline: options.baseline.as_ref().map(std::path::absolute).transpose()?,
        dir: build::user_dir("XDG_CACHE_HOME", ".cache")?.join("duolog/bench"),
        rounds: options.rounds,
        load_bytes: options.load_mib << 20,
        retained_bytes: options.retained_gib << 30,
        seconds: options.seconds,
        cases: select(peers.iter().flat_map(|peer| peer.case_names()).collect(), &options.cases)?,
    };
    let peers = peers.into_iter().filter(|peer| peer.case_names().iter().any(|name| lab.is_wanted(name)));
    // Install first, so that a missing dependency fails early.
    let peers: Vec<(Peer, Script)> = peers.map(|peer| Ok((peer, peer.install()?))).collect::<Result<_>>()?;
    lab.server = match &options.binary {
        Some(server) => std::path::absolute(server)?,
        None => {
            native::ensure()?;
            build::server()?
        }
    };
    for binary in lab.baseline.iter().chain([&lab.server]) {
        ensure!(binary.is_file(), "there is no Duolog binary at {}", binary.display());
    }
    let mut report = Report::new(options.json);
    for (peer, script) in &peers {
        peer.run(script, &lab, &mut report).with_context(|| format!("against {}", peer.name()))?;
    }
    report.summary();
    Ok(())
}

impl Peer {
    fn name(self) -> &'static str {
        match self {
            Peer::Kafka => "Kafka",
            Peer::Rocketmq => "RocketMQ",
        }
    }

    fn case_names(self) -> Vec<String> {
        match self {
            Peer::Kafka => kafka::case_names(),
            Peer::Rocketmq => rocketmq::case_names(),
        }
    }

    fn install(self) -> Result<Script> {
        match self {
            Peer::Kafka => kafka::install(),
            Peer::Rocketmq => rocketmq::install(),
        }
    }

    fn run(self, script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
        match self {
            Peer::Kafka => kafka::run(script, lab, report),
            Peer::Rocketmq => rocketmq::run(script, lab, report),
        }
    }
}
