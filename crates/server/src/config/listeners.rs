//! The node's ports: `[listen]` has one per protocol, and `[[listeners]]` adds named ones.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use duolog_security::tls::CertificateFiles;
use duolog_types::{DEFAULT_LISTENER, Endpoint, Protocol};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use super::security::check_rules;
use super::{Node, NodeConfig};

const NAME_BYTES_MAX: usize = 32;

/// Addresses that the node listens on. `[tls]` and `[auth]` secure them, and `[[nodes]]` advertises them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// IP address and port for Kafka clients, such as `0.0.0.0:9092`.
    #[serde(deserialize_with = "address")]
    pub kafka: SocketAddr,
    /// IP address and port for RocketMQ 5 clients (gRPC). Without
    /// `[tls]`, it accepts plaintext, and TLS with a self-signed certificate. If unset, RocketMQ 5 clients cannot connect.
    #[serde(default, deserialize_with = "some_address")]
    pub rocketmq: Option<SocketAddr>,
    /// IP address and first port for RocketMQ's classic clients (the remoting protocol), such as `0.0.0.0:9876`. Clients use
    /// it as `namesrvAddr`. The listener occupies three consecutive ports per broker group: 9876 to 9887 with four. Without
    /// `[tls]`, it accepts plaintext, and TLS with a self-signed certificate. Set it on all nodes or on none.
    #[serde(default, deserialize_with = "some_address")]
    pub remoting: Option<SocketAddr>,
    /// IP address and port for health checks, metrics and the HTTP API.
    #[serde(deserialize_with = "address")]
    pub http: SocketAddr,
    /// IP address and port for inter-node RPCs.
    #[serde(deserialize_with = "address")]
    pub grpc: SocketAddr,
    /// Whether the addresses in `[listen]` may reach beyond loopback without `[tls]` and `auth.authentication_enabled`.
    /// Whoever reaches them can then read and change everything.
    #[serde(default)]
    pub allow_insecure: bool,
}

/// A further listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// In each `[[listeners]]`: its name, such as `external`. Its clients are given the addresses of the other nodes'
    /// listeners with the same name and protocol, so every node needs one.
    pub name: String,
    /// In each `[[listeners]]`: `kafka`, `rocketmq`, `remoting` or `http`.
    #[schemars(with = "String")]
    pub protocol: Protocol,
    /// In each `[[listeners]]`: the IP address and port to listen on. A `remoting` listener occupies three consecutive ports
    /// per broker group, here and at `listeners.advertised`.
    #[serde(deserialize_with = "address")]
    pub address: SocketAddr,
    /// In each `[[listeners]]`: the `HOST:PORT` at which its clients reach this node. If unset, `nodes.host` and the port
    /// of `listeners.address`. A change takes effect when the node restarts.
    #[serde(default)]
    pub advertised: Option<String>,
    /// In each `[[listeners]]`, for `rocketmq` only: whether routes repeat the address that the client connected to. One
    /// load balancer address then serves all nodes.
    #[serde(default)]
    pub advertise_client_address: bool,
    /// In each `[[listeners]]`: whether it requires TLS. If unset, it does when `[tls]` is set.
    #[serde(default)]
    #[schemars(with = "bool")]
    pub tls: Option<bool>,
    /// In each `[[listeners]]`: a PEM file with the certificate that it presents instead of the node certificate.
    #[serde(default)]
    pub certificate_path: Option<PathBuf>,
    /// In each `[[listeners]]`: a PEM file with the private key for `listeners.certificate_path`.
    #[serde(default)]
    pub key_path: Option<PathBuf>,
    /// In each `[[listeners]]`: `credentials` (SASL, a signature or an `Authorization` header), `certificate` (mutual TLS;
    /// the subject names the user) or `none` (the user is `ANONYMOUS`). If unset, `auth.authentication_enabled` chooses
    /// between the first and the last.
    #[serde(default)]
    pub authentication: Option<Authentication>,
    /// In each `[[listeners]]`: rules that it uses instead of `tls.principal_mapping_rules`.
    #[serde(default)]
    pub principal_mapping_rules: Option<String>,
    /// In each `[[listeners]]`: whether every connection starts with a PROXY protocol header, version 1 or 2. The stated
    /// client address is trusted, so only the load balancer must reach the port.
    #[serde(default)]
    pub proxy_protocol: bool,
    /// In each `[[listeners]]`: whether its address may reach beyond loopback without TLS or without authentication.
    #[serde(default)]
    pub allow_insecure: bool,
}

