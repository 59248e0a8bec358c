//! The store loses tiered objects whose records are all local. Those records must stay local until another object has them.

use std::collections::{BTreeMap, BTreeSet};

use duolog_state::rows::TopicRow;
use duolog_state::tables::MemoryTables;
use duolog_state::{StateError, reader};
use duolog_types::bucket::ObjectId;
use duolog_types::{Offset, TopicPartition};

use super::World;

impl World {
    /// Fails if a lost object is the only copy of a record. During the faults, it loses further objects.
    pub(super) fn check_last_copies(&mut self) -> duolog_simulator::Result {
        let states: Vec<_> =
            self.observer.topology.data_groups().filter_map(|group| self.newest_state(group)).collect();
        // Both sides of a split name the same objects, and either may have deleted its records.
        let topology = self.clients.cluster.topology();
        let knows_all = topology.running_split().is_none()
            && (topology.splits.children.is_empty() || states.len() == topology.data_groups().count());
        let mut needed = BTreeSet::new();
        for (tables, _) in &states {
            needed.extend(only_copies(tables)?.into_iter().filter_map(|(id, is_only_copy)| is_only_copy.then_some(id)));
        }
        let cluster = self.clients.cluster.clone();
        for (tables, prefix) in states {
            for (id, is_only_copy) in only_copies(&tables)? {
                let key = format!("{prefix}/data/{id}");
                if is_only_copy && cluster.bucket().lost.contains(&key) {
                    return Err(format!(
                        "at {} ms, the replicas have deleted records of the lost {key}",
                        self.now_ms()
                    )
                    .into());
                }
                if knows_all && !needed.contains(&id) && self.has_faults && self.random.one_in(3) {
                    cluster.bucket().lose(&key);
                }
            }
        }
        Ok(())
    }
}

/// Each object of a broker group, and whether it has a record that is not local.
fn only_copies(tables: &MemoryTables) -> Result<BTreeMap<ObjectId, bool>, StateError> {
    let mut objects = BTreeMap::new();
    for (topic, row) in reader::hosted_topics(tables)? {
        let TopicRow::Live { partitions, .. } = row else { continue };
        for partition in partitions.into_iter().map(|partition| TopicPartition { topic, partition }) {
            let Some(row) = reader::partition_row(tables, partition)? else { continue };
            reader::first_run(tables, partition, Offset(0), |run| {
                *objects.entry(run.object.id).or_default() |= run.base_offset.max(row.log_start) < row.local_start;
                false
            })?;
        }
    }
    Ok(objects)
}
