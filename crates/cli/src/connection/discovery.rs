//! Finding the HTTP and Kafka addresses of all nodes from any address of one.

use std::time::Duration;

use duolog_admin_api::{Addresses, Error, ErrorCode, PREFIX};
use duolog_kafka_client::{Client, ClientError, is_kafka_port};
use duolog_security::tls::{ClientFiles, Connector, is_certificate_error};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::address::Seed;
use super::api::{self, Api, is_outage};
use super::{Address, Security};

/// If a node has not responded within this time, the next address is tried as well.
const STAGGER: Duration = Duration::from_secs(1);
/// The time limit of each request.
const LIMIT: Duration = Duration::from_secs(10);

/// The addresses of a cluster. The node that responded comes first.
#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) http: Vec<Address>,
    pub(super) kafka: Vec<Address>,
    /// Whether the node is known to have joined its cluster. Until then it reports only itself.
    pub(super) has_joined: bool,
}

/// Returns the addresses that the first responding member reports. A node that has not joined is used only if no
/// member responds.
///
/// # Errors
/// A node rejects the login or the TLS settings. `Unavailable` if no node responds.
pub(super) async fn discover(seeds: &[Seed], security: &Security, limit: Duration) -> Result<Nodes, Error> {
    let mut waiting = seeds.iter();
    let mut running = FuturesUnordered::new();
    let mut reasons = Vec::new();
    let mut not_joined = None;
    loop {
        running.extend(waiting.next().map(|seed| query_seed(seed, security, limit.min(LIMIT))));
        match tokio::time::timeout(STAGGER, running.next()).await {
            Ok(Some(Err(error))) if is_outage(&error) => reasons.push(error.message),
            Ok(Some(Ok(nodes))) if !nodes.has_joined => not_joined = not_joined.or(Some(nodes)),
            Ok(Some(result)) => return result,
            Ok(None) => return not_joined.ok_or_else(|| api::no_node(&reasons)),
            Err(_) => {}
        }
    }
}

async fn query_seed(Seed { address, scheme }: &Seed, security: &Security, limit: Duration) -> Result<Nodes, Error> {
    // The given address may be a tunnel or a load balancer, where the advertised ones are unreachable.
    let with_seed = |others: Vec<Address>| {
        [address.clone()].into_iter().chain(others.into_iter().filter(|other| other != address)).collect()
    };
    let is_kafka = match scheme {
        Some(_) => false,
        None => match is_kafka_port(address, security, limit).await {
            Ok(is_kafka) => is_kafka,
            Err(error) => return Err(unless_tls(address, security, api_error(error)).await),
        },
    };
    if is_kafka {
        let (kafka, http) =
            Client::new(vec![address.clone()], security.clone(), limit).addresses().await.map_err(api_error)?;
        // A node that has not joined closes the connection.
        return Ok(Nodes { http, kafka: with_seed(kafka), has_joined: true });
    }
    let path = format!("{PREFIX}/addresses");
    let api = Api::new(vec![address.clone()], security.clone(), limit);
    let body = match api.get_text_at(address, &path).await {
        Ok(body) => body,
        Err(error) if matches!(error.code, ErrorCode::TimedOut | ErrorCode::Internal) => {
            return Err(unless_tls(address, security, error).await);
        }
        Err(error) if error.message.contains(&address.to_string()) => return Err(error),
        Err(error) => return Err(Error { message: format!("{address}: {error}"), ..error }),
    };
    let Addresses { http, kafka } = api::parse(&path, &body)?;
    let has_joined = http.len() > 1 || api.get_text_at(address, "/health").await.is_ok();
    let parsed = |texts: Vec<String>| texts.iter().filter_map(|text| text.parse().ok()).collect();
    Ok(Nodes { http: with_seed(parsed(http)), kafka: parsed(kafka), has_joined })
}

/// Replaces the error of a plaintext connection if the port has TLS. Such a port closes it, or responds without the admin API.
async fn unless_tls(address: &Address, security: &Security, error: Error) -> Error {
    // A RocketMQ port accepts TLS even in a cluster without it.
    match security.tls.is_none() && has_tls(address).await {
        true => Error {
            code: ErrorCode::Unauthenticated,
            message: format!(
                "{address} is a RocketMQ port, or it requires TLS; set --tls-ca if the cluster has TLS, and name its HTTP or Kafka port"
            ),
        },
        false => error,
    }
}

async fn has_tls(address: &Address) -> bool {
    let handshake = async {
        let tcp = duolog_net::connect_tcp(&address.host, address.port).await.ok()?;
        let result = Connector::for_client(&ClientFiles::default(), false).ok()?.connect(&address.host, tcp).await;
        Some(result.err().is_none_or(|error| is_certificate_error(&error)))
    };
    tokio::time::timeout(STAGGER, handshake).await == Ok(Some(true))
}

fn api_error(error: ClientError) -> Error {
    let code = match error {
        _ if error.is_retriable() => ErrorCode::Unavailable,
        ClientError::Login { .. } => ErrorCode::Unauthenticated,
        _ => ErrorCode::InvalidRequest,
    };
    Error { code, message: error.to_string() }
}
