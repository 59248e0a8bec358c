//! Texts for the errors of openraft, whose own texts contain its types in debug format.

use openraft::errors::{ChangeMembershipError, ClientWriteError, Fatal};

use crate::types::type_config::TypeConfig;

pub(crate) fn write_error(error: &ClientWriteError<TypeConfig>) -> String {
    let text = match error {
        ClientWriteError::ForwardToLeader(_) => "this node is not the leader",
        ClientWriteError::LogEntryDiscarded(_) => "the leader changed before the commit was confirmed",
        ClientWriteError::PreconditionFailed(_) => "the leader, the log or the membership changed meanwhile",
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
            "another change of the membership is in progress"
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::UnsupportedMembershipTransition(_)) => {
            "the voters cannot change like this in one step"
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
            "the leader has not committed an entry yet"
        }
        ClientWriteError::ChangeMembershipError(other) => return other.to_string(),
    };
    text.to_owned()
}

/// The response to another replica's request that the Raft core has not handled.
pub(super) fn unavailable(error: impl ToString) -> tonic::Status {
    tonic::Status::unavailable(error.to_string())
}

/// Why a Raft core has stopped.
pub(crate) fn fatal(error: &Fatal<TypeConfig>) -> String {
    let text = error.to_string().replace(&format!("{}: ", std::any::type_name::<std::io::Error>()), "");
    // A storage error has no accessor for its cause. Its text is `when VERB SUBJECT: TYPE: CAUSE`.
    let has_fields = text.split(": ").next().is_some_and(|start| start.contains('('));
    match text.split_once(if has_fields { "): " } else { ": " }) {
        Some((_, cause)) => format!("storage error: {cause}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;
    use openraft::errors::ErrorSource;
    use openraft::impls::BoxedErrorSource;

    use super::*;

    #[test]
    fn storage_error_shows_only_its_cause() {
        let cause = || BoxedErrorSource::from_error(&std::io::Error::other("a (b): c"));
        for error in [StorageError::<TypeConfig>::write_logs(cause()), StorageError::read_log_at_index(7, cause())] {
            assert_eq!(fatal(&error.into()), "storage error: a (b): c");
        }
    }
}
