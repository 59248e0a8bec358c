//! Moves leadership twice under load: a clean shutdown transfers it away, and Kafka's ElectLeaders moves it back. No
//! mode may lose data.

use std::io::{Read, Result as IoResult, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use duolog_checker::history::Fault;

use super::{FaultContext, clean_stop};

/// The node must catch up before it can become leader.
const READY_LIMIT: Duration = Duration::from_secs(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const TIMES: u32 = 3;
const PAUSE_MS: std::ops::Range<u64> = 50..400;

const ELECT_LEADERS: i16 = 43;
/// The first version that can request the preferred leaders of all partitions.
const VERSION: i16 = 1;
const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub fn transfer(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    clean_stop::one(context, node)?;
    context.wait_healthy_within(READY_LIMIT, Instant::now() + READY_LIMIT)?;
    let ports: Vec<u16> = context.cluster.nodes().iter().map(|node| node.local.ports.kafka).collect();
    context.begin(node, Fault::Transfer, "ElectLeaders");
    for _ in 0..TIMES {
        // Leadership may not move: a node may be lagging, or an election may be in progress.
        let responses = ports.iter().filter_map(|port| elect_preferred(*port).ok()).count();
        if responses == 0 {
            context.wait(REQUEST_TIMEOUT)?;
        }
        context.wait_random(PAUSE_MS)?;
    }
    context.end(node);
    Ok(())
}

/// Requests a preferred leader election for all partitions. librdkafka's Rust binding has no API for this.
fn elect_preferred(port: u16) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    send_request(&mut stream).with_context(|| format!("ElectLeaders at port {port}"))
}

/// ```text
/// request:  length i32 │ api key i16 │ version i16 │ correlation i32 │ client id "chaos" │ election type i8 = 0, preferred
///           │ topics i32 = −1, all │ time-out in ms i32                                          (all big-endian)
/// ```
fn send_request(stream: &mut (impl Read + Write)) -> IoResult<()> {
    let mut body = Vec::new();
    body.extend(ELECT_LEADERS.to_be_bytes());
    body.extend(VERSION.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(5_i16.to_be_bytes());
    body.extend(b"chaos");
    body.push(0);
    body.extend((-1_i32).to_be_bytes());
    body.extend((REQUEST_TIMEOUT.as_millis() as i32).to_be_bytes());
    stream.write_all(&(body.len() as i32).to_be_bytes())?;
    stream.write_all(&body)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(0).min(RESPONSE_BYTES_MAX);
    std::io::copy(&mut stream.take(length as u64), &mut std::io::sink())?;
    Ok(())
}
