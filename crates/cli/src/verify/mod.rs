//! `duolog verify`: a stopped node's data directory, or the replicas of a running cluster.

mod data;
mod replicas;

use std::path::PathBuf;

use clap::Args;

use crate::arguments::OutputArgs;
use crate::connection::ConnectionArgs;
use crate::exit::Exit;
use crate::output::{Out, OutputFormat};
use crate::run;

/// The options.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog verify --data-dir /var/lib/duolog           # every byte of a stopped node; read-only
  duolog verify                                      # the states of all replicas of a running cluster
  duolog verify -b 10.0.0.1:8090 --output json

Exit code 0: no problems. 1: corrupt or missing files, or replicas that differ; the output has the details.
A running node verifies its own log continuously: see log.scrub_bytes_per_second in docs/reference/config.md.")]
pub struct VerifyCommand {
    /// Verify the log records and the state in this data directory of a stopped node. Default: compare the states
    /// of all replicas of the running cluster.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl VerifyCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The verification could not run. Problems in the data are not errors: they are printed, and the exit code is 1.
    pub fn run(self) -> anyhow::Result<Exit> {
        let mut out = Out::default();
        let json = self.output.output == OutputFormat::Json;
        let is_ok = match &self.data_dir {
            Some(dir) => {
                let report = data::verify(dir)?;
                if json {
                    out.json(&report)?
                } else {
                    data::show(&mut out, &report)?
                }
                report.is_whole
            }
            None => {
                let report = run::block_on(async { replicas::compare(&self.connection.api().await?).await })?;
                if json {
                    out.json(&report)?
                } else {
                    replicas::show(&mut out, &report)?
                }
                report.are_equal
            }
        };
        Ok(if is_ok { Exit::Success } else { Exit::Degraded })
    }
}
