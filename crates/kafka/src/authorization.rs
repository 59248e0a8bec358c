//! Permission checks of handlers. The broker's authorizer decides; `docs/reference/kafka.md` lists what each API needs.
//!
//! While authorization is off, no check allocates or locks.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use duolog_broker::BrokerError;
use duolog_broker::api::{ConsumerGroupDescription, ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;

use crate::protocol::api::{API_COUNT, api_name};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

/// By API key, for the audit log.
pub(crate) static API_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| (0..API_COUNT).map(api_name).collect());

impl ServerState {
    /// Checks an action that the client requested. Denials and administrative actions go to the audit log.
    ///
    /// # Errors
    /// `Unauthorized`. While this node is loading the ACLs, an error that clients of the request's API retry.
    pub(crate) fn authorize(&self, context: &RequestContext, action: Action<'_>) -> ItemResult<()> {
        let api = &API_NAMES[context.header.api_key as usize];
        match self.broker.authorizer().authorize(&context.session, action, api) {
            Ok(true) => Ok(()),
            Ok(false) => Err(BrokerError::Unauthorized(action.resource_type)),
            Err(_) => Err(loading(context)),
        }
    }

    /// Like [`Self::authorize`], but `alternative` suffices too. A denial names `action`.
    pub(crate) fn authorize_or(
        &self,
        context: &RequestContext,
        action: Action<'_>,
        alternative: Action<'_>,
    ) -> ItemResult<()> {
        if !self.is_allowed(context, action)? && self.is_allowed(context, alternative)? {
            return self.authorize(context, alternative);
        }
        self.authorize(context, action)
    }

    /// Like [`Self::authorize`], for a topic that may be named by id. An unknown id is `UnknownTopicId`.
    pub(crate) fn authorize_topic(
        &self,
        context: &RequestContext,
        operation: AclOperation,
        topic: &TopicRef,
    ) -> ItemResult<()> {
        match topic {
            TopicRef::Name(name) => self.authorize(context, Action::on_topic(operation, name)),
            TopicRef::Id(_) if !self.broker.authorizer().is_restricted(&context.session) => Ok(()),
            TopicRef::Id(id) => match self.broker.metadata().topic_name(*id) {
                Ok(name) => self.authorize(context, Action::on_topic(operation, &name)),
                Err(BrokerError::LeaderNotAvailable) => Err(loading(context)),
                Err(error) => Err(error),
            },
        }
    }

    /// Like [`Self::authorize`], but an operation on any one resource of a type suffices too.
    pub(crate) fn authorize_or_any(
        &self,
        context: &RequestContext,
        action: Action<'_>,
        operation: AclOperation,
        resource_type: AclResourceType,
    ) -> ItemResult<()> {
        if self
            .broker
            .authorizer()
            .is_allowed_on_any(&context.session, operation, resource_type)
            .map_err(|_| loading(context))?
        {
            return Ok(());
        }
        self.authorize(context, action)
    }

