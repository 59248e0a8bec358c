//! The real front ends of a simulated node, on the ports that it advertises.

use std::sync::Arc;

use duolog_broker::Broker;
use duolog_frontend::config::ListenerConfig;
use duolog_frontend::listener::Port;
use duolog_kafka::{KafkaConfig, KafkaServer};
use duolog_net::Network;
use duolog_rocketmq::{FrontEnds, Ports, RemotingConfig, RocketmqConfig};
use duolog_types::{BrokerGroupId, BrokerPorts, Endpoint, Protocol};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub const KAFKA_PORT: u16 = 9_092;
pub const ROCKETMQ_PORT: u16 = 8_081;
/// The first port of remoting, which is also the name server.
pub const REMOTING_PORT: u16 = 9_876;

pub fn endpoints(host: &str) -> Vec<Endpoint> {
    let ports =
        [(Protocol::Kafka, KAFKA_PORT), (Protocol::Rocketmq, ROCKETMQ_PORT), (Protocol::Remoting, REMOTING_PORT)];
    ports.map(|(protocol, port)| Endpoint::of_default(protocol, host, port)).into()
}

/// The front ends of a running node.
#[derive(Clone)]
pub struct Running {
    rocketmq: Arc<FrontEnds>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Running {
    pub fn forwarded_bytes(&self) -> usize {
        self.rocketmq.forwarded_bytes()
    }

    /// Closes the ports, and waits until the requests in flight have their responses.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Starts the front ends on the current runtime. Their ports open when the metadata is loaded.
pub fn start(broker: &Broker, host: &str, network: Network) -> Running {
    let kafka = KafkaServer::new(broker.clone(), KafkaConfig::default());
    let (own_address, cluster_name) = (format!("{host}:{ROCKETMQ_PORT}"), "sim".to_owned());
    let rocketmq = Arc::new(FrontEnds::new(
        broker.clone(),
        Some(RocketmqConfig { own_address, ..RocketmqConfig::default() }),
        Some(RemotingConfig { cluster_name, ..RemotingConfig::default() }),
    ));
    let running = Running { rocketmq: rocketmq.clone(), stop: CancellationToken::new(), tasks: TaskTracker::new() };
    let (broker, stop) = (broker.clone(), running.stop.clone());
    running.tasks.spawn(async move {
        stop.run_until_cancelled(broker.wait_until_loaded(Broker::METADATA_LOAD_TIMEOUT)).await;
        let open = |port| listen(&network, port, BrokerGroupId::SYSTEM);
        let (opened, added_remoting) = mpsc::channel(1);
        let ports =
            Ports { grpc: vec![open(ROCKETMQ_PORT).await], remoting: vec![open(REMOTING_PORT).await], added_remoting };
        tokio::join!(
            kafka.serve(vec![open(KAFKA_PORT).await], Box::pin(stop.clone().cancelled_owned())),
            rocketmq.serve(ports, stop.clone()),
            stop.run_until_cancelled(open_group_ports(&broker, &network, opened)),
        );
    });
    running
}

/// Opens the remoting ports of each broker group, as the topology gains them. The child of a split has none.
async fn open_group_ports(broker: &Broker, network: &Network, opened: mpsc::Sender<Port>) {
    let mut topology = broker.replication().watch_topology();
    for group in (0..).map(BrokerGroupId) {
        if topology.wait_for(|topology| topology.groups.contains_key(&group)).await.is_err() {
            return;
        }
        if topology.borrow().splits.children.contains_key(&group) {
            continue;
        }
        let BrokerPorts { main, vip } = BrokerPorts::of(REMOTING_PORT, group);
        for port in [main, vip].into_iter().filter(|port| *port != REMOTING_PORT) {
            // The receiver is gone if the node stops.
            let _ = opened.send(listen(network, port, group).await).await;
        }
    }
}

async fn listen(network: &Network, port: u16, broker_group: BrokerGroupId) -> Port {
    let socket = network.listen(([0, 0, 0, 0], port).into()).await.expect("the port is free");
    Port { socket, config: Arc::new(ListenerConfig { broker_group, ..ListenerConfig::default() }) }
}
