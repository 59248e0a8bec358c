//! The cases of a shared cluster: the memory under heavy clients, and the waits of a well-behaved producer beside them.

pub mod bulk;

use anyhow::Result;
use rustix::process::Signal;

use super::hot_path::{HotPath, Load, STREAM_1K};
use crate::figures::Figures;
use crate::load::LoadProcess;
use crate::table::RATE;

pub const CONSUMERS: Load = "-partitions 48 -records 48000 -consumers 30 catching-up";
pub const SLOW_UPLINKS: Load = "-producers 50 -batch 950 slow-uplinks";
pub const RECOMPRESSION: Load = "-producers 4 -configs compression.type=zstd,compression.zstd.level=19 recompressed";
const MANY_CONSUMERS: Load = "-partitions 48 -records 48000 -consumers 300 catching-up";
const WAITING: Load = "-producers 60 -batch 950 -configs min.insync.replicas=3 waiting";

#[derive(Clone, Copy)]
pub enum Case {
    /// [`CONSUMERS`] on one node, which has none of the backlog in its memory.
    AfterRestart,
    /// 300 consumers beside a stream.
    WithStream,
    /// A well-behaved producer beside a load.
    Beside(Load),
    /// The same beside producers that wait for a frozen follower.
    FrozenFollower,
}

pub fn measure(bench: &HotPath, case: Case) -> Result<Figures> {
    let run = |process: &mut LoadProcess| process.request("", &bench.side.pids()?);
    match case {
        Case::AfterRestart => {
            let (mut process, _) = prepare(bench, CONSUMERS)?;
            bench.side.restart(0)?;
            run(&mut process)
        }
        Case::WithStream => {
            let (mut process, _) = prepare(bench, MANY_CONSUMERS)?;
            let mut stream = bench.spawn(STREAM_1K, 0)?;
            stream.await_start()?;
            let mut figures = run(&mut process)?;
            figures.insert("stream_records_per_s", run(&mut stream)?.require(RATE)?);
            Ok(figures)
        }
        Case::Beside(load) => {
            let (mut process, _) = prepare(bench, &format!("-well-behaved {load}"))?;
            let figures = run(&mut process)?;
            process.finish()?;
            Ok(figures)
        }
        Case::FrozenFollower => {
            let (mut process, leader) = prepare(bench, &format!("-well-behaved {WAITING}"))?;
            let follower = (leader + 1) % 3;
            bench.side.signal(follower, Signal::STOP)?;
            let figures = run(&mut process);
            bench.side.signal(follower, Signal::CONT)?;
            figures
        }
    }
}

/// Returns the program, which waits for a line, and the leader of its partition 0.
fn prepare(bench: &HotPath, load: &str) -> Result<(LoadProcess, u32)> {
    let mut process = bench.spawn(load, bench.lab.seconds)?;
    let leader = process.await_start()?.require("leader")? as u32;
    Ok((process, leader))
}