    /// As in Kafka, describing a group needs DESCRIBE on every topic of its assignments.
    pub(crate) fn authorize_assignments(
        &self,
        context: &RequestContext,
        group: &ConsumerGroupDescription,
    ) -> ItemResult<()> {
        let mut topics = BTreeSet::new();
        for member in &group.members {
            topics
                .extend(member.assigned.keys().chain(member.revoking.keys()).chain(&member.target).map(|at| at.topic));
        }
        for topic in topics {
            match self.authorize_topic(context, AclOperation::Describe, &TopicRef::Id(topic)) {
                Ok(()) | Err(BrokerError::UnknownTopicId(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Checks a request of an ACL API. As in Kafka, it fails while authorization is off, because no rule would be enforced.
    pub(crate) fn authorize_acl_api(&self, context: &RequestContext, operation: AclOperation) -> Result<(), Failure> {
        if !self.broker.authorizer().enforces_acls() {
            let message = "authorization is off, so no ACL is enforced: set auth.authorization_enabled on every node, \
                           or prepare the rules with `duolog acl`";
            return Err(self.rejection(ResponseError::SecurityDisabled, message));
        }
        self.authorize(context, Action::on_cluster(operation)).map_err(|error| self.failure(&error))
    }

    /// Checks an action without an audit event.
    ///
    /// # Errors
    /// As [`Self::authorize`] while this node is loading the ACLs.
    pub(crate) fn is_allowed(&self, context: &RequestContext, action: Action<'_>) -> ItemResult<bool> {
        self.broker.authorizer().is_allowed(&context.session, action).map_err(|_| loading(context))
    }

    /// Whether a listing may show a resource. It shows none while this node is loading the ACLs.
    pub(crate) fn is_visible(&self, context: &RequestContext, resource_type: AclResourceType, name: &str) -> bool {
        self.is_allowed(context, Action { operation: AclOperation::Describe, resource_type, name }) == Ok(true)
    }

    /// The client's operations on a resource, as a bit field of Kafka's codes (KIP-430).
    pub(crate) fn authorized_operations(
        &self,
        context: &RequestContext,
        resource_type: AclResourceType,
        name: &str,
    ) -> i32 {
        let mut bits = 0;
        for &operation in resource_type.operations() {
            if self.is_allowed(context, Action { operation, resource_type, name }) == Ok(true) {
                bits |= 1_i32 << operation.number();
            }
        }
        bits
    }

    /// The same for the cluster. As in Kafka, a client without DESCRIBE on the cluster sees none.
    pub(crate) fn cluster_operations(&self, context: &RequestContext) -> i32 {
        let describe = Action::on_cluster(AclOperation::Describe);
        match self.authorize(context, describe) {
            Ok(()) => self.authorized_operations(context, describe.resource_type, describe.name),
            Err(_) => 0,
        }
    }
}

/// Removes the items that fail a check, and returns each with its error.
pub(crate) fn take_denied<T>(items: &mut Vec<T>, mut check: impl FnMut(&T) -> ItemResult<()>) -> Vec<(T, BrokerError)> {
    let mut errors = Vec::new();
    let denied: Vec<T> =
        items.extract_if(.., |item| check(item).map_err(|error| errors.push(error)).is_err()).collect();
    denied.into_iter().zip(errors).collect()
}

/// The error for a request that arrives before this node has loaded the ACLs. Clients fail on codes that Kafka never
/// returns in an API, so it depends on the API.
fn loading(context: &RequestContext) -> BrokerError {
    match ApiKey::try_from(context.header.api_key) {
        Ok(
            ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::ShareFetch
            | ApiKey::ShareAcknowledge
            | ApiKey::ListOffsets
            | ApiKey::OffsetForLeaderEpoch
            | ApiKey::DeleteRecords
            | ApiKey::DescribeProducers
            | ApiKey::WriteTxnMarkers,
        ) => BrokerError::NotLeader { leader: None, epoch: None, cause: duolog_broker::NotLeaderCause::NotReady },
        Ok(ApiKey::Metadata | ApiKey::DescribeTopicPartitions) => BrokerError::LeaderNotAvailable,
        Ok(ApiKey::FindCoordinator | ApiKey::Heartbeat | ApiKey::SyncGroup | ApiKey::LeaveGroup) => {
            BrokerError::CoordinatorNotAvailable
        }
        Ok(
            ApiKey::JoinGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::OffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::OffsetDelete
            | ApiKey::ListGroups
            | ApiKey::DescribeGroups
            | ApiKey::ConsumerGroupDescribe
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::ShareGroupDescribe
            | ApiKey::DescribeShareGroupOffsets
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
            | ApiKey::DeleteGroups
            | ApiKey::InitProducerId
            | ApiKey::AddPartitionsToTxn
            | ApiKey::AddOffsetsToTxn
            | ApiKey::TxnOffsetCommit
            | ApiKey::EndTxn
            | ApiKey::DescribeTransactions
            | ApiKey::ListTransactions,
        ) => BrokerError::CoordinatorLoading,
        _ => BrokerError::RequestTimedOut("this node is still loading the ACLs; retry the request".to_owned()),
    }
}
