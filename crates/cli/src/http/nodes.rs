//! Fan-out of a request to the given nodes, then to the nodes discovered from their responses.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use super::HttpClient;
use crate::client::Address;
use crate::durability::report::NodeHttp;

/// A response that identifies its node and lists the known nodes.
pub(crate) trait NodeResponse: DeserializeOwned {
    fn node_id(&self) -> u64;

    fn nodes(&self) -> &[NodeHttp];
}

/// Returns the responses by node, and the errors of the other nodes.
///
/// # Errors
/// No node is reachable.
pub(crate) async fn query_all<A: NodeResponse>(
    http: &HttpClient,
    path: &str,
) -> anyhow::Result<(BTreeMap<u64, A>, Vec<String>)> {
    let mut responses: BTreeMap<u64, A> = BTreeMap::new();
    let mut errors = Vec::new();
    for response in join_all(http.addresses.iter().map(|address| query::<A>(http, address, path))).await {
        match response {
            Ok(response) => drop(responses.insert(response.node_id(), response)),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    let known: BTreeMap<u64, String> = responses
        .values()
        .flat_map(|response| response.nodes().iter().map(|node| (node.node_id, node.http.clone())))
        .collect();
    let rest: Vec<(u64, String)> = known.into_iter().filter(|(node, _)| !responses.contains_key(node)).collect();
    let late =
        join_all(rest.iter().map(async |(node, address)| (*node, query_unparsed::<A>(http, address, path).await)))
            .await;
    for (node, response) in late {
        match response {
            Ok(response) => drop(responses.insert(response.node_id(), response)),
            Err(error) => errors.push(format!("node {node}: {error:#}")),
        }
    }
    if responses.is_empty() {
        bail!("the request failed on every node: {}", errors.join("; "));
    }
    Ok((responses, errors))
}

async fn query_unparsed<A: NodeResponse>(http: &HttpClient, address: &str, path: &str) -> anyhow::Result<A> {
    query(http, &address.parse()?, path).await
}

async fn query<A: NodeResponse>(http: &HttpClient, address: &Address, path: &str) -> anyhow::Result<A> {
    let body = http.get(address, path).await?;
    serde_json::from_str(&body).with_context(|| format!("invalid response from {address} to GET {path}"))
}
