//! The pause of expiry, and what is deleted when it ends.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_state::command::{CatalogCommand, Command, Response};
use duolog_types::{BrokerGroupId, FlushPolicy, TopicPartition};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use crate::clock::{POLL_INTERVAL, deadline};
use crate::delivery::{idle_consumers, overdue_lite_topics};
use crate::error::{BrokerError, ItemResult};
use crate::group::{Coordinator, overdue_offsets};
use crate::operations::Operations;
use crate::partition::retention::overdue_records;
use crate::replica::{PARK_MAX, disk_read};

const TIMEOUT: Duration = Duration::from_secs(10);

/// What can be overdue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OverdueKind {
    /// The records of a topic.
    Records,
    /// The committed offsets of a consumer group.
    Offsets,
    /// The lite topics of a topic.
    LiteTopics,
    /// The half messages and prepared records of a topic.
    HalfMessages,
    /// The bytes of an object in the bucket that nothing names. It is listed only after a recovery.
    Object,
}

/// What has passed its time limit.
#[derive(Debug, Default)]
pub struct Overdue {
    /// By kind, and by the name of the topic, group or object.
    pub counts: BTreeMap<(OverdueKind, String), u64>,
    /// The broker groups that are not counted, one sentence each.
    pub warnings: Vec<String>,
}

impl Operations {
    /// Whether a restore, a recovery or an operator has paused all expiry by time.
    #[must_use]
    pub fn is_expiry_paused(&self) -> bool {
        self.replicas.is_expiry_paused()
    }

    /// Pauses or resumes expiry in the whole cluster.
    ///
    /// # Errors
    /// `InvalidRequest` during a recovery; `RequestTimedOut`.
    pub fn set_expiry_paused(&self, is_paused: bool) -> BoxFuture<'_, ItemResult<()>> {
        Box::pin(async move {
            let replicas = &self.replicas;
            let deadline = deadline(TIMEOUT);
            let command = Command::Catalog(CatalogCommand::SetExpiry { is_paused });
            let response = replicas.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline).await?;
            if let Response::Invalid(reason) = response {
                return Err(BrokerError::InvalidRequest(reason));
            }
            // The caller's next request to this node sees the change.
            while self.is_expiry_paused() != is_paused && tokio::time::Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        })
    }

    /// What the next checks delete, unless expiry is paused.
    ///
    /// # Errors
    /// This node has not loaded the catalog yet.
    pub fn overdue(&self) -> BoxFuture<'_, ItemResult<Overdue>> {
        Box::pin(async move {
            let groups = self.metadata.data_groups()?;
            let mut overdue = Overdue::default();
            let responses = join_all(groups.iter().map(|id| self.calls().call_leader(*id, FindOverdue(*id)))).await;
            for (id, response) in groups.iter().zip(responses) {
                match response {
                    Ok(found) => {
                        for (kind, name, count) in found {
                            *overdue.counts.entry((kind, name)).or_default() += count;
                        }
                    }
                    Err(error) => overdue.warnings.push(format!("broker group {id} is not counted: {error}")),
                }
            }
            if self.replicas.has_recovery_hold() {
                match self.bucket().unnamed_objects().await {
                    Ok(all) => {
                        overdue.counts.extend(all.into_iter().map(|(key, size)| ((OverdueKind::Object, key), size)))
                    }
                    Err(error) => overdue.warnings.push(format!("the bucket is not counted: {error}")),
                }
            }
            Ok(overdue)
        })
    }
}

/// Runs the scans of a data group at its leader, and deletes nothing.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindOverdue(BrokerGroupId);

impl Call for FindOverdue {
    const NAME: &'static str = "expiry.find_overdue";
    type Service = Operations;
    type Response = Vec<(OverdueKind, String, u64)>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(TIMEOUT)
    }

    async fn serve(self, services: &Operations) -> CallResult<Self> {
        let replica = services.replicas.get(self.0)?;
        replica.served_term(deadline(PARK_MAX)).await?;
        let now = replica.clock().now();
        let catalog = services.metadata.catalog();
        let retention = services.settings.offsets_retention;
        let mut offsets = overdue_offsets(&services.groups, &Coordinator::of(replica.clone()), now, retention).await?;
        let named = |kind, (partition, count): (TopicPartition, u64)| {
            Some((kind, catalog.by_id(partition.topic)?.row.name.clone(), count))
        };
        disk_read::cold(|| {
            offsets.extend(idle_consumers(&services.pop, &replica, now)?.into_iter().map(|(group, _)| (group, 1)));
            let mut found =
                Vec::from_iter(offsets.into_iter().map(|(group, count)| (OverdueKind::Offsets, group.0, count)));
            let records = overdue_records(&replica, now)?;
            found.extend(records.into_iter().filter_map(|count| named(OverdueKind::Records, count)));
            let lite_topics = overdue_lite_topics(&services.pop, &replica, now)?;
            found.extend(lite_topics.into_iter().filter_map(|count| named(OverdueKind::LiteTopics, count)));
            let half_messages = services.deferred.overdue(&replica, now)?;
            found.extend(half_messages.into_iter().map(|topic| (OverdueKind::HalfMessages, topic, 1)));
            Ok(found)
        })
        .await
    }
}
