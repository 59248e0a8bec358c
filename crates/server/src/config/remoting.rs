//! The settings of the remoting protocol. Its listeners occupy three consecutive ports per broker group.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use duolog_types::{BrokerGroupId, BrokerPorts, Protocol};

use super::{NodeConfig, ResolvedListener};

/// Classic clients accept topic names of up to 127 characters, and append `_REPLY_TOPIC` to the cluster's name.
const CLUSTER_NAME_CHARS_MAX: usize = 115;

impl NodeConfig {
    /// The broker groups of a new cluster on small machines.
    pub fn least_broker_groups(&self) -> u32 {
        self.broker_groups.unwrap_or(4)
    }

    /// Whether a new cluster gets more groups on large machines. With a remoting listener, they would need ports that no firewall
    /// or load balancer knows.
    pub fn scales_broker_groups(&self) -> bool {
        let is_remoting = |listener: &ResolvedListener| listener.endpoint.protocol == Protocol::Remoting;
        self.broker_groups.is_none() && !self.client_listeners().iter().any(is_remoting)
    }

    /// The cluster's name for classic clients. They make it part of a topic name, so it is shortened, and `_` replaces the
    /// characters that they reject.
    pub fn remoting_cluster_name(&self) -> String {
        let legal = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '%' | '|') { c } else { '_' };
        self.cluster_name.chars().take(CLUSTER_NAME_CHARS_MAX).map(legal).collect()
    }

    /// The addresses that a listener binds, each with the broker group that it serves. Only a remoting listener has more
    /// than one.
    pub fn socket_addresses(&self, listener: &ResolvedListener) -> Vec<(BrokerGroupId, SocketAddr)> {
        if listener.endpoint.protocol != Protocol::Remoting {
            return vec![(BrokerGroupId::SYSTEM, listener.address)];
        }
        let of_group = |group| {
            let BrokerPorts { vip, main } = BrokerPorts::of(listener.address.port(), group);
            [vip, main].map(|port| {
                let mut address = listener.address;
                address.set_port(port);
                (group, address)
            })
        };
        (0..self.least_broker_groups()).map(BrokerGroupId).flat_map(of_group).collect()
    }

    /// The ports that a listener at `first` occupies. They may exceed 65535.
    fn ports_from(&self, protocol: Protocol, first: u16) -> Range<u32> {
        let count = if protocol == Protocol::Remoting { BrokerPorts::STRIDE * self.least_broker_groups() } else { 1 };
        u32::from(first)..u32::from(first) + count
    }

    pub(super) fn check_remoting_ports(&self) -> Result<(), String> {
        self.check_remoting_nodes()?;
        let listeners = self.client_listeners();
        let grpc_port = u32::from(self.listen.grpc.port());
        let mut occupied = vec![("listen.grpc", self.listen.grpc, grpc_port..grpc_port + 1)];
        occupied.extend(listeners.iter().map(|ResolvedListener { key, address, endpoint, .. }| {
            (key.as_str(), *address, self.ports_from(endpoint.protocol, address.port()))
        }));
        for ResolvedListener { key, address, endpoint, .. } in &listeners {
            if endpoint.protocol != Protocol::Remoting {
                continue;
            }
            let ports =
                self.remoting_ports(address.port()).map_err(|problem| format!("{key} = {address}: {problem}"))?;
            self.remoting_ports(endpoint.port).map_err(|problem| {
                format!("{} = {:?}: {problem}", key.replace(".address", ".advertised"), endpoint.address())
            })?;
            let conflict = occupied.iter().find(|(other_key, other_address, other_ports)| {
                *other_key != key.as_str()
                    && share_interface(address.ip(), other_address.ip())
                    && overlap(&ports, other_ports)
            });
            if let Some((other_key, other_address, _)) = conflict {
                return Err(format!(
                    "{key} = {address}: {}, which overlap {other_key} = {other_address}. Move one of them",
                    occupation(&ports)
                ));
            }
        }
        Ok(())
    }

    fn check_remoting_nodes(&self) -> Result<(), String> {
        let nodes = || self.nodes.iter().filter(|node| node.remoting_port > 0);
        for node in nodes() {
            let setting = format!("nodes.remoting_port = {} of node {}", node.remoting_port, node.id);
            let ports = self.remoting_ports(node.remoting_port).map_err(|problem| format!("{setting}: {problem}"))?;
            // A node may have the same address as the node that it replaces.
            let conflict = nodes().find(|other| {
                other.host == node.host
                    && other.remoting_port != node.remoting_port
                    && ports.contains(&u32::from(other.remoting_port))
            });
            if let Some(other) = conflict {
                return Err(format!(
                    "{setting}: {}, which overlap those of node {} on the same host. Move one of them",
                    occupation(&ports),
                    other.id
                ));
            }
        }
        Ok(())
    }

    /// The ports of a remoting listener at `first`, if all of them exist.
    fn remoting_ports(&self, first: u16) -> Result<Range<u32>, String> {
        let ports = self.ports_from(Protocol::Remoting, first);
        let first_max = u32::from(u16::MAX) + 1 - (ports.end - ports.start);
        if ports.start > first_max {
            return Err(format!("expected a port of at most {first_max}, because {}", occupation(&ports)));
        }
        Ok(ports)
    }
}

