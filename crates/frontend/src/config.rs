//! The settings of one listener.

use std::sync::Arc;

use duolog_security::tls::Acceptor;
use duolog_types::BrokerGroupId;

/// A listener's settings. The default is a plaintext listener without authentication.
#[derive(Debug, Clone)]
pub struct ListenerConfig {
    /// Its name. Clients are given the addresses of the other nodes' listeners of this name.
    pub name: Arc<str>,
    /// Its use of TLS.
    pub tls: TlsMode,
    /// Whether clients must present the protocol's credentials: SASL, a signature or an `Authorization` header. A client
    /// with a certificate never has to. If false, a client without a certificate is anonymous.
    pub requires_credentials: bool,
    /// Whether every connection starts with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Whether RocketMQ routes repeat the address that the client used, instead of the advertised addresses.
    pub advertise_client_address: bool,
    /// The broker group that this port of a remoting listener serves. Other protocols ignore it.
    pub broker_group: BrokerGroupId,
}

/// Whether a listener uses TLS.
#[derive(Debug, Clone)]
pub enum TlsMode {
    /// Plaintext only.
    Off,
    /// The client's first byte decides.
    Optional(Acceptor),
    /// TLS only.
    Required(Acceptor),
}

impl Default for ListenerConfig {
    fn default() -> Self {
        Self {
            name: duolog_types::DEFAULT_LISTENER.into(),
            tls: TlsMode::Off,
            requires_credentials: false,
            proxy_protocol: false,
            advertise_client_address: false,
            broker_group: BrokerGroupId::SYSTEM,
        }
    }
}