/// How a listener identifies its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Authentication {
    None,
    Credentials,
    Certificate,
}

/// A client listener of `[listen]` or `[[listeners]]`, with all defaults applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedListener {
    /// The config key of its address, for messages.
    pub key: String,
    pub address: SocketAddr,
    pub endpoint: Endpoint,
    pub tls: bool,
    pub certificate: Option<CertificateFiles>,
    pub authentication: Authentication,
    pub principal_mapping_rules: Option<String>,
    pub proxy_protocol: bool,
    pub advertise_client_address: bool,
}

impl ResolvedListener {
    /// Whether it is in `[listen]`.
    pub fn is_default(&self) -> bool {
        self.endpoint.listener == DEFAULT_LISTENER
    }

    /// Kafka's name for its security.
    pub fn security_protocol(&self) -> &'static str {
        match (self.authentication == Authentication::Credentials, self.tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

impl NodeConfig {
    /// The hosts and ports of `join`.
    pub fn join_addresses(&self) -> Vec<(String, u16)> {
        self.join.iter().filter_map(|text| host_and_port(text)).map(|(host, port)| (host.to_owned(), port)).collect()
    }

    /// Whether whoever reaches the inter-node port may join: it has a node certificate, or runs on this machine.
    pub fn admits_new_nodes(&self) -> bool {
        self.tls.files().is_some() || !is_exposed(self.listen.grpc)
    }

    /// Whether it is open on other addresses, but sends its clients to loopback, as `duolog dev` does in a container.
    pub fn advertises_loopback_insecurely(&self) -> bool {
        self.listen.allow_insecure && self.own_node().host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// This node's entry in `[[nodes]]`.
    pub fn own_node(&self) -> &Node {
        self.nodes.iter().find(|node| node.id == self.node_id).expect("validation found this node")
    }

    /// All client listeners, those of `[listen]` first.
    pub fn client_listeners(&self) -> Vec<ResolvedListener> {
        let own = self.own_node();
        let listen = &self.listen;
        let http_port = if own.http_port > 0 { own.http_port } else { listen.http.port() };
        let defaults = [
            ("kafka", Protocol::Kafka, Some(listen.kafka), own.kafka_port),
            ("rocketmq", Protocol::Rocketmq, listen.rocketmq, own.rocketmq_port),
            ("remoting", Protocol::Remoting, listen.remoting, own.remoting_port),
            ("http", Protocol::Http, Some(listen.http), http_port),
        ];
        let defaults = defaults.into_iter().filter_map(|(key, protocol, address, port)| {
            let endpoint = Endpoint::of_default(protocol, &own.host, port);
            Some(self.inheriting(format!("listen.{key}"), address?, endpoint))
        });
        defaults.chain(self.listeners.iter().enumerate().map(|(index, named)| self.resolve(index, named))).collect()
    }

    /// The advertised addresses of a node. Of another node, the config knows only those in `[[nodes]]`.
    pub fn endpoints(&self, node: &Node) -> Vec<Endpoint> {
        if node.id == self.node_id {
            return self.client_listeners().into_iter().map(|listener| listener.endpoint).collect();
        }
        let ports = [
            (Protocol::Kafka, node.kafka_port),
            (Protocol::Rocketmq, node.rocketmq_port),
            (Protocol::Remoting, node.remoting_port),
            (Protocol::Http, node.http_port),
        ];
        let known = ports.into_iter().filter(|(_, port)| *port > 0);
        known.map(|(protocol, port)| Endpoint::of_default(protocol, &node.host, port)).collect()
    }

    /// A listener with the security of `[tls]` and `[auth]`.
    fn inheriting(&self, key: String, address: SocketAddr, endpoint: Endpoint) -> ResolvedListener {
        let authentication =
            if self.auth.authentication_enabled { Authentication::Credentials } else { Authentication::None };
        let tls = self.tls.files().is_some();
        let proxy_protocol = false;
        let advertise_client_address = false;
        ResolvedListener {
            key,
            address,
            endpoint,
            tls,
            certificate: None,
            authentication,
            principal_mapping_rules: self.tls.principal_mapping_rules.clone(),
            proxy_protocol,
            advertise_client_address,
        }
    }

    fn resolve(&self, index: usize, named: &Listener) -> ResolvedListener {
        let advertised = named.advertised.as_deref().and_then(host_and_port);
        let (host, port) = advertised.unwrap_or((&self.own_node().host, named.address.port()));
        let endpoint = Endpoint { protocol: named.protocol, listener: named.name.clone(), host: host.to_owned(), port };
        let base = self.inheriting(format!("listeners[{index}].address"), named.address, endpoint);
        let paths = named.certificate_path.clone().zip(named.key_path.clone());
        ResolvedListener {
            tls: named.tls.unwrap_or(base.tls),
            certificate: paths.map(|(chain, key)| CertificateFiles { chain, key }),
            authentication: named.authentication.unwrap_or(base.authentication),
            principal_mapping_rules: named.principal_mapping_rules.clone().or(base.principal_mapping_rules),
            proxy_protocol: named.proxy_protocol,
            advertise_client_address: named.advertise_client_address,
            ..base
        }
    }

    pub(super) fn check_listeners(&self) -> Result<(), String> {
        let id = self.node_id;
        let own = self.own_node();
        for (key, address, port) in [
            ("rocketmq", self.listen.rocketmq, own.rocketmq_port),
            ("remoting", self.listen.remoting, own.remoting_port),
        ] {
            if let Some(address) = address.filter(|_| port == 0) {
                return Err(format!(
                    "listen.{key} = {address}: expected nodes.{key}_port of node {id}, so that clients find it"
                ));
            }
        }
        for (index, named) in self.listeners.iter().enumerate() {
            self.check_named(index, named).map_err(|problem| format!("listeners[{index}].{problem}"))?;
        }
        let listeners = self.client_listeners();
        let mut ports: Vec<_> = listeners.iter().map(|listener| (listener.key.as_str(), listener.address)).collect();
        ports.push(("listen.grpc", self.listen.grpc));
        if let Some((key, address)) = ports.iter().find(|(_, address)| address.port() == 0) {
            return Err(format!("{key} = {address}: expected a port of 1 to 65535"));
        }
        let required = [
            (self.tls.files().is_some(), "[tls]"),
            (self.auth.authentication_enabled, "auth.authentication_enabled = true"),
        ];
        let missing =
            required.iter().filter(|(is_set, _)| !is_set).map(|(_, what)| *what).collect::<Vec<_>>().join(" and ");
        match ports.iter().find(|(key, address)| key.starts_with("listen.") && is_exposed(*address)) {
            Some((key, address)) if !missing.is_empty() && !self.listen.allow_insecure => Err(format!(
                "{key} = {address}: other machines could read and change everything. Set {missing} \
                 (docs/operations/security.md), or listen on 127.0.0.1, or set listen.allow_insecure = true on a trusted network"
            )),
            _ => Ok(()),
        }
    }

    /// An error starts with the name of the key.
    fn check_named(&self, index: usize, named: &Listener) -> Result<(), String> {
        let Listener { name, protocol, address, .. } = named;
        let is_legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_legal) || name == DEFAULT_LISTENER {
            return Err(format!(
                "name = {name:?}: expected 1 to {NAME_BYTES_MAX} lower-case letters, digits, '-' and '_', other than {DEFAULT_LISTENER:?}"
            ));
        }
        if let Some(advertised) = named.advertised.as_deref().filter(|text| host_and_port(text).is_none()) {
            return Err(format!("advertised = {advertised:?}: expected HOST:PORT at which clients reach this node"));
        }
        check_rules(named.principal_mapping_rules.as_deref())?;
        let ResolvedListener { tls, authentication, .. } = self.resolve(index, named);
        let is_rocketmq = *protocol == Protocol::Rocketmq;
        let is_repeated =
            self.listeners[..index].iter().any(|other| (&other.name, other.protocol) == (name, *protocol));
        let is_insecure = is_exposed(*address) && (!tls || authentication == Authentication::None);
        let problems = [
            (is_repeated, "name: expected a name that no other listener of the protocol has"),
            (
                is_rocketmq && self.listen.rocketmq.is_none(),
                "protocol = \"rocketmq\": expected listen.rocketmq as well",
            ),
            (
                named.advertise_client_address && *protocol == Protocol::Remoting,
                "advertise_client_address = true: classic clients do not send the address that they used. Set advertised on each node instead",
            ),
            (
                named.advertise_client_address && !is_rocketmq,
                "advertise_client_address = true: expected only on a RocketMQ listener",
            ),
            (tls && self.tls.files().is_none(), "tls = true: expected [tls]"),
            (
                named.certificate_path.is_some() != named.key_path.is_some(),
                "certificate_path and key_path: expected both or neither",
            ),
            (named.certificate_path.is_some() && !tls, "certificate_path: expected a listener with TLS"),
            (
                authentication == Authentication::Certificate && !tls,
                "authentication = \"certificate\": expected a listener with TLS",
            ),
            (
                named.principal_mapping_rules.is_some() && authentication != Authentication::Certificate,
                "principal_mapping_rules: it would have no effect. Set authentication = \"certificate\", or remove the key",
            ),
            (
                is_insecure && !named.allow_insecure,
                "address: other machines could connect without TLS or without authentication. Secure the listener, or set its allow_insecure = true on a trusted network",
            ),
        ];
        problems.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, problem)| Err(problem.to_owned()))
    }
}

