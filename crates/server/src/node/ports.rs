//! The sockets and TLS settings of the client listeners.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use duolog_frontend::config::{ListenerConfig, TlsMode};
use duolog_frontend::listener::Port;
use duolog_net::ServerSocket;
use duolog_security::tls::{Acceptor, AcceptorOptions, TlsError};
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, BrokerPorts, Protocol};
use tokio::net::TcpSocket;
use tokio::sync::{mpsc, watch};

use crate::config::{Authentication, Invalid, NodeConfig, ResolvedListener};

/// Listen backlog.
const BACKLOG: u32 = 1_024;
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The sockets of one protocol. They are bound before recovery so that an unavailable address fails fast. Connections are
/// refused until [`BoundPorts::listen`], so clients try the next node instead of waiting.
pub struct BoundPorts {
    sockets: Vec<(TcpSocket, ListenerConfig)>,
    listeners: Vec<(ResolvedListener, ListenerConfig)>,
}

impl BoundPorts {
    pub fn bind(config: &NodeConfig, protocol: Protocol) -> anyhow::Result<Self> {
        let listeners = config.client_listeners().into_iter().filter(|listener| listener.endpoint.protocol == protocol);
        let mut bound = Self { sockets: Vec::new(), listeners: Vec::new() };
        for listener in listeners {
            let settings = listener_config(config, &listener).map_err(|error| Invalid(error.into()))?;
            for (broker_group, address) in config.socket_addresses(&listener) {
                bound.sockets.push((bind(&listener, address)?, ListenerConfig { broker_group, ..settings.clone() }));
            }
            bound.listeners.push((listener, settings));
        }
        Ok(bound)
    }

    pub fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    /// The acceptors of the listeners that use certificate files.
    pub fn acceptors(&self) -> impl Iterator<Item = &Acceptor> {
        self.listeners.iter().filter_map(|(_, config)| match &config.tls {
            TlsMode::Required(acceptor) => Some(acceptor),
            TlsMode::Optional(_) | TlsMode::Off => None,
        })
    }

    /// Starts accepting connections. Needs a runtime.
    pub fn listen(self) -> anyhow::Result<Vec<Port>> {
        self.sockets.into_iter().map(|(socket, config)| listen(socket, config)).collect()
    }

    /// For remoting listeners: a task that opens the ports of the broker groups that node.toml does not count.
    pub fn follow_topology(
        &mut self,
        topology: watch::Receiver<Arc<Topology>>,
    ) -> (impl Future<Output = ()> + use<>, mpsc::Receiver<Port>) {
        let last_bound = self.sockets.iter().map(|(_, config)| config.broker_group).max();
        let (opened, ports) = mpsc::channel(1);
        (open_added_groups(std::mem::take(&mut self.listeners), last_bound, topology, opened), ports)
    }
}

/// Runs until the receiver of the ports is dropped. A taken port is retried, and the node goes on serving its other ports.
async fn open_added_groups(
    listeners: Vec<(ResolvedListener, ListenerConfig)>,
    mut last: Option<BrokerGroupId>,
    mut topology: watch::Receiver<Arc<Topology>>,
    opened: mpsc::Sender<Port>,
) {
    let mut unopened = Vec::new();
    loop {
        let current = topology.borrow_and_update().clone();
        // Clients reach the child of a split at the ports of its broker.
        let brokers = current.data_groups().filter(|group| !current.splits.children.contains_key(group));
        let added: Vec<_> = brokers.filter(|group| Some(*group) > last).collect();
        for &group in &added {
            last = Some(group);
            unopened.extend((0..listeners.len()).map(|listener| (group, listener)));
        }
        for (group, at) in std::mem::take(&mut unopened) {
            let (listener, settings) = &listeners[at];
            match open_group(listener, settings, group) {
                Ok(ports) => {
                    tracing::info!(broker_group = %group, key = listener.key, "opened the remoting ports of a broker group");
                    for port in ports {
                        // It fails only during a shutdown.
                        let _ = opened.send(port).await;
                    }
                }
                Err(error) => {
                    if added.contains(&group) {
                        tracing::error!(broker_group = %group, "classic clients cannot reach a broker group at this node; will retry: {error:#}");
                    }
                    unopened.push((group, at));
                }
            }
        }
        tokio::select! {
            () = opened.closed() => return,
            Ok(()) = topology.changed() => {}
            () = tokio::time::sleep(BIND_RETRY_INTERVAL), if !unopened.is_empty() => {}
        }
    }
}

