//! What a link copies besides records, and its assessment of a source.

use duolog_admin_api::{AlterLink, Assessment, AssessmentSeverity, CreateLink};
use duolog_broker::api::{ConfigChange, ConfigEdit, GroupId, NewPartitions, OffsetCommits, PartitionOffset};
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{TIMEOUT, topic_ref, until};
use duolog_types::{Acl, AclFilter, AclOperation, AclResourceType, Offset};

use crate::fixture::{Cluster, Pair, SOURCE_PORT, SYNC_INTERVAL, TARGET_PORT, assert_contains, settle};

/// The link's user at a source without logins.
const USER: &str = "ANONYMOUS";

fn set_config(cluster: &Cluster, key: &str, value: &str) {
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set(key.to_owned(), value.to_owned())]);
    cluster.run(cluster.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
}

fn configs(cluster: &Cluster) -> String {
    let config = cluster.metadata().topic(&topic_ref("t")).unwrap().config;
    config.explicit().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

fn commit(cluster: &Cluster, group: &str, offset: i64) {
    let (topic, offset, metadata) = (topic_ref("t"), Offset(offset), "m".to_owned());
    let request = OffsetCommits {
        group: GroupId(group.to_owned()),
        member_id: None,
        instance_id: None,
        generation: -1,
        supports_member_epochs: false,
        retention_ms: None,
        partitions: vec![PartitionOffset { topic, partition: 0, offset, leader_epoch: None, metadata }],
    };
    cluster.run(cluster.groups().commit_offsets(request)).remove(0).unwrap();
}

/// The offset followed by its metadata; empty if there is none.
fn committed(cluster: &Cluster, group: &str) -> String {
    let mut offsets = cluster.run(cluster.groups().fetch_offsets(GroupId(group.to_owned()), None)).unwrap();
    offsets.pop().and_then(|of| of.committed).map(|of| format!("{}{}", of.offset.0, of.metadata)).unwrap_or_default()
}

fn assess(pair: &Pair, settings: AlterLink) -> Assessment {
    pair.target.run(pair.links[0].create(CreateLink { dry_run: true, ..Pair::request(settings) })).unwrap()
}

#[track_caller]
fn assert_finding(assessment: &Assessment, severity: AssessmentSeverity, part: &str, resources: &str) {
    let finding = assessment.findings.iter().find(|of| of.severity == severity && of.message.contains(part));
    assert_eq!(finding.map(|of| of.resources.join(" ")).as_deref(), Some(resources), "{:#?}", assessment.findings);
}

#[scenario]
fn configs_and_partitions_follow_but_durability_does_not() {
    let pair = Pair::start();
    set_config(&pair.source, "min.insync.replicas", "1");
    set_config(&pair.source, "retention.ms", "-1");
    let pair = pair.mirroring("a");
    assert_eq!(configs(&pair.target), "retention.ms=-1");
    set_config(&pair.target, "duolog.flush", "async");
    set_config(&pair.source, "retention.ms", "7200000");
    let growth = NewPartitions { topic: "t".to_owned(), count: 2, assignments: Vec::new() };
    pair.source.run(pair.source.controller().create_partitions(vec![growth], TIMEOUT, false)).remove(0).unwrap();
    until("the config is copied", || configs(&pair.target) == "duolog.flush=async retention.ms=7200000");
    until("the partition is added", || pair.target.bounds("t", 1).is_some());
}

#[scenario]
fn nothing_is_copied_from_a_recreated_topic() {
    let pair = Pair::start().mirroring("a b");
    pair.source.delete_topic("t");
    pair.source.create_topic("t", 2, &[("cleanup.policy", "compact")]);
    commit(&pair.source, "g", 1);
    settle();
    assert_eq!(configs(&pair.target), "");
    assert_eq!(committed(&pair.target, "g"), "");
    assert!(pair.target.bounds("t", 1).is_none());
}

#[scenario]
fn the_first_pass_copies_offsets() {
    let pair = Pair::start();
    pair.source.write("t", 0, "a");
    commit(&pair.source, "g", 1);
    pair.create(AlterLink { sync_interval_ms: Some(3_600_000), ..AlterLink::default() });
    until("the pass has ended", || pair.status().sync_age_ms.is_some());
    assert_eq!(committed(&pair.target, "g"), "1m");
}

#[scenario]
fn offsets_follow_until_the_group_commits_here() {
    let pair = Pair::start().mirroring("a b c");
    pair.alter(AlterLink { exclude_groups: Some("other".to_owned()), ..AlterLink::default() });
    settle();
    commit(&pair.source, "other", 1);
    for (offset, expected) in [(2, "2m"), (9, "3"), (1, "1m")] {
        commit(&pair.source, "g", offset);
        until(expected, || committed(&pair.target, "g") == expected);
    }
    commit(&pair.target, "g", 3);
    settle();
    assert_contains(&pair.promote("t").notes.join("\n"), "committed in this cluster");
    assert_eq!(committed(&pair.target, "g"), "3m");
    assert_eq!(committed(&pair.target, "other"), "");
}

#[scenario]
fn a_copied_offset_expires_only_when_the_source_has_none() {
    let source = Cluster::start::<1>(SOURCE_PORT, &|_, _| {});
    source.create_topic("t", 1, &[]);
    let target = Cluster::start::<1>(TARGET_PORT, &|settings, _| {
        settings.offsets_retention = 4 * SYNC_INTERVAL;
        settings.offsets_retention_check_interval = SYNC_INTERVAL / 4;
    });
    let pair = Pair::new(source, target).mirroring("a");
    commit(&pair.source, "g", 1);
    until("the offset is copied", || committed(&pair.target, "g") == "1m");
    for _ in 0..80 {
        pass(SYNC_INTERVAL / 10);
        assert_eq!(committed(&pair.target, "g"), "1m");
    }
    pair.source.run(pair.source.groups().delete_group(GroupId("g".to_owned()))).unwrap();
    until("the copy has expired", || committed(&pair.target, "g").is_empty());
}

#[scenario]
fn the_assessment_counts_and_names_conflicts_and_differences() {
    let pair = Pair::start();
    pair.source.write("t", 0, "a b");
    commit(&pair.source, "g", 1);
    pair.source.create_topic("u", 2, &[("cleanup.policy", "compact"), ("flush.ms", "5")]);
    pair.source.create_topic("%DLQ%g", 1, &[]);
    pair.target.create_topic("u", 1, &[]);
    let assessment = assess(&pair, AlterLink::default());
    let topics = assessment.topics.iter().map(|of| (of.name.as_str(), of.partitions, of.offsets, of.compacted));
    assert_eq!(Vec::from_iter(topics), [("t", 1, Some(2), false), ("u", 2, Some(0), true)]);
    assert!(assessment.topics[0].bytes > Some(0));
    assert_eq!(assessment.groups, ["g"]);
    assert_finding(&assessment, AssessmentSeverity::Error, "already exists", "u");
    assert_finding(&assessment, AssessmentSeverity::Warning, "dead-letter", "%DLQ%g");
    assert_finding(&assessment, AssessmentSeverity::Note, "flush.ms", "u");
    assert!(!pair.target.has_topic("t"));
}

#[scenario]
fn acls_are_copied_on_request_once_the_named_permissions_are_granted() {
    let source = Cluster::start::<1>(SOURCE_PORT, &|settings, _| settings.authorization_enabled = true);
    source.create_topic("t", 1, &[]);
    source.grant(USER, AclResourceType::Topic, "t", AclOperation::Describe);
    let pair = Pair::new(source, Cluster::start::<1>(TARGET_PORT, &|_, _| {}));
    let with_acls = AlterLink { acls: Some(true), ..AlterLink::default() };
    let assessment = assess(&pair, with_acls.clone());
    for (part, resources) in [("READ", "t"), ("DESCRIBE_CONFIGS", "t"), ("ACLs", "")] {
        assert_finding(&assessment, AssessmentSeverity::Error, part, resources);
    }
    pair.source.grant(USER, AclResourceType::Topic, "t", AclOperation::Read);
    pair.source.grant(USER, AclResourceType::Topic, "t", AclOperation::DescribeConfigs);
    pair.source.grant(USER, AclResourceType::Cluster, Acl::CLUSTER_NAME, AclOperation::Describe);
    pair.create(AlterLink::default());
    settle();
    let copied = || pair.target.run(pair.target.authorizer().acls(&AclFilter::default()));
    assert!(copied().is_empty());
    pair.alter(with_acls);
    until("the ACLs are copied", || !copied().is_empty());
    assert_eq!(Vec::from_iter(copied().into_iter().map(|acl| acl.name)), ["t"; 3]);
}
