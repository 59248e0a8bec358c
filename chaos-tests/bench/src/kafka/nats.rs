//! Single sends beside NATS JetStream, which flushes its writes as Duolog does. Each side has its own Go client.

use anyhow::Result;

use super::go;
use super::hot_path::{CALLS_1, CALLS_64, Case, HotPath};
use crate::Lab;
use crate::report::Report;
use crate::round::{self, Against};
use crate::script::Script;
use crate::side::Side;

fn cases() -> Vec<(String, Case)> {
    vec![("nats-calls-1".to_owned(), Case::Load(CALLS_1)), ("nats-calls-64".to_owned(), Case::Load(CALLS_64))]
}

pub fn case_names() -> Vec<String> {
    cases().into_iter().map(|(name, _)| name).collect()
}

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    let (ours, theirs) = (go::build("kafka", "load", &lab.dir)?, go::build("nats", "nats_load", &lab.dir)?);
    let sides = round::sides(lab, Against::FreshPeer, script, 3, Default::default());
    round::compare(lab, Against::FreshPeer, &sides, &lab.selected(cases()), report, |side| {
        let program = if matches!(side, Side::Peer { .. }) { theirs.as_path() } else { ours.as_path() };
        Ok(HotPath { side, lab, program })
    })
}