fn is_exposed(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// Whether the host is valid as an advertised address.
pub(super) fn is_reachable(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => !host.is_empty() && host.chars().all(|c| c.is_alphanumeric() || matches!(c, '.' | '-' | '_')),
    }
}

/// Parses `HOST:PORT` or `[IPV6]:PORT`.
pub(super) fn host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = if host.contains(':') { host.strip_prefix('[')?.strip_suffix(']')? } else { host };
    Some((host, port.parse().ok()?)).filter(|(host, port)| is_reachable(host) && *port > 0)
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let found = String::deserialize(deserializer)?;
    found.parse().map_err(|_| {
        Error::custom(format!(
            "expected an IP address and a port, for example 0.0.0.0:9092 or [::]:9092, found {found:?}; set host names in nodes.host"
        ))
    })
}

fn some_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    address(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use super::super::load;
    use super::super::tests::GOOD;
    use super::*;

    const SECURE: &str =
        "[tls]\ncertificate_path = 'c'\nkey_path = 'k'\nca_path = 'a'\n[auth]\nauthentication_enabled = true\n";
    const OUTSIDE: &str = "[[listeners]]\nname = 'outside'\nprotocol = 'kafka'\naddress = '0.0.0.0:9094'\n";

    fn parse(text: &str) -> Result<NodeConfig, String> {
        load::parse(text, &[]).map(|loaded| loaded.config)
    }

    #[test]
    fn every_port_beyond_loopback_needs_security_or_consent() {
        for port in ["9092", "8090", "7070"] {
            let exposed = GOOD.replacen(&format!("127.0.0.1:{port}"), &format!("0.0.0.0:{port}"), 1);
            for partial in ["", SECURE.split("[auth]").next().unwrap(), "[auth]\nauthentication_enabled = true"] {
                let error = parse(&format!("{exposed}{partial}")).unwrap_err();
                assert!(error.contains(port) && error.contains("listen.allow_insecure"), "{error}");
            }
            parse(&format!("{exposed}{SECURE}")).unwrap();
            parse(&exposed.replacen("[listen]", "[listen]\nallow_insecure = true", 1)).unwrap();
        }
    }

    #[test]
    fn open_node_that_advertises_loopback_is_recognized() {
        let open = GOOD.replacen("[listen]", "[listen]\nallow_insecure = true", 1);
        let with_host = |text: &str, host: &str| {
            let variables = [("DUOLOG_NODES_0_HOST".to_owned(), host.to_owned())];
            load::parse(text, &variables).unwrap().config.advertises_loopback_insecurely()
        };
        assert_eq!(
            ["127.0.0.1", "::1", "192.0.2.1", "b1"].map(|host| with_host(&open, host)),
            [true, true, false, false]
        );
        assert!(!with_host(GOOD, "127.0.0.1"));
    }

    #[test]
    fn invalid_listener_is_reported() {
        for (extra, expected) in [
            ("tls = false", "listeners[0].address: other machines"),
            ("authentication = 'none'", "listeners[0].address: other machines"),
            ("tls = false\nauthentication = 'certificate'", "expected a listener with TLS"),
            ("advertised = 'b1'", "expected HOST:PORT"),
            ("advertised = '0.0.0.0:1'", "expected HOST:PORT"),
            ("advertise_client_address = true", "only on a RocketMQ listener"),
            ("key_path = 'k'", "both or neither"),
            ("principal_mapping_rules = 'CN'", "listeners[0].principal_mapping_rules: rule 1"),
            ("principal_mapping_rules = 'DEFAULT'", "would have no effect"),
            (OUTSIDE, "listeners[1].name"),
        ] {
            let error = parse(&format!("{GOOD}{SECURE}{OUTSIDE}{extra}")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn listener_overrides_the_mapping_rules() {
        let rules_of = |common: &str, own: &str| {
            let secure = SECURE.replace("[auth]", &format!("principal_mapping_rules = '{common}'\n[auth]"));
            let config = parse(&format!("{GOOD}{secure}{OUTSIDE}authentication = 'certificate'\n{own}"));
            config.map(|config| config.client_listeners().pop().unwrap().principal_mapping_rules.unwrap())
        };
        assert_eq!(rules_of("DEFAULT", "").unwrap(), "DEFAULT");
        assert_eq!(rules_of("DEFAULT", "principal_mapping_rules = 'RULE:a/b/'").unwrap(), "RULE:a/b/");
        assert!(rules_of("CN", "").unwrap_err().contains("tls.principal_mapping_rules: rule 1"));
    }

    #[test]
    fn listener_from_the_environment_inherits_security() {
        let variables = [
            ("NAME", "outside"),
            ("PROTOCOL", "kafka"),
            ("ADDRESS", "0.0.0.0:9094"),
            ("ADVERTISED", "[fd00::1]:30094"),
            ("TLS", "true"),
        ];
        let variables = variables.map(|(key, value)| (format!("DUOLOG_LISTENERS_0_{key}"), value.to_owned()));
        let listener =
            load::parse(&format!("{GOOD}{SECURE}"), &variables).unwrap().config.client_listeners().pop().unwrap();
        assert_eq!((listener.tls, listener.authentication), (true, Authentication::Credentials));
        assert_eq!((listener.endpoint.host.as_str(), listener.endpoint.port), ("fd00::1", 30_094));
    }
}
