//! `duolog verify`: a stopped node's data directory, or the replicas of a running cluster.

mod data;
mod replicas;

use std::path::PathBuf;

use clap::Args;

use crate::arguments::OutputArgs;
use crate::exit::Exit;
use crate::http::HttpClient;
use crate::output::{Out, OutputFormat};
use crate::run;
use crate::security::SecurityArgs;

/// The options.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog verify --data-dir /var/lib/duolog           # every byte of a stopped node; read-only
  duolog verify --http 10.0.0.1:8090                 # the states of all replicas of a running cluster
  duolog verify --http 10.0.0.1:8090 --output json

Exit code 0: no problems. 1: corrupt or missing files, or replicas that differ; the output has the details.
A running node verifies its own log continuously: see log.scrub_bytes_per_second in docs/reference/config.md.")]
pub struct VerifyCommand {
    /// Verify the log records and the state in this data directory of a stopped node.
    #[arg(long, value_name = "DIR", conflicts_with = "http", required_unless_present = "http")]
    data_dir: Option<PathBuf>,
    /// Compare the states of all replicas, through these HTTP addresses of one or more nodes.
    #[arg(long, value_name = "ADDRESSES")]
    http: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    security: SecurityArgs,
}

impl VerifyCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The verification could not run. Problems in the data are not errors: they are printed, and the exit code is 1.
    pub fn run(self) -> anyhow::Result<Exit> {
        let mut out = Out::default();
        let json = self.output.output == OutputFormat::Json;
        let is_ok = match (&self.data_dir, &self.http) {
            (Some(dir), _) => {
                let report = data::verify(dir)?;
                if json {
                    out.json(&report)?
                } else {
                    data::show(&mut out, &report)?
                }
                report.is_whole
            }
            (None, Some(http)) => {
                let http = HttpClient::new(http, &self.security)?;
                let report = run::block_on(replicas::compare(&http))?;
                if json {
                    out.json(&report)?
                } else {
                    replicas::show(&mut out, &report)?
                }
                report.are_equal
            }
            (None, None) => unreachable!("clap requires one of them"),
        };
        Ok(if is_ok { Exit::Success } else { Exit::Degraded })
    }
}
