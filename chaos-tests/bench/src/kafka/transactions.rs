//! Builds and runs the transactional load program, `chaos-tests/bench/load/kafka/transaction_load.go`.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::go;
use crate::figures::Figures;

/// The partitions that the program writes to.
pub const PARTITIONS: u32 = 4;

/// A load of the program. Each transaction has 10 records of 1 KiB and an offset commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TransactionLoad {
    /// 16 producers at the maximum rate.
    Throughput,
    /// One transaction at a time, from its commit to a `read_committed` consumer.
    Latency,
    /// One producer, and kill -9 of its transaction coordinator.
    CoordinatorKill,
}

pub struct LoadProgram {
    path: PathBuf,
}

impl LoadProgram {
    /// Builds the program into `dir`.
    pub fn build(dir: &Path) -> Result<LoadProgram> {
        Ok(LoadProgram { path: go::build("kafka", "transaction_load", dir)? })
    }

    /// Runs a load and returns its figures. [`TransactionLoad::CoordinatorKill`] calls `kill` with the coordinator's node id.
    pub fn run(
        &self,
        load: TransactionLoad,
        bootstrap: &str,
        topic: &str,
        mut kill: impl FnMut(u32) -> Result<()>,
    ) -> Result<Figures> {
        let (name, seconds) = match load {
            TransactionLoad::Throughput => ("throughput", "10"),
            TransactionLoad::Latency => ("latency", "20"),
            TransactionLoad::CoordinatorKill => ("failover", "24"),
        };
        let mut command = Command::new(&self.path);
        let mut child = command.args([name, bootstrap, topic, seconds]).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().context("the program's output is piped")?;
        let mut figures = Figures::default();
        let read = BufReader::new(output).lines().try_for_each(|line| {
            let line = line?;
            let (name, value) = line.split_once(' ').with_context(|| format!("no value in {line}"))?;
            if name == "coordinator" {
                return kill(value.parse()?);
            }
            figures.insert(name, value.parse()?);
            Ok(())
        });
        let status = child.wait()?;
        read?;
        ensure!(status.success(), "the transactional load program failed ({status})");
        Ok(figures)
    }
}
