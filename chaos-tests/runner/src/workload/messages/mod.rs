//! The RocketMQ clients of a run, which are those of [`duolog_workloads`] on one thread, and the Kafka readers of their topics.

pub(super) mod kafka;
pub mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use duolog_admin_api::TopicDetails;
use duolog_checker::history::messages::Kind;
use duolog_workloads::{Access, MessageClients, Node, Setup};
use tokio::runtime::{Builder, Runtime};

use super::{Shared, Threads};
use crate::client::deployment::{self, Deployment};

/// A long run on few cores leaves a large backlog.
const DRAIN_LIMIT: Duration = Duration::from_secs(900);
const INVISIBLE: Duration = Duration::from_secs(5);
/// The configs of a broadcasting group.
pub const BROADCASTING_CONFIGS: [&str; 2] = ["consumption.mode=broadcasting", "consumption.start=first"];

/// The running RocketMQ clients.
pub struct Messages {
    clients: MessageClients,
    runtime: Runtime,
    /// Kafka readers of the topics with half or delayed messages.
    readers: Threads,
}

impl Messages {
    /// Starts the RocketMQ clients. Their topics must exist.
    pub fn start_on_deployment(shared: &Arc<Shared>, deployment: &Deployment) -> Result<Messages> {
        let mut remoting_groups = BTreeMap::new();
        for topic in &shared.message_topics {
            if topic.broadcast_members > 0 {
                deployment.alter_group(&topic.broadcasting_group(), &BROADCASTING_CONFIGS)?;
            }
            if topic.kind == Kind::Remoting {
                let details: TopicDetails = deployment.get(&format!("/topics/{}", topic.name), deployment::LIMIT)?;
                let groups = details
                    .partitions
                    .iter()
                    .map(|partition| partition.classic_broker.unwrap_or(partition.broker_group) as u16);
                remoting_groups.insert(topic.name.clone(), groups.collect());
            }
        }
        Messages::start(shared, deployment.rocketmq_access()?, deployment.rocketmq_nodes()?, remoting_groups)
    }

    /// Starts the clients of [`topics::all`] on the runner's own cluster.
    pub fn start_on_loopback(
        shared: &Arc<Shared>,
        grpc_ports: &[u16],
        remoting_ports: &[u16],
        remoting_groups: Vec<u16>,
    ) -> Result<Messages> {
        let address = |port: &u16| format!("127.0.0.1:{port}");
        let nodes = grpc_ports
            .iter()
            .zip(remoting_ports)
            .map(|(grpc, remoting)| Node { grpc: address(grpc), remoting: address(remoting) });
        Self::start(shared, Access::default(), nodes.collect(), [(topics::remoting().name, remoting_groups)].into())
    }

    /// [`Setup`] describes the arguments.
    pub fn start(
        shared: &Arc<Shared>,
        access: Access,
        nodes: Vec<Node>,
        remoting_groups: BTreeMap<String, Vec<u16>>,
    ) -> Result<Messages> {
        let setup = Setup {
            recorder: Arc::clone(&shared.recorder),
            access,
            prefix: shared.prefix.clone(),
            nodes,
            is_present: Box::new(|_| true),
            topics: shared.message_topics.clone(),
            remoting_groups,
            producers_divisor: shared.load.grpc_producers_divisor(),
            slowdown: shared.load.slowdown(),
            time_scale: shared.load.time_scale(),
            invisible: shared.load.timeout(INVISIBLE),
            skew: Duration::ZERO,
        };
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let clients = runtime.block_on(async { MessageClients::start(setup) });
        let mut readers = Threads::default();
        for (topic, of_topic) in (0..).zip(&shared.message_topics) {
            if matches!(of_topic.kind, Kind::Delay | Kind::Transaction) {
                let shared = Arc::clone(shared);
                let name = format!("Kafka reader of {}", of_topic.name);
                readers.spawn(name, move |stop| kafka::follow(&shared, topic, stop));
            }
        }
        Ok(Messages { clients, runtime, readers })
    }

    /// Stops the producers. Consumers acknowledge every message from now on.
    pub fn end_load(&self) {
        self.clients.end_load();
    }

    /// Waits until nothing is outstanding and stops the clients. All nodes must be up.
    pub fn drain(self) -> Result<()> {
        self.runtime.block_on(self.clients.drain(DRAIN_LIMIT))?;
        self.readers.join()
    }
}

/// Performs the final read of all topics with a Kafka client.
pub fn read_back(shared: &Shared) -> Result<()> {
    (0..shared.message_topics.len() as u16).try_for_each(|topic| kafka::read_back(shared, topic))
}