fn occupation(ports: &Range<u32>) -> String {
    format!("a remoting listener occupies three ports per broker group, here {} to {}", ports.start, ports.end - 1)
}

fn overlap(left: &Range<u32>, right: &Range<u32>) -> bool {
    left.start < right.end && right.start < left.end
}

/// Whether two sockets with these addresses cannot have the same port. `::` also covers IPv4.
fn share_interface(left: IpAddr, right: IpAddr) -> bool {
    let covers = |all: IpAddr, other: IpAddr| all.is_unspecified() && (all.is_ipv6() || other.is_ipv4());
    left == right || covers(left, right) || covers(right, left)
}

#[cfg(test)]
mod tests {
    use duolog_types::Endpoint;

    use super::super::load;
    use super::super::tests::GOOD;
    use super::*;

    /// A node with `listen.remoting` and `remoting_port`, followed by `tables`.
    fn parse(address: &str, port: u16, tables: &str) -> Result<NodeConfig, String> {
        let text = GOOD.replacen("[listen]", &format!("[listen]\nremoting = '{address}'"), 1);
        load::parse(&format!("{text}remoting_port = {port}\n{tables}"), &[]).map(|loaded| loaded.config)
    }

    fn named(protocol: &str, address: &str, extra: &str) -> String {
        format!(
            "[[listeners]]\nname = 'n'\nprotocol = '{protocol}'\naddress = '{address}'\nallow_insecure = true\n{extra}"
        )
    }

    fn node(host: &str, port: u16) -> String {
        format!("[[nodes]]\nid = 1\nhost = '{host}'\nkafka_port = 1\ngrpc_port = 2\nremoting_port = {port}")
    }

