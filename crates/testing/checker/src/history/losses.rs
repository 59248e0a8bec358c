//! The cluster's own loss reports at the end of a run.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Value;

/// The reports that name a topic of the run, and what the checker must know to check them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Losses {
    pub reports: Vec<Report>,
    /// The nodes that are still in the cluster.
    pub members: BTreeSet<u32>,
    /// Whether no Kafka topic ever permitted a weaker mode than that in the history.
    pub has_fixed_modes: bool,
    /// From this time on, the history has every unplanned fault.
    pub faults_known_since_ms: Option<u64>,
}

/// A report whose status is not "none".
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub id: String,
    pub is_rebuild: bool,
    /// The node whose term has ended. `None` for a rebuild and for merged reports.
    pub leader: Option<u32>,
    pub has_leader_responded: bool,
    pub window: Window,
    pub saved_on: Option<u32>,
    pub topics: Vec<ReportedTopic>,
}

/// A period on the history's clock, with both ends. The default is the whole run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    pub from_ms: u64,
    pub until_ms: Option<u64>,
}

/// The relation of the cluster time to the history's clock.
#[derive(Debug, Clone, Copy)]
pub struct ClusterTime {
    /// The Unix time at which the history began.
    pub origin_ms: i64,
    /// How wrong the time of a node can be.
    pub error_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedTopic {
    pub name: String,
    /// The weakest mode according to the report, as `async/sync`.
    pub durability: String,
    /// Whether the export claims to have every acknowledged record that is lost.
    pub is_complete: bool,
    pub partitions: Vec<ReportedPartition>,
    /// The saved records, or why they could not be read.
    pub export: Result<BTreeSet<Value>, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedPartition {
    pub partition: i32,
    pub first_offset: i64,
    /// The offset after the last saved record.
    pub end_offset: Option<i64>,
}

impl Report {
    /// Whether its leader is among `members`, and has yet to say what it has saved.
    pub fn awaits_leader(&self, members: &BTreeSet<u32>) -> bool {
        !self.has_leader_responded
            && self.leader.is_some_and(|leader| members.contains(&leader))
            && self.topics.iter().any(|topic| !topic.is_complete)
    }

    /// The topic, if the report says that a record at this position may be lost. `None` matches any partition or offset.
    pub fn find(&self, name: &str, partition: Option<i32>, offset: Option<i64>) -> Option<&ReportedTopic> {
        let topic = self.topics.iter().find(|topic| topic.name == name)?;
        let is_listed = topic.partitions.iter().any(|listed| {
            let end = listed.end_offset.filter(|_| topic.is_complete).unwrap_or(i64::MAX);
            partition.is_none_or(|partition| partition == listed.partition)
                && offset.is_none_or(|offset| (listed.first_offset..end).contains(&offset))
        });
        is_listed.then_some(topic)
    }
}

impl Window {
    pub fn overlaps(self, from_ms: u64, until_ms: u64) -> bool {
        self.from_ms <= until_ms && self.until_ms.is_none_or(|end_ms| from_ms <= end_ms)
    }
}

impl ClusterTime {
    /// The widest window that two cluster times can stand for.
    pub fn window(self, from_ms: i64, until_ms: Option<i64>) -> Window {
        let convert = |time_ms: i64| u64::try_from(time_ms - self.origin_ms).unwrap_or(0);
        Window {
            from_ms: convert(from_ms - self.error_ms),
            until_ms: until_ms.map(|until_ms| convert(until_ms + self.error_ms)),
        }
    }
}
