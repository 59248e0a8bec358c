//! A topic that `load.go` has filled, and reads on request.

use anyhow::Result;

use super::hot_path::HotPath;
use crate::figures::Figures;
use crate::load::LoadProcess;

/// The values of a backlog, in one replica.
pub const BYTES: u64 = RECORDS << 10;
const RECORDS: u64 = 600_000;

pub struct Backlog {
    process: LoadProcess,
    brokers: Vec<u32>,
}

impl Backlog {
    /// Batches of up to 256 KiB in 8 partitions.
    pub fn of_large_batches(bench: &HotPath) -> Result<Backlog> {
        Backlog::write(bench, "large-batches")
    }

    /// Batches of one record, written to 200 partitions in turn.
    pub fn of_small_batches(bench: &HotPath) -> Result<Backlog> {
        Backlog::write(bench, "-partitions 200 -producers 4 small-batches")
    }

    fn write(bench: &HotPath, load: &str) -> Result<Backlog> {
        let mut process = bench.spawn(&format!("-records {RECORDS} {load}"), bench.lab.seconds)?;
        process.await_result()?;
        Ok(Backlog { process, brokers: bench.side.pids()? })
    }

    pub fn read_all(&mut self) -> Result<Figures> {
        self.process.request("0 1", &self.brokers)
    }

    /// Reads every tenth partition, starting at `first`.
    pub fn read_tenth(&mut self, first: u32) -> Result<Figures> {
        self.process.request(&format!("{first} 10"), &self.brokers)
    }

    pub fn delete(self) -> Result<()> {
        self.process.finish()
    }
}
