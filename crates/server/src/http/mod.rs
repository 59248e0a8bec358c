//! The HTTP API. [`routes`] lists its routes.

mod access;
mod listener;
mod routes;
mod transactions;
mod users;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use axum::Router;
use axum::extract::{Extension, FromRequestParts, Request};
use axum::http::{Method, StatusCode, header, request};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, any, on};
use duolog_broker::api::BrokerApi;
use duolog_broker::{AccessApi, Broker, Exposure, TopicDurability, prometheus};
use duolog_cli::report::{self, NodeHttp, NodeReport, TopicReport};
use duolog_frontend::listener::Port;
use duolog_security::login::Authenticator;
use duolog_security::secrets::SecretsKey;
use duolog_types::{DEFAULT_LISTENER, Protocol};
use prometheus_client::registry::Registry;

use crate::config::NodeConfig;
use crate::http::access::Caller;
use crate::http::listener::Connection;
use crate::http::routes::{Handler, ROUTES};

type HttpError = (StatusCode, String);

#[derive(Clone)]
struct NodeHandles {
    broker: Broker,
    registry: Arc<Registry>,
    node_id: u64,
    is_accepting: Arc<AtomicBool>,
    authenticator: Arc<Authenticator>,
    secrets_key: Option<SecretsKey>,
    has_public_metrics: bool,
    /// `auth.init_user`, until the catalog is known to have users.
    awaited_user: Arc<Mutex<Option<String>>>,
}

impl NodeHandles {
    /// HTTP addresses of the cluster members.
    fn nodes(&self) -> Vec<NodeHttp> {
        let nodes = self.broker.cluster().nodes.into_iter().filter_map(|node| {
            Some(NodeHttp { node_id: node.id.0, http: node.endpoint(Protocol::Http, DEFAULT_LISTENER)?.address() })
        });
        nodes.collect()
    }
}

/// State of the HTTP handlers. Empty until recovery completes.
#[derive(Clone, Default)]
pub struct HttpState(Arc<OnceLock<NodeHandles>>);

impl HttpState {
    /// Marks recovery as complete. `is_accepting` is set once the client ports are open. Must be called only once.
    pub fn open(
        &self,
        config: &NodeConfig,
        broker: Broker,
        registry: Arc<Registry>,
        authenticator: Arc<Authenticator>,
        is_accepting: Arc<AtomicBool>,
    ) {
        let opened = self.0.set(NodeHandles {
            broker,
            registry,
            node_id: config.node_id,
            is_accepting,
            authenticator,
            secrets_key: config.auth.secrets_key(),
            has_public_metrics: config.auth.public_metrics,
            awaited_user: Arc::new(Mutex::new(config.auth.init_user.clone())),
        });
        assert!(opened.is_ok(), "a node recovers once");
    }

    fn handles(&self) -> Result<&NodeHandles, (StatusCode, &'static str)> {
        self.0.get().ok_or((StatusCode::SERVICE_UNAVAILABLE, "not ready: log recovery in progress\n"))
    }
}

impl FromRequestParts<HttpState> for NodeHandles {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(_: &mut request::Parts, stage: &HttpState) -> Result<Self, Self::Rejection> {
        stage.handles().cloned()
    }
}

/// Serves HTTP until aborted. Starts before recovery so that a liveness probe does not kill a recovering node.
pub async fn serve(ports: Vec<Port>, connections_max: usize, stage: HttpState) {
    let guarded = |route: MethodRouter<HttpState>, permission| {
        route.layer(middleware::from_fn_with_state((stage.clone(), permission), access::guard))
    };
    let mut router = Router::new().fallback(guarded(any(async || StatusCode::NOT_FOUND), None));
    for &(method, path, permission, handler) in ROUTES {
        let method = if method == "GET" { MethodFilter::GET } else { MethodFilter::POST };
        router = router.route(path, guarded(route(method, handler), Some(permission)));
    }
    let router = router.layer(middleware::from_fn(reject_browser_writes)).with_state(stage);
    listener::serve(ports, connections_max, router).await;
}

fn route(method: MethodFilter, handler: Handler) -> MethodRouter<HttpState> {
    match handler {
        Handler::Health => on(method, health),
        Handler::Live => on(method, live),
        Handler::Metrics => on(method, metrics),
        Handler::Durability => on(method, durability),
        Handler::ListTransactions => on(method, transactions::list),
        Handler::DescribeKafkaTransaction => on(method, transactions::describe_kafka),
        Handler::AbortKafkaTransaction => on(method, transactions::abort_kafka),
        Handler::DescribeTransaction => on(method, transactions::describe),
        Handler::CommitTransaction => on(method, transactions::commit),
        Handler::RollBackTransaction => on(method, transactions::rollback),
        Handler::ListUsers => on(method, users::list),
        Handler::CreateUser => on(method, users::create),
        Handler::AlterUser => on(method, users::alter),
        Handler::DeleteUser => on(method, users::delete),
        Handler::StateHash => on(method, state_hash),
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
    let mut awaited = parts.awaited_user.lock().unwrap_or_else(PoisonError::into_inner);
    awaited.take_if(|name| parts.broker.user(name).is_ok());
    match parts.broker.unready() {
        reasons if reasons.is_empty() && awaited.is_some() => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready: creating the first user\n".to_owned())
        }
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
async fn durability(parts: NodeHandles, Extension(caller): Extension<Caller>) -> String {
    let topics = parts
        .broker
        .topic_durability()
        .into_iter()
        .filter(|topic| caller.sees(&topic.topic))
        .map(topic_report)
        .collect();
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

async fn state_hash(parts: NodeHandles, Extension(connection): Extension<Connection>) -> (StatusCode, String) {
    let _lasts = connection.long_requests.begin();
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
