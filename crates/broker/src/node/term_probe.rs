//! A view of leader terms for tests.

use std::sync::{Arc, Weak};

use duolog_types::BrokerGroupId;

use crate::node::Broker;
use crate::replica::term::LeaderTerm;

/// Observes a leader term without keeping it in memory.
pub struct TermProbe(Weak<LeaderTerm>);

impl TermProbe {
    /// The number of loaded pop queues; `None` once the term is freed. Each of its tasks holds it.
    #[must_use]
    pub fn queue_count(&self) -> Option<usize> {
        Some(self.0.upgrade()?.queues.all().len())
    }

    /// The running total of the rows that were read from the tables of the term's replica.
    #[must_use]
    pub fn rows_read(&self) -> Option<u64> {
        Some(self.0.upgrade()?.replica.tables().rows_read())
    }
}

impl Broker {
    /// The term that this node serves in a broker group.
    #[must_use]
    pub fn probe_term(&self, group: BrokerGroupId) -> Option<TermProbe> {
        Some(TermProbe(Arc::downgrade(&self.replicas.local(group)?.term()?)))
    }

    /// The rows that were read from the state of a broker group since it was opened.
    #[must_use]
    pub fn state_rows_read(&self, group: BrokerGroupId) -> Option<u64> {
        Some(self.replicas.local(group)?.tables().rows_read())
    }

    /// The names of the tasks that this node runs for a broker group.
    #[must_use]
    pub fn running_tasks(&self, group: BrokerGroupId) -> Vec<&'static str> {
        let Some(replica) = self.replicas.local(group) else { return Vec::new() };
        let mut names = replica.group().tasks().running();
        names.extend(replica.subscribe_term().borrow().iter().flat_map(|term| term.running_tasks()));
        names
    }
}
