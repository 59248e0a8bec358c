//! The cases `bulk-SENDER-DISK-GROUPS-LOAD`: small senders beside a bulk topic, and that topic's rate.
//!
//! Their load is `chaos-tests/bench/load/kafka/load_bulk.go`. Each run has a new cluster, so that it inherits no backlog.

use std::path::Path;

use anyhow::Result;

use crate::duolog::Setup;
use crate::figures::Figures;
use crate::kafka::hot_path::HotPath;
use crate::report::Report;
use crate::round::{self, Against, Bench};
use crate::script::Script;
use crate::side::Side;
use crate::{Lab, disk, preload};

/// Large records leave the cores to the brokers.
const VALUE_BYTES: u32 = 30_000;
/// The bandwidth of `chaos-tests/bench/load/slow_disk.c`.
const MODEL_BYTES_PER_SECOND: f64 = 60e6;
const NODES: u16 = 3;

const SENDERS: [(&str, Sender); 5] = [
    ("kafka", Sender::Lone("kafka")),
    ("rocketmq", Sender::Lone("rocketmq")),
    ("commit", Sender::Lone("commit")),
    ("alone", Sender::Absent { round_trip_ms: None }),
    ("20ms", Sender::Absent { round_trip_ms: Some(20) }),
];
const DISKS: [(&str, Disk); 2] = [("model", Disk::Model), ("real", Disk::Real)];
const BULKS: [(&str, Groups, Load); 7] = [
    ("none", Groups::All, Load::None),
    ("one-half", Groups::One, Load::Half),
    ("one-async", Groups::One, Load::Async),
    ("one-sync", Groups::One, Load::Sync),
    ("all-half", Groups::All, Load::Half),
    ("all-async", Groups::All, Load::Async),
    ("all-sync", Groups::All, Load::Sync),
];

#[derive(Clone, Copy)]
struct Case {
    sender: Sender,
    disk: Disk,
    groups: Groups,
    load: Load,
}

/// Each kind has its own runs, because the flushes of one would shorten the waits of another.
#[derive(Clone, Copy)]
enum Sender {
    /// The value of the program's `-lone`.
    Lone(&'static str),
    /// The bulk topic is alone, with this round trip between the nodes.
    Absent { round_trip_ms: Option<u32> },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    /// One for each node. The files are in memory.
    Model,
    /// The nodes share it.
    Real,
}

/// The broker groups that get the bulk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Groups {
    One,
    All,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    None,
    /// One `async/async` producer at half the disk's bandwidth.
    Half,
    /// One `async/async` producer at full speed.
    Async,
    /// Six `sync/sync` producers at full speed.
    Sync,
}

pub fn case_names() -> Vec<String> {
    cases().into_iter().map(|(name, _)| name).collect()
}

fn cases() -> Vec<(String, Case)> {
    let mut cases = Vec::new();
    for (sender_name, sender) in SENDERS {
        for (disk_name, disk) in DISKS {
            for (bulk_name, groups, load) in BULKS {
                if matches!(sender, Sender::Lone(_)) || matches!(load, Load::Async | Load::Sync) {
                    cases.push((
                        format!("bulk-{sender_name}-{disk_name}-{bulk_name}"),
                        Case { sender, disk, groups, load },
                    ));
                }
            }
        }
    }
    cases
}

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    for (name, case) in lab.selected(cases()) {
        let sides = round::sides(lab, Against::Baseline, script, NODES, case.setup(lab)?);
        // All sides and rounds get the same rate.
        let flags = case.flags(lab)?;
        let prepare = |side| Ok(BulkBench { loads: HotPath { side, lab, program }, flags: &flags });
        round::compare(lab, Against::Baseline, &sides, &[(name, case)], report, prepare)?;
    }
    Ok(())
}

impl Case {
    fn setup(self, lab: &Lab) -> Result<Setup> {
        let is_in_memory = self.disk == Disk::Model;
        let preload = is_in_memory.then(|| preload::build("slow_disk", &lab.dir)).transpose()?;
        let round_trip_ms = match self.sender {
            Sender::Lone(_) => None,
            Sender::Absent { round_trip_ms } => round_trip_ms,
        };
        Ok(Setup { preload, is_in_memory, round_trip_ms, ..Setup::default() })
    }

    /// The program's flags for the bulk topic.
    fn flags(self, lab: &Lab) -> Result<String> {
        let load = match self.load {
            Load::None => "-producers 0".to_owned(),
            Load::Half => {
                let rate = self.disk.bytes_per_s_per_node(lab)? / 2.0 / f64::from(VALUE_BYTES);
                format!("-durability async-async -rate {rate:.0}")
            }
            Load::Async => "-durability async-async".to_owned(),
            Load::Sync => "-producers 6".to_owned(),
        };
        let has_one_leader = self.groups == Groups::One;
        Ok(format!("-partitions 24 -bytes {VALUE_BYTES} -lead-in 1500ms -one-leader={has_one_leader} {load}"))
    }
}

impl Disk {
    fn bytes_per_s_per_node(self, lab: &Lab) -> Result<f64> {
        match self {
            Disk::Model => Ok(MODEL_BYTES_PER_SECOND),
            Disk::Real => Ok(disk::best_bytes_per_s(&lab.dir)? / f64::from(NODES)),
        }
    }
}

struct BulkBench<'a> {
    loads: HotPath<'a>,
    flags: &'a str,
}

impl Bench for BulkBench<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.loads.side
    }

    /// It touches no free memory first, because the disk may stall after that.
    fn measure(&self, case: &Case) -> Result<Figures> {
        let Sender::Lone(kind) = case.sender else { return self.loads.run(&format!("{} bulk", self.flags)) };
        let load = format!("{} -lone {kind} -name-servers {} bulk", self.flags, self.loads.duolog()?.name_servers());
        match case.disk {
            Disk::Model => self.loads.run(&load),
            Disk::Real => self.loads.run_with_control(&load),
        }
    }
}
