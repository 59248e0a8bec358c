//! The benchmark driver. It measures Duolog, an earlier Duolog binary and a peer (Kafka, NATS or RocketMQ) in turns.
//! Only the ratios are meaningful. `docs/internals/benchmarks.md` describes the method.

mod counts;
mod disk;
mod duolog;
mod fail_over;
mod figures;
mod kafka;
mod load;
mod measure;
mod page_cache;
mod plot;
mod preload;
mod proxy;
mod report;
mod rocketmq;
mod round;
mod script;
mod side;
mod system;
mod table;
mod xfs;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum, value_parser};
use duolog_local_cluster::user_dir;

use report::Report;
use script::Script;

/// Benchmarks Duolog against Apache Kafka, NATS and Apache RocketMQ on this machine.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Options {
    /// Run only the cases of this peer. Those without a peer count as Kafka's. Default: all, in sequence.
    #[arg(long)]
    peer: Option<Peer>,
    /// Run the case of this name, or else the cases whose name contains this text. Takes a comma-separated list.
    /// `table` selects the first table of docs/internals/benchmarks.md, and `modes` its durability modes.
    /// The cases `long-…` are selected only by a text that begins with `long`.
    #[arg(long = "case", value_name = "NAME", default_value = "table", value_delimiter = ',')]
    cases: Vec<String>,
    /// The Duolog binary to measure. Default: build one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// A second Duolog binary to compare with, such as that of an earlier commit.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Start no peer, and compare only with --baseline, if any. The first rounds also warm up the Java load tools.
    #[arg(long)]
    no_peer: bool,
    /// Add this round trip between the Duolog nodes. Clients are not delayed. `modes`, `distance` and `bulk-20ms` keep their own.
    #[arg(long, value_name = "MS", requires = "no_peer")]
    round_trip_ms: Option<u32>,
    /// The JSON file of the results. Its cases are kept unless they are measured again. Default: a new file beside the data.
    #[arg(long, value_name = "FILE")]
    results: Option<PathBuf>,
    /// Keep Duolog's data and the load programs in DIR/duolog-bench. Default: in the cache.
    /// Different cases `fail-over-…` can run at the same time in different directories.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Write the plot of the table to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Write the plot of the cases `modes` to this SVG file.
    #[arg(long, value_name = "FILE")]
    modes_plot: Option<PathBuf>,
    /// Measure nothing: print and plot the file of --results.
    #[arg(long, requires = "results")]
    no_run: bool,
    /// Measured runs per side and case.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of a measurement, in seconds.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// The warm-up of a peer starts no further pass over the cases after this many seconds.
    #[arg(long, default_value_t = 600)]
    warm_up_seconds: u64,
    /// The duration of the cases `elections…`, in seconds.
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u32).range(1..))]
    election_seconds: u32,
    /// The kills per side in the cases `fail-over-kill` and `fail-over-classic`.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    kills: u32,
    /// The faults per side in the cases `fail-over-cut`, `fail-over-hung-disk` and `fail-over-dns`.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    outages: u32,
    /// The payload of a run of Kafka's Java tools, and of a topic of `latency-beside-cleaner`, in MiB.
    /// The backlog of a `bucket` case is twice as large.
    #[arg(long, default_value_t = 400)]
    load_mib: u64,
    /// What the node of the case `restart` retains, in GiB.
    #[arg(long, default_value_t = 20)]
    retained_gib: u64,
    /// Divide the sizes and the durations of the cases `long-…`, `split-…` and `link` by this number, for a trial run.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=100))]
    shrink: u32,
}

#[derive(Clone, Copy, ValueEnum)]
enum Peer {
    Kafka,
    Nats,
    Rocketmq,
    S3,
}

/// What all comparisons share.
#[derive(Clone)]
struct Lab {
    server: PathBuf,
    baseline: Option<PathBuf>,
    has_peer: bool,
    /// For the cases that set none.
    round_trip_ms: Option<u32>,
    dir: PathBuf,
    rounds: u32,
    seconds: u32,
    warm_up_limit: Duration,
    election_seconds: u32,
    kills: u32,
    outages: u32,
    load_bytes: u64,
    retained_bytes: u64,
    shrink: u32,
    /// The names of the selected cases.
    cases: Vec<String>,
}

impl Lab {
    fn has_case(&self, case: &str) -> bool {
        self.cases.iter().any(|name| name == case)
    }

    /// Keeps the selected ones among named cases.
    fn selected<C>(&self, mut cases: Vec<(String, C)>) -> Vec<(String, C)> {
        cases.retain(|(name, _)| self.cases.contains(name));
        cases
    }
}

/// Returns the cases among `names` that the values of `--case` select.
fn select(names: Vec<String>, selectors: &[String]) -> Result<Vec<String>> {
    let mut selected = Vec::new();
    for selector in selectors {
        let is_name = names.contains(selector);
        let is_selected = |name: &&String| match selector.as_str() {
            "table" => table::ROWS.iter().any(|row| row.case == name.as_str()),
            _ if is_name => *name == selector,
            text if name.starts_with(kafka::long::PREFIX) => {
                text.starts_with(kafka::long::PREFIX) && name.contains(text)
            }
            text => name.contains(text),
        };
        let before = selected.len();
        selected.extend(names.iter().filter(is_selected).cloned());
        ensure!(selected.len() > before, "there is no case {selector}; available cases: {}", names.join(", "));
    }
    Ok(selected)
}

fn chaos_tests_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is in chaos-tests")
}

fn main() -> ExitCode {
    let Err(error) = run(&Options::parse()) else { return ExitCode::SUCCESS };
    eprintln!("bench: {error:#}");
    ExitCode::FAILURE
}

