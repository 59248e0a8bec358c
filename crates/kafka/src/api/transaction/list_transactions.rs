//! ListTransactions (66), versions 0–2: the transactional ids that this node coordinates. Filters by state and producer
//! id (KIP-664), from version 1 by duration (KIP-994), and from version 2 by pattern (KIP-1152).

use std::collections::BTreeSet;

use duolog_broker::BrokerError;
use duolog_broker::api::{Pattern, TransactionView};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::api::OrderingClass;
use crate::protocol::convert::string;
use crate::protocol::error_codes::coordinator_error;
use crate::protocol::schema::{INT64, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// The state names that Kafka knows. The last two never match.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

impl Handler for ListTransactionsRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::TransactionalId, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("state_filters", Kind::Array(&Kind::String)),
            field("producer_id_filters", Kind::Array(&INT64)),
            field("duration_filter", INT64).from(1),
            field("transactional_id_pattern", Kind::String).from(2),
        ],
    };
    const ORDERING: OrderingClass = OrderingClass::Large;
    type Output = ListTransactionsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let failed = |code| ListTransactionsResponse::default().with_error_code(server.rejection(code, "").code);
        let filter = match Filter::new(&request) {
            Ok(filter) => filter,
            Err(code) => return failed(code),
        };
        // An empty list must not stand for ACLs that are still loading.
        if let Err(error) = server.is_allowed(context, Action::on_cluster(AclOperation::Describe)) {
            return failed(coordinator_error(&error));
        }
        let mut views = match server.broker.transactions().list_txns().await {
            Ok(views) => views,
            // Java's AdminClient retries only COORDINATOR_LOAD_IN_PROGRESS here.
            Err(BrokerError::CoordinatorNotAvailable) => return failed(ResponseError::CoordinatorLoadInProgress),
            Err(error) => return failed(coordinator_error(&error)),
        };
        views.retain(|view| server.is_visible(context, AclResourceType::TransactionalId, &view.producer.id.0));
        let now_ms = server.broker.clock().now().0;
        let listed = views.into_iter().filter(|view| filter.matches(view, now_ms)).map(|view| {
            TransactionState::default()
                .with_transactional_id(TransactionalId(string(view.producer.id.0)))
                .with_producer_id(ProducerId(view.producer.identity.id.0))
                .with_transaction_state(view.phase.name().into())
        });
        let unknown = filter.states.iter().filter(|state| !STATES.contains(state)).map(|state| string(*state));
        ListTransactionsResponse::default()
            .with_unknown_state_filters(unknown.collect())
            .with_transaction_states(listed.collect())
    }
}

/// An empty set, a negative duration and an absent pattern match everything.
struct Filter<'a> {
    states: BTreeSet<&'a str>,
    producer_ids: BTreeSet<i64>,
    longer_than_ms: i64,
    pattern: Option<Pattern>,
}

impl<'a> Filter<'a> {
    fn new(request: &'a ListTransactionsRequest) -> Result<Self, ResponseError> {
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let pattern = pattern.map(|pattern| Pattern::new(pattern).ok_or(ResponseError::InvalidRegularExpression));
        Ok(Self {
            states: request.state_filters.iter().map(|state| &**state).collect(),
            producer_ids: request.producer_id_filters.iter().map(|id| id.0).collect(),
            longer_than_ms: request.duration_filter,
            pattern: pattern.transpose()?,
        })
    }

    fn matches(&self, view: &TransactionView, now_ms: i64) -> bool {
        // As in Kafka, an id without a transaction has the start time −1.
        let duration_ms = now_ms - view.started.map_or(-1, |time| time.0);
        (self.states.is_empty() || self.states.contains(view.phase.name()))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&view.producer.identity.id.0))
            && (self.longer_than_ms < 0 || duration_ms > self.longer_than_ms)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(&view.producer.id.0))
    }
}
