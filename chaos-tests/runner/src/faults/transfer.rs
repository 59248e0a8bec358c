//! Moves leadership twice under load: a clean shutdown transfers it away, and Kafka's ElectLeaders moves it back. No
//! mode may lose data.

use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::Fault;
use kafka_protocol::messages::ElectLeadersRequest;

use super::{FaultContext, clean_stop};
use crate::client::Bootstrap;
use crate::client::wire::Link;

/// The node must catch up before it can become leader.
const READY_LIMIT: Duration = Duration::from_secs(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const TIMES: u32 = 3;
const PAUSE_MS: std::ops::Range<u64> = 50..400;

/// The first version that can request the preferred leaders of all partitions.
const VERSION: i16 = 1;

pub fn transfer(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    clean_stop::one(context, node)?;
    context.wait_healthy_within(READY_LIMIT, Instant::now() + READY_LIMIT)?;
    let ports: Vec<u16> = context.cluster.nodes().iter().map(|node| node.local.ports.kafka).collect();
    context.begin(node, Fault::Transfer, "ElectLeaders");
    for _ in 0..TIMES {
        // Leadership may not move: a node may be lagging, or an election may be in progress.
        let responses = ports.iter().filter_map(|port| elect_preferred(&context.shared.bootstrap, *port).ok()).count();
        if responses == 0 {
            context.wait(REQUEST_TIMEOUT)?;
        }
        context.wait_random(PAUSE_MS)?;
    }
    context.end(node);
    Ok(())
}

/// Requests a preferred leader election for all partitions. librdkafka's Rust binding has no API for this.
fn elect_preferred(bootstrap: &Bootstrap, port: u16) -> Result<()> {
    let request =
        ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(REQUEST_TIMEOUT.as_millis() as i32);
    Link::open(bootstrap, &format!("127.0.0.1:{port}"), REQUEST_TIMEOUT)?.call(VERSION, &request).map(drop)
}
