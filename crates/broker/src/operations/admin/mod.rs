//! The operations of an administrator that span services or nodes.

pub mod append;
pub mod deferred;
pub(crate) mod expiry;
mod group_deletion;
pub mod health;
pub mod lite_topics;
pub mod recovery;
pub mod scan;
pub mod split;
pub mod stop_check;
pub mod survey;
pub mod transaction_mark;
pub mod transactions;
pub mod usage;

use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::{CallOptions, CallService};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::error::BrokerError;
use crate::metadata::image::TopicRef;
use crate::operations::Operations;
use crate::partition::read::list_offsets::OffsetQuery;
use crate::partition::read::reader::EpochCheck;

/// How long a leader waits for a topic or a partition that the calling node already has.
const CATALOG_LIMIT: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The service of an administrator's calls. The caller authorizes its client first.
pub struct Admin(Operations);

impl Admin {
    /// The options of a call that changes something.
    const CHANGE: CallOptions = CallOptions::at_most_once(Duration::from_secs(15));
}

impl CallService for Admin {
    const RETRY_TIME: Duration = Duration::from_secs(3);
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient() || matches!(error, BrokerError::NotEnoughReplicas { .. } | BrokerError::Storage(_))
    }
}

/// What each node lists.
#[derive(Clone, Serialize, Deserialize)]
pub struct Selection {
    /// `None` selects all topics.
    pub topic: Option<String>,
    /// The most rows per node.
    pub limit: usize,
}

pub(super) fn register_calls(operations: &Operations) {
    let calls = operations.calls();
    let admin = Arc::new(Admin(operations.clone()));
    calls.register::<append::Append>(&admin);
    calls.register::<deferred::ListHalf>(&admin);
    calls.register::<deferred::DescribeHalf>(&admin);
    calls.register::<deferred::EndHalf>(&admin);
    calls.register::<deferred::ResumeHalf>(&admin);
    calls.register::<deferred::ListDelayed>(&admin);
    calls.register::<lite_topics::ListLiteTopics>(&admin);
    calls.register::<scan::MarkedScan>(&admin);
    calls.register::<scan::ScanRequest>(&admin);
    calls.register::<survey::Report>(&admin);
    calls.register::<transactions::ListTransactions>(&admin);
    calls.register::<transactions::Describe>(&admin);
    calls.register::<transactions::Abort>(&admin);
    calls.register::<usage::MeasureUsage>(&admin);
    recovery::register_calls(operations);
}

/// Waits briefly until this node serves a partition that may be new.
async fn wait_for_partition(operations: &Operations, topic: TopicRef, partition: u32) -> Result<(), BrokerError> {
    let deadline = Instant::now() + CATALOG_LIMIT;
    loop {
        let number = partition.cast_signed();
        match operations
            .partitions()
            .list_offset(topic.clone(), number, OffsetQuery::Latest, EpochCheck::default())
            .await
        {
            Err(
                BrokerError::UnknownTopic(_)
                | BrokerError::UnknownTopicId(_)
                | BrokerError::UnknownPartition { .. }
                | BrokerError::LeaderNotAvailable,
            ) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            result => return result.map(drop),
        }
    }
}
