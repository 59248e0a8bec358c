//! Outages of the bucket.

use super::{Ending, World};
use crate::bucket::Outage;

impl World {
    /// Accompanies some of the other faults.
    pub(super) fn disturb_bucket(&mut self) {
        let cluster = self.clients.cluster.clone();
        if !cluster.has_bucket() {
            return;
        }
        // A backup has about a hundred requests, so it rarely succeeds at the higher rates.
        cluster.bucket().mishap_one_in = Some(8 << self.random.below(6));
        if self.random.one_in(5) && cluster.bucket().outage.is_none() {
            let outage = Outage { node: self.random.one_in(3).then(|| self.some_node()), hangs: self.random.one_in(2) };
            let time = self.random.ms(300..6_000);
            self.log_fault(&format!("the bucket fails for {time:?}: {outage:?}"));
            self.count("fault: bucket outage");
            cluster.bucket().outage = Some(outage);
            self.end_after(time, Ending::Outage);
        }
    }
}
