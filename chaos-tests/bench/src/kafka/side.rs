//! What the Kafka cases do on either side.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::process::Signal;

use super::tools::Tools;
use crate::duolog::Durability;
use crate::side::{Side, send_signal};

/// When Kafka flushes; acks=all and `min.insync.replicas=2` (with three nodes) in both cases.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KafkaFlush {
    /// The operating system decides. This is Kafka's default.
    Os,
    /// Before each batch is acknowledged: `flush.messages=1`.
    EveryMessage,
}

/// The settings of a topic on both sides.
#[derive(Clone, Copy)]
pub struct Topic {
    pub partitions: u32,
    pub durability: Durability,
    pub kafka_flush: KafkaFlush,
}

impl Side {
    pub fn bootstrap(&self) -> Result<String> {
        match self {
            Side::Peer { script, .. } => Ok(script.call(&["bootstrap"])?.trim().to_string()),
            Side::Duolog(cluster) => Ok(cluster.bootstrap()),
        }
    }

    /// The directory with the certificates and the password, if clients need TLS and SCRAM.
    pub fn security_dir(&self) -> Option<&Path> {
        match self {
            Side::Peer { script, .. } => script.variable("KAFKA_SECURITY").map(Path::new),
            Side::Duolog(cluster) => cluster.setup().secure.as_ref().map(|files| files.dir.as_path()),
        }
    }

    pub fn create_topic(&self, tools: &Tools, name: &str, topic: &Topic) -> Result<()> {
        match self {
            Side::Peer { nodes, .. } => {
                let (partitions, replicas) = (topic.partitions.to_string(), nodes.to_string());
                let fixed = ["--create", "--topic", name, "--partitions", &partitions];
                let flush: &[&str] = match topic.kafka_flush {
                    KafkaFlush::Os => &[],
                    KafkaFlush::EveryMessage => &["--config", "flush.messages=1"],
                };
                tools
                    .topics(&self.bootstrap()?, &[&fixed[..], &["--replication-factor", &replicas], flush].concat())
                    .map(drop)
            }
            Side::Duolog(cluster) => cluster.create_topic(name, topic.partitions, topic.durability, &[]),
        }
    }

    /// The directory with the files of all nodes.
    pub fn data_dir(&self) -> Result<PathBuf> {
        match self {
            Side::Peer { script, .. } => Ok(script.call(&["directory"])?.trim().into()),
            Side::Duolog(cluster) => Ok(cluster.dir().to_owned()),
        }
    }

    pub fn kill(&self, node: u32) -> Result<()> {
        self.signal(node, Signal::KILL)
    }

    pub fn signal(&self, node: u32, signal: Signal) -> Result<()> {
        let pid = match self {
            Side::Peer { script, .. } => {
                let found = script.pids()?.into_iter().find(|(name, _)| *name == format!("node-{node}"));
                found.with_context(|| format!("node {node} is not running"))?.1
            }
            Side::Duolog(cluster) => cluster.pid(node)?,
        };
        send_signal(pid, signal)
    }

    /// Starts a node that has exited, and does not wait until it serves.
    pub fn launch(&self, node: u32) -> Result<()> {
        match self {
            Side::Peer { script, .. } => script.call_unread(&["launch-node", &node.to_string()]),
            Side::Duolog(cluster) => cluster.launch(node),
        }
    }

    pub fn restart(&self, node: u32) -> Result<()> {
        match self {
            Side::Peer { script, .. } => script.call_unread(&["start-node", &node.to_string()]),
            Side::Duolog(cluster) => cluster.restart(node),
        }
    }
}
