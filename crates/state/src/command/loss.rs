//! Commands for the seal of a term and for loss reports.

use duolog_types::topology::ReplicaId;
use duolog_types::{Term, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::rows::{Evidence, Replay};

/// A change to the seal or the gaps of a data group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCommand {
    /// The leader may acknowledge uncommitted entries once it has applied this.
    Unseal {
        /// The proposer.
        leader: ReplicaId,
        /// Its clock.
        now: TimestampMs,
    },
    /// The leader acknowledges later entries only when they are committed.
    Seal,
    /// Lists the partitions of the pending gaps. It has the leader's clock.
    Measure(TimestampMs),
    /// Replaces the evidence of a term's gap.
    PutEvidence(Term, Evidence),
    /// Ends the alert for a term's gap.
    Dismiss(Term),
    /// Deletes all gaps, in a group that begins with the state of another one.
    Clear,
    /// Adds or replaces a replay of a gap's records. The response is `Unchanged` if it would duplicate them. From level 6.
    PutReplay {
        /// The term of the gap.
        term: Term,
        /// The topic that has lost the records.
        topic: TopicId,
        /// The replay.
        replay: Replay,
        /// Whether it may follow another replay into the original topic.
        may_repeat: bool,
    },
}