fn run(options: &Options) -> Result<()> {
    let dir = match &options.dir {
        Some(dir) => std::path::absolute(dir)?.join("duolog-bench"),
        None => user_dir("XDG_CACHE_HOME", ".cache")?.join("bench"),
    };
    let mut report = match &options.results {
        Some(path) if options.no_run || path.exists() => Report::open(path.clone())?,
        Some(path) => Report::new(path.clone()),
        None => Report::new(dir.join("results.json")),
    };
    if !options.no_run {
        measure(options, dir, &mut report)?;
    }
    report.print();
    table::print(&report);
    if let Some(path) = &options.plot {
        fs::write(path, plot::draw(&report)?).with_context(|| format!("cannot write {}", path.display()))?;
    }
    if let Some(path) = &options.modes_plot {
        fs::write(path, plot::draw_modes(&report)?).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

fn measure(options: &Options, dir: PathBuf, report: &mut Report) -> Result<()> {
    let peers = options.peer.map_or(vec![Peer::Kafka, Peer::Nats, Peer::Rocketmq, Peer::S3], |peer| vec![peer]);
    let cases = select(peers.iter().flat_map(|peer| peer.case_names()).collect(), &options.cases)?;
    let peers = peers.into_iter().filter(|peer| peer.case_names().iter().any(|name| cases.contains(name)));
    // A missing dependency fails early.
    if cases.iter().any(|name| name.starts_with(xfs::PREFIX)) {
        xfs::check().context("cannot run the cases on XFS; select others with --case")?;
    }
    let peers: Vec<(Peer, Script)> = peers.map(|peer| Ok((peer, peer.install()?))).collect::<Result<_>>()?;
    let server = std::path::absolute(options.binary.as_ref().context("--binary is missing: use `cargo xtask bench`")?)?;
    fs::create_dir_all(&dir)?;
    // A run first stops the peers that an interrupted one has left in this directory.
    let lock = File::create(dir.join("lock"))?;
    lock.try_lock().context("another benchmark is running on this machine: wait for its end")?;
    let lab = Lab {
        server,
        baseline: options.baseline.as_ref().map(std::path::absolute).transpose()?,
        has_peer: !options.no_peer,
        round_trip_ms: options.round_trip_ms,
        dir,
        rounds: options.rounds,
        seconds: options.seconds,
        warm_up_limit: Duration::from_secs(options.warm_up_seconds),
        election_seconds: options.election_seconds,
        kills: options.kills,
        outages: options.outages,
        load_bytes: options.load_mib << 20,
        retained_bytes: options.retained_gib << 30,
        shrink: options.shrink,
        cases,
    };
    for binary in lab.baseline.iter().chain([&lab.server]) {
        ensure!(binary.is_file(), "there is no Duolog binary at {}", binary.display());
    }
    for (peer, script) in &peers {
        peer.run(script, &lab, report).with_context(|| format!("in the cases of {}", peer.name()))?;
    }
    Ok(())
}

impl Peer {
    fn name(self) -> &'static str {
        match self {
            Peer::Kafka => "Kafka",
            Peer::Nats => "NATS",
            Peer::Rocketmq => "RocketMQ",
            Peer::S3 => "the bucket",
        }
    }

    fn case_names(self) -> Vec<String> {
        match self {
            Peer::Kafka => kafka::case_names().into_iter().chain(fail_over::OF_KAFKA.names()).collect(),
            Peer::Nats => kafka::nats::case_names(),
            Peer::Rocketmq => rocketmq::case_names().into_iter().chain(fail_over::OF_ROCKETMQ.names()).collect(),
            Peer::S3 => kafka::bucket::case_names(),
        }
    }

    fn install(self) -> Result<Script> {
        match self {
            Peer::Kafka => kafka::install(),
            Peer::Nats => Script::install("nats"),
            Peer::Rocketmq => rocketmq::install(),
            Peer::S3 => kafka::bucket::install(),
        }
    }

    fn run(self, script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
        match self {
            Peer::Kafka => kafka::run(script, lab, report).and_then(|()| fail_over::OF_KAFKA.run(script, lab, report)),
            Peer::Nats => kafka::nats::run(script, lab, report),
            Peer::Rocketmq => {
                rocketmq::run(script, lab, report).and_then(|()| fail_over::OF_ROCKETMQ.run(script, lab, report))
            }
            Peer::S3 => kafka::bucket::run(script, lab, report),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_the_default_is_the_table() -> Result<()> {
        let names: Vec<String> = Peer::value_variants().iter().flat_map(|peer| peer.case_names()).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        let default: BTreeSet<String> =
            select(names.clone(), &Options::parse_from(["bench"]).cases)?.into_iter().collect();
        assert_eq!(default, table::ROWS.iter().map(|row| row.case.to_owned()).collect());
        assert_eq!(select(names.clone(), &["modes".into()])?.len(), 48);
        assert_eq!(select(names.clone(), &["bulk-kafka-model".into()])?.len(), 7);
        assert_eq!(
            select(names.clone(), &["bulk-20ms-real-one".into()])?,
            ["bulk-20ms-real-one-async", "bulk-20ms-real-one-sync"]
        );
        assert_eq!(select(names.clone(), &["long".into()])?, kafka::long::NAMES);
        assert!(select(names.clone(), &["calls".into()])?.iter().all(|name| !name.starts_with("long")));
        assert_eq!(select(names, &["idle".into(), "counts".into()])?, ["idle", "counts-calls-1", "counts-calls-64"]);
        Ok(())
    }
}
