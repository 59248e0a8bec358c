//! A common interface to the two brokers that are compared.

use anyhow::{Context, Result};

use super::super::duolog::{Duolog, Durability};
use super::tools::Tools;
use crate::process;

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

pub enum Side {
    Duolog { name: &'static str, cluster: Duolog, tools: Tools },
    Kafka { tools: Tools, nodes: u16 },
}

impl Side {
    pub fn name(&self) -> &'static str {
        match self {
            Side::Duolog { name, .. } => name,
            Side::Kafka { .. } => "kafka",
        }
    }

    /// Starts an empty cluster.
    pub fn start(&self) -> Result<()> {
        match self {
            Side::Kafka { tools, nodes } => tools.script().call_unread(&["start", &nodes.to_string()]),
            Side::Duolog { cluster, .. } => cluster.start(),
        }
    }

    pub fn stop(&self) -> Result<()> {
        match self {
            Side::Kafka { tools, .. } => tools.script().call(&["stop"]).map(drop),
            Side::Duolog { cluster, .. } => cluster.stop(),
        }
    }

    pub fn bootstrap(&self) -> Result<String> {
        match self {
            Side::Kafka { tools, .. } => Ok(tools.script().call(&["bootstrap"])?.trim().to_string()),
            Side::Duolog { cluster, .. } => Ok(cluster.bootstrap()),
        }
    }

    pub fn create_topic(&self, name: &str, topic: &Topic) -> Result<()> {
        match self {
            Side::Kafka { tools, nodes } => {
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
            Side::Duolog { cluster, .. } => cluster.create_topic(name, topic.partitions, topic.durability, &[]),
        }
    }

    pub fn delete_topic(&self, name: &str) -> Result<()> {
        let (Side::Kafka { tools, .. } | Side::Duolog { tools, .. }) = self;
        tools.topics(&self.bootstrap()?, &["--delete", "--topic", name]).map(drop)
    }

    pub fn pids(&self) -> Result<Vec<u32>> {
        match self {
            Side::Kafka { tools, .. } => Ok(tools.script().pids()?.into_iter().map(|(_, pid)| pid).collect()),
            Side::Duolog { cluster, .. } => Ok(cluster.pids()),
        }
    }

    pub fn kill(&self, node: u32) -> Result<()> {
        let pid = match self {
            Side::Kafka { tools, .. } => {
                let found = tools.script().pids()?.into_iter().find(|(name, _)| *name == format!("node-{node}"));
                found.with_context(|| format!("node {node} is not running"))?.1
            }
            Side::Duolog { cluster, .. } => cluster.pid(node)?,
        };
        process::signal(pid, rustix::process::Signal::KILL)
    }

    pub fn restart(&self, node: u32) -> Result<()> {
        match self {
            Side::Kafka { tools, .. } => tools.script().call_unread(&["start-node", &node.to_string()]),
            Side::Duolog { cluster, .. } => cluster.restart(node),
        }
    }
}
