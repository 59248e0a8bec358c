//! The description of an API: its key, versions, request schema and ordering class.

use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::messages::ApiKey;

use crate::protocol::schema::Schema;

/// Upper bound of the API keys, for arrays that are indexed by key.
pub(crate) const API_COUNT: usize = 128;

/// The name of an API key, for metrics.
pub(crate) fn api_name(key: usize) -> String {
    ApiKey::try_from(key as i16).map_or_else(|()| key.to_string(), |api| format!("{api:?}"))
}

/// An API as ApiVersions advertises it.
#[derive(Debug, Clone, Copy)]
pub struct SupportedApi {
    /// API key.
    pub key: ApiKey,
    /// Lowest version.
    pub version_min: i16,
    /// Highest version.
    pub version_max_inclusive: i16,
    /// What a client needs for a request.
    pub permissions: Permissions,
    pub(crate) name: &'static str,
    pub(crate) schema: &'static Schema,
    pub(crate) ordering: OrderingClass,
}

impl SupportedApi {
    /// Whether a request may be held until there are records, or until other members have joined.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
    }
}

/// What a client needs for a request of an API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permissions {
    /// Nothing: clients send the API before they authenticate.
    Open,
    /// All of these, on the resources that the plainest request names. The handler checks them. Other requests may need
    /// more, and some permissions have alternatives: see `docs/reference/kafka.md`.
    Checks(&'static [(AclResourceType, AclOperation)]),
}

/// When a request starts, relative to the earlier requests of its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrderingClass {
    /// Starts at once, before the next request is read.
    Immediate,
    /// Starts after the previous long-poll or large response is written.
    LongPoll,
    /// Like `LongPoll`, for a response that grows with the stored data or the cluster.
    Large,
    /// Like `Large`, and starts after earlier commits, so that a client reads its own commits.
    ReadOffsets,
    /// Starts after earlier commits, so that the last commit wins.
    Commit,
    /// Starts after earlier commits, so that a member that rejoins loses none.
    Join,
    /// Starts after earlier commits, which then survive a disconnect.
    Leave,
}

impl OrderingClass {
    pub(crate) fn is_large(self) -> bool {
        matches!(self, Self::Large | Self::ReadOffsets)
    }

    pub(crate) fn waits_for_commits(self) -> bool {
        matches!(self, Self::ReadOffsets | Self::Commit | Self::Join | Self::Leave)
    }

    /// A closing consumer may send its last commit and LeaveGroup without waiting for the responses.
    pub(crate) fn survives_disconnect(self) -> bool {
        matches!(self, Self::Commit | Self::Leave)
    }
}
