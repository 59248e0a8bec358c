//! The raise of the feature level during the faults. All nodes of a simulation have one build, so only chaos tests a rollback.

use std::time::Duration;

use duolog_simulator::Random;
use duolog_types::feature_level;

use super::World;
use crate::operator::{self, Command, Status};

/// The time limit for the raise after the faults have ended.
const LIMIT: Duration = Duration::from_secs(60);

impl World {
    /// Plans the raise in a third of the seeds. It has its own random numbers, so that the other seeds do not depend on it.
    pub(super) fn plan_upgrade(&mut self, seed: u64, load: Duration) -> Status {
        let (mut random, status) = (Random::new(seed ^ u64::from_be_bytes(*b"upgrades")), Status::default());
        if random.one_in(3) {
            // The cluster has formed, so it keeps its level.
            feature_level::enable_rehearsal();
            let delay = random.ms(0..load.as_millis() as u64 / 2 + 1);
            self.log_fault(&format!("the raise of the feature level begins in {} ms", delay.as_millis()));
            self.faults.insert("raises of the feature level", 1);
            status.replace(Some("no response yet".to_owned()));
            let raise = operator::run(self.clients.cluster.clone(), vec![Command::RaiseLevel], random, status.clone());
            self.sim.client(async move {
                tokio::time::sleep(delay).await;
                raise.await
            });
        }
        status
    }

    pub(super) fn finish_upgrade(&mut self, status: &Status) -> duolog_simulator::Result {
        let end = self.sim.elapsed() + LIMIT;
        self.steps(|world| status.borrow().is_some() && world.sim.elapsed() < end)?;
        status.take().map_or(Ok(()), |reason| Err(format!("the feature level was not raised: {reason}").into()))
    }
}
