//! What the RocketMQ cases do on either side.

use std::io::Write;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use crate::duolog::Durability;
use crate::script::Script;
use crate::side::Side;

/// RocketMQ's proxy accepts plaintext and TLS on this port.
pub const PROXY_PORT: u16 = 28_081;
const NAME_SERVER_PORT: u16 = PROXY_PORT + 1;

/// The Java client that puts the load on a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Grpc,
    /// The client of the remoting protocol.
    Classic,
}

/// When a RocketMQ broker flushes: its `flushDiskType`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// After the acknowledgement: RocketMQ's default.
    Async,
    /// Before the acknowledgement.
    Sync,
}

/// The message type of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MessageType {
    Normal,
    Fifo,
    Delay,
    Transaction,
    Lite,
}

impl MessageType {
    pub fn name(self) -> &'static str {
        match self {
            MessageType::Normal => "normal",
            MessageType::Fifo => "fifo",
            MessageType::Delay => "delay",
            MessageType::Transaction => "transaction",
            MessageType::Lite => "lite",
        }
    }

    /// The value of `message.type`, the same on both sides.
    fn config(self) -> String {
        self.name().to_uppercase()
    }
}

/// The settings of a topic on both sides. Its consumer group has the same name.
#[derive(Clone, Copy)]
pub struct Topic {
    pub message_type: MessageType,
    pub partitions: u32,
    /// Applies to Duolog only: RocketMQ sets it per broker.
    pub durability: Durability,
}

impl Topic {
    /// What its consumer group needs, on both sides.
    fn group_config(&self, name: &str) -> Option<String> {
        (self.message_type == MessageType::Lite).then(|| format!("lite.bind.topic={name}"))
    }
}

impl Flush {
    pub fn config(self) -> &'static str {
        match self {
            Flush::Async => "ASYNC_FLUSH",
            Flush::Sync => "SYNC_FLUSH",
        }
    }
}

impl Side {
    pub fn endpoints(&self, client: Client) -> String {
        match (self, client) {
            (Side::Peer { .. }, Client::Grpc) => format!("127.0.0.1:{PROXY_PORT}"),
            (Side::Peer { .. }, Client::Classic) => format!("127.0.0.1:{NAME_SERVER_PORT}"),
            (Side::Duolog(cluster), Client::Grpc) => cluster.endpoints(),
            (Side::Duolog(cluster), Client::Classic) => cluster.name_servers(),
        }
    }

    pub fn create_topics(&self, topics: &[(String, Topic)]) -> Result<()> {
        match self {
            Side::Peer { script, .. } => create_at_rocketmq(script, topics),
            // Duolog creates groups on first use.
            Side::Duolog(cluster) => topics.iter().try_for_each(|(name, topic)| {
                let config = format!("message.type={}", topic.message_type.config());
                cluster.create_topic(name, topic.partitions, topic.durability, &[&config])?;
                topic.group_config(name).map_or(Ok(()), |config| cluster.configure_group(name, &config))
            }),
        }
    }

    /// The process id of the leader of the topic's first partition. RocketMQ's master leads all partitions.
    pub fn leader_pid(&self, topic: &str) -> Result<u32> {
        match self {
            Side::Peer { script, .. } => {
                let pid = script.call(&["master"])?;
                pid.trim().parse().with_context(|| format!("not a process id: {pid}"))
            }
            Side::Duolog(cluster) => cluster.pid(cluster.leader(topic)?),
        }
    }
}

/// Creates all topics in one call, because each call of RocketMQ's admin tool starts a JVM.
fn create_at_rocketmq(script: &Script, topics: &[(String, Topic)]) -> Result<()> {
    let mut child = script
        .command()
        .arg("setup")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run rocketmq.sh")?;
    let mut input = child.stdin.take().context("the input is piped")?;
    for (name, topic) in topics {
        let (partitions, attribute) = (topic.partitions, topic.group_config(name).unwrap_or_default());
        writeln!(input, "topic {name} {} {partitions}\ngroup {name} {attribute}", topic.message_type.config())?;
    }
    drop(input);
    let output = child.wait_with_output()?;
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "rocketmq.sh setup failed ({}): {text}{errors}", output.status);
    Ok(())
}