    #[test]
    fn invalid_default_listener_is_reported() {
        for (address, port, expected) in [
            ("127.0.0.1:9876", 0, "expected nodes.remoting_port of node 0"),
            ("127.0.0.1:0", 9876, "listen.remoting = 127.0.0.1:0: expected a port of 1 to 65535"),
            ("0.0.0.0:9876", 9876, "listen.remoting = 0.0.0.0:9876: other machines"),
            ("127.0.0.1:65525", 9876, "listen.remoting = 127.0.0.1:65525: expected a port of at most 65524"),
            ("127.0.0.1:9876", 65525, "nodes.remoting_port = 65525 of node 0: expected a port of at most 65524"),
            ("127.0.0.1:9081", 9081, "here 9081 to 9092, which overlap listen.kafka = 127.0.0.1:9092"),
            ("127.0.0.1:7070", 7070, "which overlap listen.grpc"),
        ] {
            let error = parse(address, port, "").unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn invalid_named_listener_or_peer_is_reported() {
        for (tables, expected) in [
            (named("http", "127.0.0.1:9887", ""), "which overlap listeners[0].address"),
            (named("remoting", "127.0.0.1:9865", ""), "which overlap listeners[0].address"),
            (named("remoting", "0.0.0.0:8079", ""), "here 8079 to 8090, which overlap listen.http"),
            (named("remoting", "[::]:8079", ""), "which overlap listen.http"),
            (
                named("remoting", "127.0.0.1:1", "advertised = 'b:65525'"),
                "listeners[0].advertised = \"b:65525\": expected a port",
            ),
            (named("remoting", "127.0.0.1:1", "advertise_client_address = true"), "Set advertised on each node"),
            (node("b1", 65525), "nodes.remoting_port = 65525 of node 1: expected a port"),
            (node("127.0.0.1", 9887), "of node 0: a remoting listener occupies"),
            (node("127.0.0.1", 9865), "which overlap those of node 0 on the same host"),
        ] {
            let error = parse("127.0.0.1:9876", 9876, &tables).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn adjacent_ports_and_other_addresses_are_valid() {
        for port in [9080, 9093, 65524] {
            parse(&format!("127.0.0.1:{port}"), port, "").unwrap();
        }
        for tables in [
            named("remoting", "127.0.0.1:9888", ""),
            named("remoting", "127.0.0.2:9876", ""),
            node("127.0.0.1", 9888),
            node("b1", 9877),
        ] {
            parse("127.0.0.1:9876", 9876, &tables).unwrap();
        }
    }

    #[test]
    fn listener_from_the_environment_has_two_sockets_per_broker_group() {
        let variables = [
            ("DUOLOG_BROKER_GROUPS", "2"),
            ("DUOLOG_LISTEN_REMOTING", "127.0.0.1:19876"),
            ("DUOLOG_NODES_0_REMOTING_PORT", "9876"),
        ];
        let config =
            load::parse(GOOD, &variables.map(|(name, value)| (name.to_owned(), value.to_owned()))).unwrap().config;
        let listeners = config.client_listeners();
        let ports = |key: &str| -> Vec<(u32, u16)> {
            let listener = listeners.iter().find(|listener| listener.key == key).unwrap();
            config.socket_addresses(listener).into_iter().map(|(group, address)| (group.0, address.port())).collect()
        };
        assert_eq!(ports("listen.remoting"), [(0, 19876), (0, 19878), (1, 19879), (1, 19881)]);
        assert_eq!(ports("listen.kafka"), [(0, 9092)]);
        assert!(config.endpoints(config.own_node()).contains(&Endpoint::of_default(
            Protocol::Remoting,
            "127.0.0.1",
            9876
        )));
    }

    #[test]
    fn routed_port_and_its_vip_port_serve_the_same_group() {
        let config = parse("127.0.0.1:9876", 9876, "").unwrap();
        assert!(!config.scales_broker_groups());
        for broker_groups in [1, 4, 13, 64] {
            let config = NodeConfig { broker_groups: Some(broker_groups), ..config.clone() };
            let listeners = config.client_listeners();
            let listener = listeners.iter().find(|listener| listener.key == "listen.remoting").unwrap();
            let sockets = config.socket_addresses(listener);
            for group in (0..broker_groups).map(BrokerGroupId) {
                let routed = listener.endpoint.of_broker_group(group).port;
                for port in [routed, routed - 2] {
                    let served = sockets.iter().filter(|(_, address)| address.port() == port).map(|(group, _)| *group);
                    assert_eq!(served.collect::<Vec<_>>(), [group], "port {port}");
                    assert!(config.ports_from(Protocol::Remoting, 9876).contains(&u32::from(port)));
                }
            }
        }
    }

    /// A restore takes the addresses of all nodes from one config.
    #[test]
    fn other_nodes_have_their_remoting_address() {
        let config = parse("127.0.0.1:9876", 9876, &node("b1", 9976)).unwrap();
        assert!(config.endpoints(&config.nodes[1]).contains(&Endpoint::of_default(Protocol::Remoting, "b1", 9976)));
    }

    #[test]
    fn cluster_name_is_valid_in_a_topic_name() {
        let config = load::parse(GOOD, &[]).unwrap().config;
        let name_of =
            |name: &str| NodeConfig { cluster_name: name.to_owned(), ..config.clone() }.remoting_cluster_name();
        assert_eq!(name_of("Prod_eu-1"), "Prod_eu-1");
        assert_eq!(name_of("prod.eu Zürich"), "prod_eu_Z_rich");
        assert_eq!(format!("{}_REPLY_TOPIC", name_of(&"c".repeat(200))).len(), 127);
    }
}