fn open_group(
    listener: &ResolvedListener,
    settings: &ListenerConfig,
    group: BrokerGroupId,
) -> anyhow::Result<[Port; 2]> {
    let key = &listener.key;
    let first = listener.address.port().max(listener.endpoint.port);
    let last = u32::from(first) + BrokerPorts::STRIDE * (group.0 + 1) - 1;
    anyhow::ensure!(u16::try_from(last).is_ok(), "it needs port {last}: choose a lower port for {key}");
    let BrokerPorts { vip, main } = BrokerPorts::of(listener.address.port(), group);
    let bind_port = |port| {
        let mut address = listener.address;
        address.set_port(port);
        bind(listener, address)
    };
    let vip = bind_port(vip)?;
    let main = bind_port(main)?;
    let config = ListenerConfig { broker_group: group, ..settings.clone() };
    Ok([listen(vip, config.clone())?, listen(main, config)?])
}

fn listen(socket: TcpSocket, config: ListenerConfig) -> anyhow::Result<Port> {
    let address = socket.local_addr()?;
    // Lets the next start bind while connections of this process are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    let socket = socket.listen(BACKLOG).with_context(|| format!("cannot listen on {address}"))?;
    Ok(Port { socket: ServerSocket::Tcp(socket), config: Arc::new(config) })
}

fn bind(ResolvedListener { key, endpoint, .. }: &ResolvedListener, address: SocketAddr) -> anyhow::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address).with_context(|| {
        let note = if endpoint.protocol == Protocol::Remoting { ", with three ports per broker group" } else { "" };
        format!(
            "cannot listen on {address} (config key {key}{note}): check that the port is free and the address is local"
        )
    })?;
    // Otherwise another process could bind the address before `listen`.
    socket.set_reuseaddr(false)?;
    Ok(socket)
}

/// Loads a listener's TLS files.
pub fn listener_config(config: &NodeConfig, listener: &ResolvedListener) -> Result<ListenerConfig, TlsError> {
    let is_rocketmq = listener.endpoint.protocol == Protocol::Rocketmq;
    let is_remoting = listener.endpoint.protocol == Protocol::Remoting;
    // An operator's node certificate works on the HTTP port when the users cannot be loaded.
    let is_http = listener.endpoint.protocol == Protocol::Http;
    let rules = listener.principal_mapping_rules.as_deref().map(str::parse).transpose().map_err(TlsError::Setup)?;
    let options = AcceptorOptions {
        http2: is_rocketmq,
        user_certificates: listener.authentication == Authentication::Certificate,
        principal_rules: rules.map(Arc::new),
        nodes: is_http && listener.is_default(),
        optional_node_certificate: is_http,
        certificate: listener.certificate.clone(),
    };
    let tls = match config.tls.files().filter(|_| listener.tls) {
        Some(files) => TlsMode::Required(Acceptor::new(&files, options)?),
        // RocketMQ's Java and Go clients use TLS by default, and do not verify the certificate. Its classic clients
        // expect a broker to accept both TLS and plaintext.
        None if is_rocketmq || is_remoting => {
            TlsMode::Optional(Acceptor::self_signed(&listener.endpoint.host, is_rocketmq)?)
        }
        None => TlsMode::Off,
    };
    Ok(ListenerConfig {
        name: listener.endpoint.listener.as_str().into(),
        tls,
        requires_credentials: listener.authentication != Authentication::None,
        proxy_protocol: listener.proxy_protocol,
        advertise_client_address: listener.advertise_client_address,
        broker_group: BrokerGroupId::SYSTEM,
    })
}
