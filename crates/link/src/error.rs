//! The error of an operation on a link.

use duolog_broker::{BrokerError, CallError};
use duolog_kafka_client::ClientError;
use serde::{Deserialize, Serialize};

/// Why an operation failed. Each text is a whole message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LinkError {
    /// The link or the topic does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The state of this cluster or of the source forbids it.
    #[error("{0}")]
    Conflict(String),
    /// The source is unreachable, or has rejected a request.
    #[error("{0}")]
    Source(String),
    /// This cluster cannot serve it.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

impl From<ClientError> for LinkError {
    fn from(error: ClientError) -> Self {
        Self::Source(format!("source: {error}"))
    }
}

impl From<CallError> for LinkError {
    fn from(error: CallError) -> Self {
        Self::Broker(error.into())
    }
}
