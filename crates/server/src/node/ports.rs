//! The sockets and TLS settings of the client listeners.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use duolog_frontend::config::{ListenerConfig, TlsMode};
use duolog_frontend::listener::Port;
use duolog_security::tls::{Acceptor, AcceptorOptions, TlsError};
use duolog_types::{BrokerGroupId, Protocol};
use tokio::net::TcpSocket;

use crate::config::{Authentication, Invalid, NodeConfig, ResolvedListener};

/// Listen backlog.
const BACKLOG: u32 = 1_024;

/// The sockets of one protocol. They are bound before recovery so that an unavailable address fails fast. Connections are
/// refused until [`BoundPorts::listen`], so clients try the next node instead of waiting.
pub struct BoundPorts(Vec<(TcpSocket, ListenerConfig)>);

impl BoundPorts {
    pub fn bind(config: &NodeConfig, protocol: Protocol) -> anyhow::Result<Self> {
        let listeners = config.client_listeners().into_iter().filter(|listener| listener.endpoint.protocol == protocol);
        let mut bound = Vec::new();
        for listener in listeners {
            let settings = listener_config(config, &listener).map_err(|error| Invalid(error.into()))?;
            for (broker_group, address) in config.socket_addresses(&listener) {
                bound.push((bind(&listener, address)?, ListenerConfig { broker_group, ..settings.clone() }));
            }
        }
        Ok(Self(bound))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The acceptors of the sockets that use certificate files.
    pub fn acceptors(&self) -> impl Iterator<Item = &Acceptor> {
        self.0.iter().filter_map(|(_, config)| match &config.tls {
            TlsMode::Required(acceptor) => Some(acceptor),
            TlsMode::Optional(_) | TlsMode::Off => None,
        })
    }

    /// Starts accepting connections. Needs a runtime.
    pub fn listen(self) -> anyhow::Result<Vec<Port>> {
        let listen = |(socket, config): (TcpSocket, _)| {
            let address = socket.local_addr()?;
            // Lets the next start bind while connections of this process are in TIME_WAIT.
            socket.set_reuseaddr(true)?;
            let socket = socket.listen(BACKLOG).with_context(|| format!("cannot listen on {address}"))?;
            Ok(Port { socket, config: Arc::new(config) })
        };
        self.0.into_iter().map(listen).collect()
    }
}

fn bind(ResolvedListener { key, endpoint, .. }: &ResolvedListener, address: SocketAddr) -> anyhow::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address).with_context(|| {
        let note = if endpoint.protocol == Protocol::Remoting { ", with three ports per broker group" } else { "" };
        format!("cannot listen on {address} ({key} in node.toml{note}): check that the port is free and the address is local")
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
    let options = AcceptorOptions {
        http2: is_rocketmq,
        user_certificates: listener.authentication == Authentication::Certificate,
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
