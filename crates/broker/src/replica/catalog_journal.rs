//! The latest changes of the catalog. They let its readers do work in proportion to a change, not to the catalog.

use std::collections::{BTreeSet, VecDeque};

use duolog_state::CatalogChange;
use duolog_types::TopicId;

/// A reader that is further behind reads the whole catalog.
const CHANGES_MAX: usize = 16_384;

/// The changes of consecutive catalog versions. A change is recorded after the tables have it.
#[derive(Default)]
pub(crate) struct CatalogJournal {
    changes: VecDeque<CatalogChange>,
    /// The version of the last change; `None` if there was none since the tables were opened.
    version: Option<u64>,
}

/// What differs between two versions of the catalog.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CatalogDelta {
    /// The topics that were created, changed or deleted.
    pub(crate) topics: BTreeSet<TopicId>,
    pub(crate) has_group_configs: bool,
    /// Users, ACLs, quotas or links.
    pub(crate) has_access: bool,
}

impl CatalogJournal {
    pub(crate) fn record(&mut self, version: u64, change: CatalogChange) {
        if self.version.is_some_and(|last| last + 1 != version) {
            self.changes.clear();
        }
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
        self.version = Some(version);
    }

    /// The newest version, and the changes that lead to it from version `after`. `None` if anything may have changed.
    pub(crate) fn since(&self, after: u64) -> Option<(u64, CatalogDelta)> {
        let version = self.version?;
        Some((version, self.between(after, version)?))
    }

    /// The changes that lead from one version to another. `None` if anything may have changed.
    pub(crate) fn between(&self, after: u64, through_inclusive: u64) -> Option<CatalogDelta> {
        let newer = usize::try_from(self.version?.checked_sub(through_inclusive)?).ok()?;
        let end = self.changes.len().checked_sub(newer)?;
        let start = end.checked_sub(usize::try_from(through_inclusive.checked_sub(after)?).ok()?)?;
        let mut delta = CatalogDelta::default();
        for change in self.changes.range(start..end) {
            match change {
                CatalogChange::Topic(id) => {
                    delta.topics.insert(*id);
                }
                CatalogChange::GroupConfigs => delta.has_group_configs = true,
                CatalogChange::Access => delta.has_access = true,
                CatalogChange::Cluster => return None,
            }
        }
        Some(delta)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delta_is_exact_or_unknown() {
        let mut journal = CatalogJournal::default();
        assert_eq!(journal.since(0), None);
        for version in 5..=7_u8 {
            journal.record(version.into(), CatalogChange::Topic(TopicId([version; 16])));
        }
        journal.record(8, CatalogChange::Cluster);
        for (after, through, expected) in [
            (4, 7, Some(vec![5, 6, 7])),
            (5, 6, Some(vec![6])),
            (8, 8, Some(vec![])),
            (3, 7, None),
            (7, 8, None),
            (8, 9, None),
            (7, 6, None),
        ] {
            let ids = |delta: CatalogDelta| delta.topics.iter().map(|id| id.0[0]).collect::<Vec<u8>>();
            assert_eq!(journal.between(after, through).map(ids), expected, "{after} to {through}");
        }
    }

    #[test]
    fn old_changes_and_those_before_a_gap_are_forgotten() {
        let mut journal = CatalogJournal::default();
        let last = CHANGES_MAX as u64 + 1;
        (1..=last).for_each(|version| journal.record(version, CatalogChange::Access));
        assert!(journal.since(0).is_none() && journal.since(1).is_some());
        journal.record(last + 2, CatalogChange::Access);
        assert!(journal.since(last).is_none() && journal.since(last + 1).is_some());
    }
}
