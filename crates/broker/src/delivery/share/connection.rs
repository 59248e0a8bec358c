//! Releases records whose member is gone: its session or its connection has ended, or its request was dropped.

use std::fmt;
use std::sync::OnceLock;

use duolog_types::{DeliveryId, TopicPartition};
use tokio::runtime::Handle;

use super::queue::ShareQueue;
use super::sessions::{Held, SessionKey};
use crate::delivery::PopService;

/// A client connection. Dropping it closes the share sessions that were opened on it, and releases their records.
#[derive(Default)]
pub struct ShareConnection(OnceLock<(u64, Box<PopService>, Handle)>);

impl ShareConnection {
    pub(super) fn id(&self, service: &PopService) -> u64 {
        self.0.get_or_init(|| (service.share_sessions.new_connection(), Box::new(service.clone()), Handle::current())).0
    }
}

impl fmt::Debug for ShareConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ShareConnection").field(&self.0.get().map(|(id, ..)| id)).finish()
    }
}

impl Drop for ShareConnection {
    fn drop(&mut self) {
        let Some((id, service, runtime)) = self.0.take() else { return };
        let closed = service.share_sessions.close_connection(id);
        runtime.spawn(async move {
            for (held, key) in closed {
                release(&service, &key, held).await;
            }
        });
    }
}

/// Releases the records of a closed session. After a failure, the next leader or the end of their locks releases them.
pub(super) async fn release(service: &PopService, (group, member): &SessionKey, held: Held) {
    let mut commits = Vec::new();
    for (partition, last) in held {
        let Ok(reader) = service.partitions.reader_by_id(partition) else { continue };
        let Ok(led) = ShareQueue::of(service, &reader, group).await else { continue };
        let released =
            led.change(service, &reader, |queue, config, now| queue.pop.release_member(&member.0, last, config, now));
        commits.extend(released.await.1);
    }
    for commit in commits {
        let _ = commit.wait().await;
    }
}

/// The deliveries of a response that is not returned yet. Dropping it undoes them.
pub(super) struct Unsent<'a> {
    pub(super) service: &'a PopService,
    pub(super) deliveries: Vec<(TopicPartition, ShareQueue, DeliveryId)>,
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        let deliveries = std::mem::take(&mut self.deliveries);
        let (false, Ok(runtime)) = (deliveries.is_empty(), Handle::try_current()) else { return };
        let service = self.service.clone();
        runtime.spawn(async move {
            for (partition, led, id) in deliveries {
                if let Ok(reader) = service.partitions.reader_by_id(partition) {
                    led.change(&service, &reader, |queue, _, _| queue.pop.undo_delivery(id)).await;
                }
            }
        });
    }
}
