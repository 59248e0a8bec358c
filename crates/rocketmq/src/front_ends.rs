//! Both RocketMQ front ends of a node, with the calls and the transaction checks that they share.

use duolog_broker::{Broker, clients};
use duolog_frontend::listener::Port;
use futures_util::future::{BoxFuture, OptionFuture};
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::common::transaction_checks::check_transactions;
use crate::config::{RemotingConfig, RocketmqConfig};
use crate::grpc::server::RocketmqServer;
use crate::remoting::server::RemotingServer;

/// The gRPC and the remoting front end. The server and the simulation start them in the same way.
pub struct FrontEnds {
    broker: Broker,
    grpc: Option<RocketmqServer>,
    remoting: Option<RemotingServer>,
}

/// The ports of [`FrontEnds`]. An enabled front end needs at least one.
pub struct Ports {
    /// Those of gRPC.
    pub grpc: Vec<Port>,
    /// Those of remoting that are open now.
    pub remoting: Vec<Port>,
    /// The remoting ports of broker groups that are added later.
    pub added_remoting: mpsc::Receiver<Port>,
}

impl FrontEnds {
    /// Creates the front ends that have a config, and registers their calls between nodes.
    #[must_use]
    pub fn new(broker: Broker, grpc: Option<RocketmqConfig>, remoting: Option<RemotingConfig>) -> Self {
        let grpc = grpc.map(|config| RocketmqServer::new(broker.clone(), config));
        let remoting = remoting.map(|config| RemotingServer::new(broker.clone(), config));
        let registries = grpc.iter().map(RocketmqServer::clients).chain(remoting.iter().map(RemotingServer::clients));
        clients::register_calls(broker.operations(), registries.collect());
        Self { broker, grpc, remoting }
    }

    /// Adds the metrics of the enabled front ends.
    pub fn register_metrics(&self, registry: &mut Registry) {
        if let Some(grpc) = &self.grpc {
            grpc.metrics().register(registry);
        }
        if let Some(remoting) = &self.remoting {
            remoting.metrics().register(registry);
        }
    }

    /// The memory that this node holds at others for its forwarded requests. It is 0 without clients.
    #[must_use]
    pub fn forwarded_bytes(&self) -> usize {
        self.grpc.as_ref().map_or(0, RocketmqServer::forwarded_bytes)
    }

    /// Serves clients until `stop` is cancelled, and then closes their connections.
    pub fn serve(&self, ports: Ports, stop: CancellationToken) -> BoxFuture<'_, ()> {
        let Self { broker, grpc, remoting } = self;
        let grpc = grpc.as_ref();
        let remoting = remoting.as_ref();
        let shutdown = || Box::pin(stop.clone().cancelled_owned());
        let serve_grpc = grpc.map(|server| server.serve(ports.grpc, shutdown()));
        let serve_remoting = remoting.map(|server| server.serve(ports.remoting, ports.added_remoting, shutdown()));
        let checks = (grpc.is_some() || remoting.is_some()).then(|| {
            let grpc = grpc.map(RocketmqServer::producers);
            let remoting = remoting.map(RemotingServer::producers);
            stop.run_until_cancelled_owned(check_transactions(broker.clone(), grpc, remoting))
        });
        Box::pin(async move {
            tokio::join!(
                OptionFuture::from(serve_grpc),
                OptionFuture::from(serve_remoting),
                OptionFuture::from(checks)
            );
        })
    }
}
