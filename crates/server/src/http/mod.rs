//! The HTTP API: `/health`, `/live`, `/metrics`, `/durability`, `/transactions`, `/users`, `/debug/state-hash`.

pub(crate) mod listener;
mod transactions;
mod users;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{ConnectInfo, FromRequestParts, Request};
use axum::http::{Method, StatusCode, header, request};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use duolog_broker::api::{BrokerApi, NodeView};
use duolog_broker::{Broker, Exposure, TopicDurability, prometheus};
use duolog_cli::report::{self, NodeHttp, NodeReport, TopicReport};
use prometheus_client::registry::Registry;

use crate::config::NodeConfig;
use crate::http::listener::{LimitedListener, LongRequests};

#[derive(Clone)]
struct NodeHandles {
    broker: Broker,
    registry: Arc<Registry>,
    node_id: u64,
    configured: Arc<Vec<NodeHttp>>,
    is_accepting: Arc<AtomicBool>,
}

impl NodeHandles {
    /// HTTP addresses of the cluster members, from the membership or else from this node's config.
    fn nodes(&self) -> Vec<NodeHttp> {
        let configured = |id: u64| self.configured.iter().find(|node| node.node_id == id).cloned();
        let members = self.broker.cluster().nodes.into_iter();
        let nodes = members.filter_map(|NodeView { id, host, http_port, .. }| match http_port {
            0 => configured(id.0),
            port => Some(NodeHttp { node_id: id.0, http: format!("{host}:{port}") }),
        });
        nodes.collect()
    }
}

/// State of the HTTP handlers. Empty until recovery completes.
#[derive(Clone, Default)]
pub struct HttpState(Arc<OnceLock<NodeHandles>>);

impl HttpState {
    /// Marks recovery as complete. `is_accepting` is set once the client ports are open. Must be called only once.
    pub fn open(&self, config: &NodeConfig, broker: Broker, registry: Arc<Registry>, is_accepting: Arc<AtomicBool>) {
        let known = config.nodes.iter().filter(|node| node.http_port > 0);
        let nodes = known.map(|node| NodeHttp { node_id: node.id, http: format!("{}:{}", node.host, node.http_port) });
        let (node_id, configured) = (config.node_id, Arc::new(nodes.collect()));
        let opened = self.0.set(NodeHandles { broker, registry, node_id, configured, is_accepting });
        assert!(opened.is_ok(), "a node recovers once");
    }
}

impl FromRequestParts<HttpState> for NodeHandles {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(_: &mut request::Parts, stage: &HttpState) -> Result<Self, Self::Rejection> {
        let recovering = "not ready: log recovery in progress\n";
        stage.0.get().cloned().ok_or((StatusCode::SERVICE_UNAVAILABLE, recovering))
    }
}

/// Serves HTTP until aborted. Starts before recovery so that a liveness probe does not kill a recovering node.
pub async fn serve(listener: LimitedListener, stage: HttpState) {
    let router = Router::new()
        .route("/health", get(health))
        .route("/live", get(live))
        .route("/metrics", get(metrics))
        .route("/durability", get(durability))
        .route("/transactions", get(transactions::list))
        .route("/transactions/kafka", post(transactions::describe_kafka))
        .route("/transactions/kafka/abort", post(transactions::abort_kafka))
        .route("/transactions/{id}", get(transactions::describe))
        .route("/transactions/{id}/commit", post(transactions::commit))
        .route("/transactions/{id}/rollback", post(transactions::rollback))
        .route("/users", get(users::list))
        .route("/users/{name}/create", post(users::create))
        .route("/users/{name}/alter", post(users::alter))
        .route("/users/{name}/delete", post(users::delete))
        .route("/debug/state-hash", get(state_hash))
        .layer(middleware::from_fn(reject_browser_writes))
        .with_state(stage);
    if let Err(error) = axum::serve(listener, router.into_make_service_with_connect_info::<LongRequests>()).await {
        tracing::error!(%error, "HTTP server failed");
    }
}

/// Prevents cross-site request forgery. Browsers send `Origin` with every mutating request, and the CLI does not.
async fn reject_browser_writes(request: Request, next: Next) -> Result<Response, (StatusCode, &'static str)> {
    let only_reads = matches!(*request.method(), Method::GET | Method::HEAD);
    if !only_reads && request.headers().contains_key(header::ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "browser requests are read-only: found an Origin header\n"));
    }
    Ok(next.run(request).await)
}

/// Readiness check for load balancers and orchestrators.
async fn health(parts: NodeHandles) -> (StatusCode, String) {
    match parts.broker.unready() {
        reasons if reasons.is_empty() && parts.is_accepting.load(Ordering::Relaxed) => {
            (StatusCode::OK, "ready\n".to_owned())
        }
        reasons if reasons.is_empty() => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready: loading topic metadata\n".to_owned())
        }
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n"),
    }
}

/// Liveness check. It ignores other nodes, so that their failure does not get this node restarted.
async fn live() -> &'static str {
    "alive\n"
}

async fn metrics(parts: NodeHandles) -> Response {
    // Disk I/O must not block client tasks.
    match tokio::task::spawn_blocking(move || prometheus::encode(&parts.registry)).await {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// JSON for `duolog durability`.
async fn durability(parts: NodeHandles) -> String {
    let topics = parts.broker.topic_durability().into_iter().map(topic_report).collect();
    let report = NodeReport { node_id: parts.node_id, nodes: parts.nodes(), topics };
    serde_json::to_string(&report).expect("a report is plain data")
}

fn topic_report(topic: TopicDurability) -> TopicReport {
    let exposure = |Exposure { records, bytes, age_ms }| report::Exposure { records, bytes, age_ms };
    TopicReport {
        topic: topic.topic,
        durability: topic.durability.to_string(),
        acks_select_replication: topic.acks_select_replication,
        flush_ms: topic.flush_ms,
        replicas: topic.replicas,
        partitions: topic.partitions,
        partitions_led: topic.led.partitions,
        leader_loss: exposure(topic.led.leader_loss),
        power_loss: exposure(topic.led.power_loss),
    }
}

async fn state_hash(parts: NodeHandles, ConnectInfo(connection): ConnectInfo<LongRequests>) -> (StatusCode, String) {
    let _lasts = connection.begin();
    match tokio::task::spawn_blocking(move || parts.broker.state_hashes()).await {
        Ok(Ok(hashes)) => {
            let groups: serde_json::Map<String, serde_json::Value> = hashes
                .into_iter()
                .map(|(group, applied, hash)| {
                    (group.to_string(), serde_json::json!({"applied": applied, "hash": format!("{hash:016x}")}))
                })
                .collect();
            (StatusCode::OK, serde_json::json!({ "groups": groups }).to_string())
        }
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, error),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}
