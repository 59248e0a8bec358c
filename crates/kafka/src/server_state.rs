//! State shared by all handlers: broker, config, metrics and fetch sessions.

use std::ops::Deref;
use std::sync::Arc;

use duolog_broker::api::{GroupId, ItemResult};
use duolog_broker::{Broker, BrokerError, Quota};
use duolog_types::NodeId;
use kafka_protocol::messages;
use kafka_protocol::protocol::StrBytes;
use tokio::sync::OnceCell;

use crate::config::KafkaConfig;
use crate::fetch_sessions::FetchSessions;
use crate::metrics::KafkaMetrics;
use crate::protocol::api::SupportedApi;
use crate::protocol::convert::{KafkaCluster, group_id};
use crate::protocol::{error_codes, rejections};
use crate::request_context::RequestContext;

/// The error fields of a response.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) code: i16,
    pub(crate) message: Option<StrBytes>,
}

impl Failure {
    /// The fields of a success.
    pub(crate) const NONE: Self = Self { code: 0, message: None };
}

/// Shared by all connections; cheap to clone.
#[derive(Clone)]
pub(crate) struct ServerState(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) broker: Broker,
    /// The APIs that ApiVersions advertises.
    pub(crate) apis: &'static [SupportedApi],
    pub(crate) config: KafkaConfig,
    pub(crate) metrics: Arc<KafkaMetrics>,
    pub(crate) sessions: FetchSessions,
    /// Set once a listing of all topics has tried to create `__consumer_offsets`.
    pub(crate) offsets_topic_attempt: OnceCell<()>,
}

impl ServerState {
    pub(crate) fn new(broker: Broker, apis: &'static [SupportedApi], config: KafkaConfig) -> Self {
        let metrics = Arc::new(KafkaMetrics::default());
        let sessions = FetchSessions::new(config.fetch_sessions_max, metrics.clone());
        Self(Arc::new(Shared { broker, apis, config, metrics, sessions, offsets_topic_attempt: OnceCell::new() }))
    }

    /// The size limit of a response with records.
    pub(crate) fn fetch_bytes_max(&self, quota: Option<Quota>) -> i32 {
        // A larger response would be followed by a long pause.
        let burst_bytes = quota.map_or(i32::MAX, |quota| quota.burst_bytes().try_into().unwrap_or(i32::MAX));
        self.config.fetch_bytes_max.min(burst_bytes)
    }

    /// Maps an error to a Kafka code and message, and counts it.
    pub(crate) fn failure(&self, error: &BrokerError) -> Failure {
        self.rejection(error_codes::response_error(error), error.to_string())
    }

    /// Maps a result to an API's error code, and counts an error. Success is 0.
    pub(crate) fn error_code<T>(
        &self,
        result: &ItemResult<T>,
        code_of: impl FnOnce(&BrokerError) -> kafka_protocol::ResponseError,
    ) -> i16 {
        let Err(error) = result else { return 0 };
        let code = code_of(error);
        rejections::note(code, error);
        self.rejection(code, "").code
    }

    /// Returns the code and message of an error raised by the front end, and counts it.
    pub(crate) fn rejection(&self, code: kafka_protocol::ResponseError, message: impl Into<String>) -> Failure {
        let message: String = message.into();
        rejections::note(code, &message);
        let code = code.code();
        self.metrics.count_error(code);
        Failure { code, message: Some(StrBytes::from_string(message)) }
    }

    /// Returns the cluster view for a client: the reachable nodes, and those that the response needs. Admin clients query every
    /// listed node, and fail if one is dead. librdkafka sees all nodes, because its idempotent producer fails if one disappears.
    /// A node that cannot reach a majority lists all nodes, or its clients would never query another one.
    pub(crate) fn cluster(&self, context: &RequestContext, is_needed: impl Fn(NodeId) -> bool) -> KafkaCluster {
        let mut cluster = self.broker.metadata().cluster();
        let own = self.broker.node_id();
        let is_reachable = |id| id == own || self.broker.metadata().is_reachable(id);
        let reachable = cluster.nodes.iter().filter(|node| is_reachable(node.id)).count();
        if !context.is_librdkafka() && 2 * reachable > cluster.nodes.len() {
            let controller = cluster.controller;
            // A node that has just returned can be in sync before this node has probed it.
            let replication = self.broker.replication();
            let routes = || replication.group_ids().into_iter().map(|group| replication.route(group));
            // A leader counts as in sync even if it is dead.
            let is_in_sync = |id| routes().any(|route| route.leader != Some(id) && route.in_sync.contains(&id));
            cluster.nodes.retain(|node| {
                is_reachable(node.id) || is_in_sync(node.id) || Some(node.id) == controller || is_needed(node.id)
            });
        }
        KafkaCluster::of(cluster, own, context.listener())
    }

    /// Returns a member's effective group. In broadcasting mode each client has its own.
    pub(crate) fn member_group(&self, group: &messages::GroupId, context: &RequestContext) -> GroupId {
        self.broker.metadata().member_group(&group_id(group), &context.client_id())
    }
}

impl Deref for ServerState {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}
