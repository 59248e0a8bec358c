//! The addresses that routes and assignments give to a client.

use std::collections::BTreeMap;
use std::net::IpAddr;

use duolog_broker::api::NodeView;
use duolog_types::{Endpoint, NodeId, Protocol};

use crate::grpc::request_context::RequestContext;
use crate::proto::{Address, AddressScheme, Endpoints};

/// The largest encoded client address that is repeated. Every queue of a response has a copy.
const REPEATED_BYTES_MAX: usize = 1 << 10;

/// The nodes' addresses for one client.
pub(crate) struct Addresses(BTreeMap<NodeId, Endpoints>);

impl Addresses {
    /// `used` is the address that the client was configured with, as its request states it.
    pub(crate) fn new(nodes: &[NodeView], context: &RequestContext, used: Option<Endpoints>) -> Self {
        let is_usable =
            |used: &Endpoints| !used.addresses.is_empty() && prost::Message::encoded_len(used) <= REPEATED_BYTES_MAX;
        let used = used.filter(|used| context.advertise_client_address && is_usable(used));
        let of_listener = |node: &NodeView| node.endpoint(Protocol::Rocketmq, &context.session().listener).map(single);
        Self(nodes.iter().filter_map(|node| Some((node.id, used.clone().or_else(|| of_listener(node))?))).collect())
    }

    /// `None` if the node lacks the client's listener.
    pub(crate) fn of(&self, node: NodeId) -> Option<&Endpoints> {
        self.0.get(&node)
    }
}

/// Only one address is named, although every node accepts every request. Given several, the Java client picks one at
/// random. The Python client sends all of them as the authority, which the HTTP/2 server rejects.
fn single(endpoint: &Endpoint) -> Endpoints {
    let scheme = match endpoint.host.parse::<IpAddr>() {
        Ok(IpAddr::V4(_)) => AddressScheme::IPv4,
        Ok(IpAddr::V6(_)) => AddressScheme::IPv6,
        Err(_) => AddressScheme::DomainName,
    };
    let address = Address { host: endpoint.host.clone(), port: i32::from(endpoint.port) };
    Endpoints { scheme: scheme.into(), addresses: vec![address] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_scheme_is_detected() {
        use AddressScheme::{DomainName, IPv4, IPv6};
        for (host, scheme) in [("10.0.0.1", IPv4), ("broker-1", DomainName), ("::1", IPv6)] {
            let endpoints = single(&Endpoint::of_default(Protocol::Rocketmq, host, 8_081));
            assert_eq!((endpoints.scheme(), endpoints.addresses[0].host.as_str()), (scheme, host));
        }
    }
}
