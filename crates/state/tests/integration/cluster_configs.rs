//! Catalog commands for settings of the whole cluster.

use duolog_state::command::{CatalogCommand, Command, Response};
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, reader};
use duolog_types::{
    BrokerGroupId, FeatureLevel, LogIndex, QuotaEntity, QuotaKind, Term, TimestampMs, TopicConfig, TopicId, limits,
};

struct Catalog {
    machine: Machine<MemoryTables>,
    next: u64,
}

impl Catalog {
    /// An initialized catalog, at version 1.
    fn new() -> Self {
        let mut catalog = Self { machine: Machine::open(MemoryTables::new()).unwrap(), next: 0 };
        catalog.apply(CatalogCommand::InitCluster {
            cluster_id: "c".to_owned(),
            data_groups: vec![BrokerGroupId(1)],
            coordinator_slots: vec![BrokerGroupId(1); limits::COORDINATOR_SLOTS as usize],
        });
        catalog
    }

    fn apply(&mut self, command: CatalogCommand) -> Response {
        let body = Command::Catalog(command).encode(FeatureLevel::LATEST);
        let entry = AppliedEntry { index: LogIndex(self.next), term: Term(1), kind: EntryKind::Command, body };
        self.next += 1;
        self.machine.apply(&[entry]).unwrap().responses.pop().unwrap()
    }

    fn create(&mut self, id: u8, configs: &[(&str, &str)]) -> Response {
        self.apply(CatalogCommand::CreateTopic {
            name: format!("t{id}"),
            id: TopicId([id; 16]),
            partitions: vec![BrokerGroupId(1)],
            config: TopicConfig::new(configs.iter().copied()).unwrap(),
            timestamp: TimestampMs(0),
        })
    }

    fn put_defaults(&mut self, configs: &[(&str, &str)], expected_version: u64) -> Response {
        let defaults = TopicConfig::new(configs.iter().copied()).unwrap();
        self.apply(CatalogCommand::PutTopicDefaults { defaults, expected_version })
    }

    /// The retention time and the version of each topic.
    fn retentions(&self) -> Vec<(i64, u64)> {
        let topics = reader::topics(self.machine.tables()).unwrap();
        topics.into_iter().map(|(_, topic)| (topic.config.retention_ms().unwrap(), topic.version)).collect()
    }
}

#[test]
fn defaults_reach_existing_new_and_altered_topics() {
    let mut catalog = Catalog::new();
    catalog.create(1, &[]);
    catalog.create(2, &[("retention.ms", "7")]);
    assert_eq!(catalog.put_defaults(&[("retention.ms", "5")], 0), Response::TopicChanged { version: 4 });
    catalog.create(3, &[]);
    assert_eq!(catalog.retentions(), [(5, 4), (7, 3), (5, 5)]);
    let config = TopicConfig::default();
    catalog.apply(CatalogCommand::AlterTopicConfig { id: TopicId([2; 16]), config, expected_version: 3 });
    assert_eq!(catalog.retentions()[1], (5, 6));
    assert_eq!(catalog.put_defaults(&[], 0), Response::VersionConflict { found: 4, expected: 0 });
    catalog.put_defaults(&[], 4);
    assert_eq!(catalog.retentions(), [(604_800_000, 7); 3]);
}

#[test]
fn conflict_between_a_topic_and_the_defaults_changes_nothing() {
    let mut catalog = Catalog::new();
    catalog.create(1, &[]);
    catalog.create(2, &[("flush.messages", "1")]);
    let rejected = catalog.put_defaults(&[("duolog.flush", "async"), ("retention.ms", "5")], 0);
    assert!(matches!(&rejected, Response::Invalid(reason) if reason.starts_with("topic t2: ")), "{rejected:?}");
    assert_eq!(catalog.retentions(), [(604_800_000, 2), (604_800_000, 3)]);
    catalog.put_defaults(&[("min.insync.replicas", "2")], 0);
    assert!(matches!(catalog.create(3, &[("duolog.replication", "async")]), Response::Invalid(_)));
}

#[test]
fn tiering_excludes_present_and_earlier_compaction() {
    let (tiered, compact) = ([("remote.storage.enable", "true")], [("cleanup.policy", "compact")]);
    let is_rejected =
        |response| matches!(response, Response::Invalid(reason) if reason.contains("cleanup.policy=compact"));
    let mut catalog = Catalog::new();
    catalog.create(1, &[]);
    catalog.put_defaults(&compact, 0);
    assert!(is_rejected(catalog.create(2, &tiered)));
    assert_eq!(catalog.put_defaults(&[], 3), Response::TopicChanged { version: 4 });
    let (id, config) = (TopicId([1; 16]), TopicConfig::new(tiered).unwrap());
    assert!(is_rejected(catalog.apply(CatalogCommand::AlterTopicConfig { id, config, expected_version: 4 })));
    catalog.create(2, &tiered);
    assert!(is_rejected(catalog.put_defaults(&compact, 4)));
}

#[test]
fn quotas_change_per_key_and_an_entity_without_quotas_is_removed() {
    use QuotaKind::{Consume, Produce};
    let mut catalog = Catalog::new();
    let mut alter = |user: &str, changes: &[(QuotaKind, Option<u64>)]| {
        let entity = QuotaEntity::from_parts([(QuotaEntity::USER, Some(user))]).unwrap();
        let response = catalog.apply(CatalogCommand::AlterQuotas { entity, changes: changes.to_vec() });
        let quotas = reader::client_quotas(catalog.machine.tables()).unwrap();
        let rates: Vec<Vec<u64>> = quotas.iter().map(|(_, rates)| rates.values().copied().collect()).collect();
        (matches!(response, Response::AccessChanged { .. }), rates)
    };
    assert_eq!(alter("ann", &[(Produce, Some(1))]), (true, vec![vec![1]]));
    assert_eq!(alter("ann", &[(Consume, Some(2))]), (true, vec![vec![1, 2]]));
    assert_eq!(alter("ann", &[(Produce, None), (Consume, Some(0))]), (false, vec![vec![1, 2]]));
    assert_eq!(alter("", &[(Produce, Some(1))]), (false, vec![vec![1, 2]]));
    assert_eq!(alter("ann", &[(Produce, None), (Consume, None)]), (true, Vec::new()));
}

#[test]
fn message_groups_are_hashed_like_keys_unless_the_topic_sets_siphash() {
    let mut catalog = Catalog::new();
    catalog.create(2, &[]);
    catalog.create(3, &[("duolog.message.group.hash", "siphash")]);
    // This writes every row again.
    assert!(matches!(catalog.put_defaults(&[("retention.ms", "5")], 0), Response::TopicChanged { .. }));
    let topics = reader::topics(catalog.machine.tables()).unwrap();
    let hashes: Vec<_> = topics.iter().map(|(_, topic)| topic.config.group_hash().name()).collect();
    assert_eq!(hashes, ["murmur2", "siphash"]);
}
