//! The monitor of any broker with Kafka's protocol. Metadata omits a node once the cluster has noticed its failure.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::metadata::{Metadata, MetadataPartition};

use super::{Monitor, Node, QUERY_LIMIT, Survey};
use crate::client::{self, Bootstrap};
use crate::load::Load;

/// A partition keeps two in-sync replicas without one of these.
const REPLICAS_MIN: usize = 3;

pub struct KafkaMetadata {
    consumer: BaseConsumer,
    /// Includes the setup of a connection.
    query_limit: Duration,
}

impl KafkaMetadata {
    pub fn connect(bootstrap: &Bootstrap, load: Load) -> Result<Self> {
        Ok(Self { consumer: client::reader(bootstrap).create()?, query_limit: QUERY_LIMIT * load.time_scale() })
    }

    pub fn cluster_id(&self) -> Result<String> {
        // Only this call says why the cluster is unreachable.
        self.fetch()?;
        let id = self.consumer.client().fetch_cluster_id(self.query_limit);
        id.filter(|id| !id.is_empty()).context("the cluster reports no id")
    }

    /// The nodes, by id.
    pub fn nodes(&self) -> Result<Vec<Node>> {
        let mut nodes = Vec::new();
        for broker in self.fetch()?.brokers() {
            let (id, host) = (broker.id().try_into()?, broker.host().to_owned());
            // Commands pass it to other programs, and ssh to another shell.
            let is_plain = host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._:".contains(letter));
            ensure!(is_plain && !host.starts_with('-'), "node {id} advertises {host:?}, which is not a host name");
            nodes.push(Node { id, host, port: broker.port().try_into()? });
        }
        nodes.sort_by_key(|node| node.id);
        Ok(nodes)
    }

    fn fetch(&self) -> Result<Metadata> {
        self.consumer.fetch_metadata(None, self.query_limit).context("cannot fetch the cluster's metadata")
    }
}

impl Monitor for KafkaMetadata {
    fn survey(&self) -> Result<Survey> {
        let metadata = self.fetch()?;
        let running = metadata.brokers().iter().map(|broker| (broker.id() as u32, None)).collect();
        let is_degraded = |partition: &MetadataPartition| {
            partition.leader() < 0 || partition.isr().len() < partition.replicas().len()
        };
        Ok(Survey { running, problems: topics_with(&metadata, is_degraded, "a replica is not in sync") })
    }

    fn obstacles(&self, node: u32) -> Result<Vec<String>> {
        let needs_node = |partition: &MetadataPartition| {
            partition.replicas().contains(&(node as i32)) && partition.isr().len() < REPLICAS_MIN
        };
        Ok(topics_with(&self.fetch()?, needs_node, "a partition has fewer than three in-sync replicas"))
    }

    fn risks(&self, _: &[Node]) -> Result<Vec<String>> {
        Ok(topics_with(&self.fetch()?, |_| true, "records that are sent without acks=all may be lost"))
    }
}

/// `text` for each topic with a partition that `matches`.
fn topics_with(metadata: &Metadata, matches: impl Fn(&MetadataPartition) -> bool, text: &str) -> Vec<String> {
    let topics = metadata.topics().iter().filter(|topic| topic.partitions().iter().any(&matches));
    topics.map(|topic| format!("{}: {text}", topic.name())).collect()
}
