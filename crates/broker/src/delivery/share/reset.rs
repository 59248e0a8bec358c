//! The push of a share group's reset from its coordinator to the leaders of the partitions.
//!
//! A partition ignores a state epoch that is not above its own. So a push may be repeated, also by a deposed coordinator.

use std::sync::Arc;
use std::time::Duration;

use duolog_leader::groups::Event;
use duolog_record::consumer_group::ShareReset;
use duolog_record::group::GroupId;
use duolog_state::reader;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::delivery::share::progress;
use crate::metadata::cache::MetadataCache;
use crate::replica::manager::ReplicaManager;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the event for the machine when each partition has applied the reset or is deleted. It never gives up.
pub(crate) fn push(
    replicas: Arc<ReplicaManager>,
    metadata: Arc<MetadataCache>,
    group: GroupId,
    ShareReset { state_epoch, mut offsets, .. }: ShareReset,
) -> BoxFuture<'static, Event> {
    Box::pin(async move {
        // An unknown topic is not enough, because the local catalog may lag.
        let is_deleted = |topic| matches!(reader::deleted_topic(&*replicas.system().tables(), topic), Ok(Some(_)));
        let mut is_logged = false;
        loop {
            let deadline = Instant::now() + ATTEMPT_TIMEOUT;
            let results = progress::reset(&replicas, &metadata, &group, state_epoch, &offsets, deadline).await;
            let mut failure = None;
            for ((at, offset), result) in std::mem::take(&mut offsets).into_iter().zip(results) {
                if result.is_err() && !is_deleted(at.topic) {
                    offsets.push((at, offset));
                    failure = result.err();
                }
            }
            let Some(error) = failure else { return Event::ShareResetPushed { group, state_epoch } };
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(share_group = %group, partitions = offsets.len(), %error, "retrying the reset of a share group");
            }
            sleep(RETRY_INTERVAL).await;
        }
    })
}
