//! The HTTP port: the admin API, the console, probes and metrics. See `docs/reference/http.md`.
//!
//! A request passes [`cross_site`] and [`access`] before its handler in [`api`] runs. A handler uses [`Calls`] for what only another
//! node knows.

mod access;
mod api;
mod audit;
mod console;
mod cross_site;
mod error;
mod extract;
mod host;
mod listener;
mod log_level;
mod probes;
mod routes;
mod shares;

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::FromRequestParts;
use axum::http::request;
use duolog_admin_api::ErrorCode;
pub use duolog_admin_api::{LogLevel, NodeSetting};
use duolog_broker::{Broker, CallService, Calls};
use duolog_frontend::listener::Port;
use duolog_link::Links;
use duolog_security::login::Authenticator;
use duolog_types::NodeId;
use futures_util::future::BoxFuture;
use prometheus_client::registry::Registry;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::api::backups::describe_backup;
pub use crate::api::losses::describe_lost_page;
use crate::error::ApiError;
pub use crate::log_level::LogLevelSwitch;
use crate::routes::Routes;

/// The settings of the HTTP front end.
pub struct HttpConfig {
    /// The directory whose disk the diagnostics describe.
    pub data_dir: PathBuf,
    /// How often RocketMQ clients refresh their routes.
    pub route_refresh_interval: Duration,
    /// Whether every address counts as loopback in the check of `Host`. A container's published port arrives at another address.
    pub is_development: bool,
    /// Whether `/metrics` needs no login.
    pub has_public_metrics: bool,
    /// The user that a new cluster creates.
    pub init_user: Option<String>,
    /// Has the schemas with which records are shown as JSON.
    pub schema_registry: Option<duolog_schemas::Registry>,
    /// The node's config as TOML without secrets, or why it has no such form.
    pub node_config: Result<String, String>,
    /// The same config, key by key.
    pub node_settings: Result<Vec<NodeSetting>, String>,
    /// The log level of the process.
    pub log_level: Arc<LogLevelSwitch>,
    /// Returns the recent log lines without secrets, oldest first.
    pub recent_log: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

/// Every route, and every call that nodes serve for each other.
fn routes() -> Routes {
    let mut routes = Routes::default();
    probes::add(&mut routes);
    api::add(&mut routes);
    console::add(&mut routes);
    routes
}

/// The OpenAPI document, as JSON.
pub fn openapi() -> &'static str {
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    DOCUMENT.get_or_init(|| routes().into_openapi().to_pretty_json().expect("the document is plain data") + "\n")
}

/// This node. As an extractor, it rejects a request until recovery completes.
#[derive(Clone)]
struct NodeHandles {
    broker: Broker,
    calls: Calls,
    links: Links,
    config: Arc<HttpConfig>,
    registry: Arc<Registry>,
    node_id: NodeId,
    is_accepting: Arc<AtomicBool>,
    authenticator: Arc<Authenticator>,
    /// `auth.init_user`, until the catalog is known to have a super user.
    awaited_user: Arc<Mutex<Option<String>>>,
}

/// The calls carry the API's types, which only JSON can decode.
impl CallService for NodeHandles {
    const RETRY_TIME: Duration = Duration::from_secs(3);
    type Error = ApiError;

    fn is_transient(error: &ApiError) -> bool {
        error.code == ErrorCode::Unavailable
    }

    fn encode<T: Serialize>(value: &T) -> Vec<u8> {
        serde_json::to_vec(value).expect("a call is plain data")
    }

    fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
        serde_json::from_slice(bytes).ok()
    }
}

/// State of the HTTP handlers. Empty until recovery completes.
#[derive(Clone, Default)]
pub struct HttpState(Arc<OnceLock<NodeHandles>>);

impl HttpState {
    /// Marks recovery as complete, and starts to serve other nodes' calls. `is_accepting` is set once the client ports are open.
    /// Must be called only once.
    pub fn open(
        &self,
        config: HttpConfig,
        broker: Broker,
        links: Links,
        registry: Arc<Registry>,
        authenticator: Arc<Authenticator>,
        is_accepting: Arc<AtomicBool>,
    ) {
        let node = NodeHandles {
            calls: broker.calls().clone(),
            node_id: broker.node_id(),
            broker,
            links,
            registry,
            is_accepting,
            authenticator,
            awaited_user: Arc::new(Mutex::new(config.init_user.clone())),
            config: Arc::new(config),
        };
        routes().register_calls(&Arc::new(node.clone()));
        assert!(self.0.set(node).is_ok(), "a node recovers once");
    }

    fn handles(&self) -> Result<&NodeHandles, ApiError> {
        self.0.get().ok_or_else(|| ApiError::new(ErrorCode::NotReady, "not ready: log recovery in progress"))
    }
}

impl FromRequestParts<HttpState> for NodeHandles {
    type Rejection = ApiError;

    async fn from_request_parts(_: &mut request::Parts, http_state: &HttpState) -> Result<Self, ApiError> {
        http_state.handles().cloned()
    }
}

/// Serves HTTP until aborted. Starts before recovery so that a liveness probe does not kill a recovering node.
pub fn serve(ports: Vec<Port>, connections_max: usize, http_state: HttpState) -> BoxFuture<'static, ()> {
    Box::pin(async move { listener::serve(ports, connections_max, routes().into_router(&http_state)).await })
}

/// This node's wall clock, in milliseconds since 1970.
fn now_ms() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    duolog_types::millis(elapsed)
}
