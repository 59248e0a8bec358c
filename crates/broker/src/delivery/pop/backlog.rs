//! The node's limit on the deliveries that its pop queues hold in memory.
//!
//! At the limit, a queue that holds its equal share or more gets no new messages. Redeliveries and acknowledgements go on.
//! The limit is soft: it is checked periodically, a failed message splits its delivery, and a new leader loads what is stored.

use crate::delivery::PopService;

impl PopService {
    /// Sets the shares of the loaded queues. It is a task of the node.
    pub(crate) async fn limit_backlog(self) {
        let deliveries_max = self.settings.deliveries_max;
        let mut was_full = false;
        loop {
            tokio::time::sleep(self.settings.consumer_offset_interval).await;
            let queues: Vec<_> = self.replicas.terms().flat_map(|term| term.queues.all()).collect();
            let mut deliveries = 0_usize;
            let mut holders = 0_usize;
            for handle in &queues {
                let count = handle.lock().await.pop.deliveries().len();
                deliveries += count;
                holders += usize::from(count > 0);
            }
            let is_full = deliveries >= deliveries_max;
            if is_full && !was_full {
                tracing::warn!(
                    deliveries,
                    deliveries_max,
                    "too many unacknowledged deliveries: the largest queues get no new messages; fix their consumers, or raise memory.limit_bytes"
                );
            }
            let fair_share = is_full.then_some(deliveries_max.div_ceil(holders.max(1)));
            for handle in &queues {
                handle.lock().await.fair_share = fair_share;
            }
            was_full = is_full;
        }
    }
}
