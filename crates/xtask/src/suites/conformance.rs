//! `conformance`: builds the server and runs `chaos-tests/conformance/run.sh`.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;

use crate::build::{self, Profile};

#[derive(Args)]
pub struct Options {
    /// What to run: PART or PART/TEST. Default: everything. The parts are differential, kafka-cases, kafka-python, kafkajs,
    /// kafka-tools, exactly-once, stateful, security, rocketmq-cases, rocketmq-java, rocketmq-python, rocketmq-classic,
    /// rocketmq-classic-4, rocketmq-classic-binary, mqadmin, mqadmin-4, exchange and disk.
    parts: Vec<String>,
    /// Run the suites and cases against Apache Kafka and Apache RocketMQ instead of Duolog.
    #[arg(long, conflicts_with_all = ["binary", "nodes"])]
    peer: bool,
    /// The Duolog binary to test. Default: build one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The number of Duolog nodes: 1 or 3. The differential test always uses one; exactly-once, stateful, security,
    /// exchange, and the rocketmq-classic and mqadmin parts use three.
    #[arg(long, default_value_t = 1)]
    nodes: u16,
    /// The brokers listen on this port and the 500 above it.
    #[arg(long, default_value_t = 17_000)]
    port_base: u16,
    /// The address of a running Kafka. Default: start one.
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
    /// The gRPC endpoint of a running RocketMQ. Default: start one.
    #[arg(long, value_name = "HOST:PORT", requires_all = ["name_server", "peer"])]
    rocketmq: Option<String>,
    /// The name server of that RocketMQ.
    #[arg(long, value_name = "HOST:PORT", requires = "rocketmq")]
    name_server: Option<String>,
    /// Options of one part, after `--`. differential: `--seeds N`, `--seed FIRST`, `--trace`. disk: `--minutes N`.
    #[arg(last = true)]
    part_options: Vec<String>,
}

/// Replaces this process with the script, so that its exit code and signals are those of the command.
pub fn run(options: &Options) -> Result<()> {
    let script = build::root().join("chaos-tests/conformance/run.sh");
    let mut command = Command::new(&script);
    if options.peer {
        command.arg("--peer");
    } else {
        let built = || build::binary(build::SERVER, Profile::Release);
        command.arg("--binary").arg(options.binary.clone().map_or_else(built, Ok)?);
    }
    command.args(["--nodes", &options.nodes.to_string(), "--port-base", &options.port_base.to_string()]);
    let running =
        [("--kafka", &options.kafka), ("--rocketmq", &options.rocketmq), ("--name-server", &options.name_server)];
    for (option, address) in running {
        command.args(address.iter().flat_map(|address| [option, address]));
    }
    command.args(&options.parts).arg("--").args(&options.part_options);
    Err(command.exec()).with_context(|| format!("cannot run {}", script.display()))
}
