//! The case `link`: a link and a warm MirrorMaker 2 copy the same backlog from one Kafka node into three new Duolog nodes.
//!
//! A measurement begins with the first copied records. Its CPU time is that of the Duolog nodes and of MirrorMaker.

use std::process::Command;

use anyhow::{Result, ensure};

use super::go;
use super::payload::Payload;
use super::side::{KafkaFlush, Topic};
use super::tools::Tools;
use crate::duolog::{Duolog, Durability, Setup};
use crate::figures::Figures;
use crate::load::LoadProcess;
use crate::report::{DUOLOG, PEER, Report};
use crate::script::Script;
use crate::side::Side;
use crate::{Lab, chaos_tests_dir, page_cache, round};

pub const NAME: &str = "link";
const TOPIC: &str = "backlog";
const LAYOUT: Topic = Topic { partitions: 8, durability: Durability::SyncSync, kafka_flush: KafkaFlush::Os };
const PAYLOAD: Payload = Payload::Compressible { codec: "lz4" };
/// The values, before compression.
const BACKLOG_BYTES: u64 = 2 << 30;

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    let source = Side::Peer { script: script.clone(), nodes: 1 };
    let setup = Setup { round_trip_ms: lab.round_trip_ms, ..Setup::default() };
    let target = Duolog::new(&lab.server, lab.dir.join(DUOLOG), 0..3, setup);
    let result = round::while_running(&source, || {
        let mut copies = Copies::prepare(script, lab, &source, &target)?;
        let mut mirror_maker = lab.has_peer.then(|| copies.warm_mirror_maker(script)).transpose()?;
        for _ in 0..lab.rounds {
            if let Some(mirror_maker) = &mut mirror_maker {
                report.add(NAME, PEER, copies.by_mirror_maker(mirror_maker)?)?;
            }
            report.add(NAME, DUOLOG, copies.by_link()?)?;
        }
        Ok(())
    });
    result.and(target.stop())
}

/// The copies of one backlog. Each replaces the target cluster and its data.
struct Copies<'a> {
    lab: &'a Lab,
    source_bootstrap: String,
    target: &'a Duolog,
    /// Built from `copy_watch.go`.
    watch: LoadProcess,
}

impl<'a> Copies<'a> {
    /// Writes the backlog.
    fn prepare(script: &Script, lab: &'a Lab, source: &Side, target: &'a Duolog) -> Result<Copies<'a>> {
        let (tools, source_bootstrap) = (Tools::new(script.clone(), &lab.dir)?, source.bootstrap()?);
        let records = BACKLOG_BYTES / u64::from(lab.shrink) / PAYLOAD.record_bytes();
        source.create_topic(&tools, TOPIC, &LAYOUT)?;
        tools.produce(&source_bootstrap, TOPIC, records, 0, PAYLOAD, None)?;
        let mut command = Command::new(go::build("link", "copy_watch", &lab.dir)?);
        command.arg(&source_bootstrap).arg(TOPIC).arg(LAYOUT.partitions.to_string());
        let mut watch = LoadProcess::spawn(&mut command)?;
        let stored = watch.await_result()?.require("records")? as u64;
        ensure!(stored == records, "the source has {stored} of {records} records");
        Ok(Copies { lab, source_bootstrap, target, watch })
    }

    fn warm_mirror_maker(&mut self, script: &Script) -> Result<LoadProcess> {
        let program = chaos_tests_dir().join("bench/load/link/WarmMirrorMaker.java");
        let mut command = script.command();
        command.arg("mirror-maker").arg(program).arg(&self.source_bootstrap).arg(TOPIC);
        let mut process = LoadProcess::spawn(&mut command)?;
        let (limit, pids) = (self.lab.warm_up_limit, [process.pid()]);
        round::warm_up(limit, &pids, || Ok(vec![self.by_mirror_maker(&mut process)?]))?;
        Ok(process)
    }

    fn by_mirror_maker(&mut self, mirror_maker: &mut LoadProcess) -> Result<Figures> {
        self.replace_target()?;
        self.target.create_topic(TOPIC, LAYOUT.partitions, LAYOUT.durability, &[])?;
        let mut pids = self.target.pids();
        pids.push(mirror_maker.pid());
        self.watch.write_line(&self.target.bootstrap())?;
        mirror_maker.write_line(&self.target.bootstrap())?;
        let figures = self.watch.measure(&pids)?;
        mirror_maker.write_line("stop")?;
        mirror_maker.await_result()?;
        self.verify().map(|()| figures)
    }

    /// A link always writes with `sync/sync`.
    fn by_link(&mut self) -> Result<Figures> {
        self.replace_target()?;
        let bootstrap = self.target.bootstrap();
        self.target.command(&["link", "create", "bench", "--source", &self.source_bootstrap, "-b", &bootstrap])?;
        // The watch starts only now, so that the CPU sample and the count of records begin together.
        self.watch.write_line(&bootstrap)?;
        let figures = self.watch.measure(&self.target.pids())?;
        self.verify().map(|()| figures)
    }

    fn replace_target(&self) -> Result<()> {
        self.target.start()?;
        rustix::fs::sync();
        // It covers three replicas of the compressed backlog.
        page_cache::touch_free_memory(&self.lab.dir, 2 * BACKLOG_BYTES / u64::from(self.lab.shrink))
    }

    fn verify(&mut self) -> Result<()> {
        self.watch.write_line("verify")?;
        self.watch.await_result().map(drop)
    }
}
