//! The Kafka addresses of a cluster, with the TLS files and the login for them.

use std::fmt;
use std::net::ToSocketAddrs;

use duolog_kafka_client::{Login, Security};
use duolog_security::tls::ClientFiles;
use rdkafka::ClientConfig;

use crate::load::Load;

/// It is displayed as its addresses. It has no `Debug`, because it holds a password.
#[derive(Clone)]
pub struct Bootstrap {
    /// `HOST:PORT`, with commas.
    pub(super) servers: String,
    pub(super) security: Security,
    pub(super) tls_files: Option<ClientFiles>,
    /// A name has addresses of both families, as `localhost` often does, and the node may listen only on IPv4.
    /// The restriction is not the default, because it fails on a machine whose only IPv4 address is 127.0.0.1.
    pub(super) prefers_ipv4: bool,
    /// The nodes may take seconds to respond. Eager clients would then keep them busy with new connections.
    pub(super) is_slow: bool,
    /// librdkafka needs a group even for a reader that never joins it.
    pub(crate) unused_group: String,
}

/// Plaintext without a login.
impl From<String> for Bootstrap {
    fn from(servers: String) -> Self {
        let unused_group = "chaos-unused".to_owned();
        Self {
            servers,
            security: Security::default(),
            tls_files: None,
            prefers_ipv4: false,
            is_slow: false,
            unused_group,
        }
    }
}

impl fmt::Display for Bootstrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.servers)
    }
}

impl Bootstrap {
    /// Plaintext without a login, for nodes that listen on IPv4 and may advertise `host`.
    pub fn local(servers: String, host: &str) -> Self {
        Self { prefers_ipv4: has_both_families((host, 0)), ..Self::from(servers) }
    }

    /// The same addresses, for clients that run this load.
    pub fn for_load(self, load: Load) -> Self {
        Self { is_slow: load == Load::Emulated, ..self }
    }

    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.servers.split(',')
    }

    pub(super) fn configure(&self, config: &mut ClientConfig) {
        if self.prefers_ipv4 {
            config.set("broker.address.family", "v4");
        }
        let protocol = match (&self.security.login, &self.tls_files) {
            (None, None) => return,
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        // The timeout includes the handshake and the login, and all clients connect at once. It equals the node's own:
        // clients that give up earlier repeat their handshakes, which keeps a busy machine overloaded.
        config.set("security.protocol", protocol).set("socket.connection.setup.timeout.ms", "10000");
        if let Some(Login::Password { user, password, mechanism }) = &self.security.login {
            config.set("sasl.mechanism", mechanism.to_string());
            config.set("sasl.username", user).set("sasl.password", password);
        }
        if let Some(ClientFiles { ca, certificate, .. }) = &self.tls_files {
            // The OpenSSL of the release archive knows only the CA directory of the build machine.
            config.set("ssl.ca.location", ca.as_ref().map_or("probe".to_owned(), |ca| ca.display().to_string()));
            if let Some(files) = certificate {
                config.set("ssl.certificate.location", files.chain.to_string_lossy());
                config.set("ssl.key.location", files.key.to_string_lossy());
            }
        }
    }
}

pub(super) fn has_both_families(server: impl ToSocketAddrs) -> bool {
    let addresses = Vec::from_iter(server.to_socket_addrs().into_iter().flatten());
    addresses.iter().any(|one| one.is_ipv4()) && addresses.iter().any(|one| one.is_ipv6())
}

#[cfg(test)]
mod tests {
    use duolog_security::sasl::Mechanism;
    use rdkafka::producer::BaseProducer;

    use super::*;

    #[test]
    fn librdkafka_has_tls_and_scram() {
        let mut bootstrap = Bootstrap::from(String::new());
        let (user, password) = ("ann".to_owned(), "secret".to_owned());
        bootstrap.security.login = Some(Login::Password { user, password, mechanism: Mechanism::ScramSha256 });
        bootstrap.tls_files = Some(ClientFiles::default());
        let config = crate::client::base(&bootstrap);
        assert_eq!(config.get("security.protocol"), Some("sasl_ssl"));
        config.create::<BaseProducer>().unwrap();
    }
}
