//! The assessment of a source: what a link would copy, what prevents it, and what differs here. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_admin_api::AssessmentSeverity::{self, Error, Note, Warning};
use duolog_admin_api::{AssessedTopic, Assessment, AssessmentFinding};
use duolog_broker::api::NewTopic;
use duolog_broker::{Broker, BrokerError};
use duolog_kafka_client::{ClientError, ClusterInfo, FetchLimits, Position, TopicInfo};
use kafka_protocol::ResponseError;

use crate::LinkError;
use crate::source::Source;
use crate::sync::acls::{is_copied, is_withheld, unreadable_acls, unsupported_acl};
use crate::sync::commits::{GROUPS_PER_BATCH, selected_groups, unreadable_offsets};
use crate::sync::configs::{self, Target, Translation};
use crate::sync::group_configs::{self, unreadable_group_configs};
use crate::sync::topics::{NAME_CONFLICT, TIMEOUT, TOPICS_PER_BATCH, is_broker_owned, unreadable_configs};

const FINDINGS_MAX: usize = 200;

const NO_TOPICS: &str = "no topic is selected: check that --topics is a regular expression such as orders|customers, and that the link's user has READ on the source's topics";
const NO_READ: &str = "the link's user may not read the records: grant it READ at the source, or use --exclude-topics";
const NO_DESCRIBE: &str =
    "sizes are unknown, and groups may be hidden: grant the link's user DESCRIBE on the source's cluster";
const NO_TOPIC_IDS: &str =
    "the source reports no topic ids, so the link may not notice a recreated topic: recreate none while it runs";
const BROKER_OWNED: &str = "dead-letter, retry and trace topics are not copied, because this cluster writes its own: drain them before the promotion";
const DUOLOG_STATE: &str = "pending delayed and half messages, single acknowledgements and the progress in lite topics are not copied: a fail-over loses them, and a planned promotion refuses while there are any";
const LAYOUT: &str = "this cluster lacks some of the topic's broker groups, so RocketMQ's queue selectors would choose other partitions: deploy it with the source's number of broker groups, or promote with --abandon queue-layout";
const GROUP_CONFIGS: &str = "the configs of groups are not copied: set them in this cluster";
const SHARE_GROUPS: &str =
    "the progress of share groups is copied only by a planned promotion: let them finish their backlog before it";
const STREAMS_GROUPS: &str =
    "Duolog lacks the streams rebalance protocol: the offsets are copied, but set group.protocol=classic";
const TRANSACTIONS: &str =
    "transactional ids are not copied: end their transactions before the promotion, and restart their producers";
const ACLS_COPIED: &str = "ACLs follow the source, including their revocation. Denials are copied, also one that stops the source's producers. Grants on the cluster are not, except IDEMPOTENT_WRITE";

/// Assesses the source with the link's patterns and login.
pub(crate) async fn assess(broker: &Broker, source: &Source) -> Result<Assessment, LinkError> {
    let cluster = source.cluster(None).await?;
    let mut assessor = Assessor {
        broker,
        source,
        reachable: BTreeSet::new(),
        sizes: BTreeMap::new(),
        replicas: 1,
        findings: BTreeMap::new(),
    };
    let groups = assessor.groups(&cluster).await?;
    assessor.nodes().await;
    let selected = assessor.select(&cluster);
    let mut topics = Vec::new();
    for batch in selected.chunks(TOPICS_PER_BATCH) {
        assessor.check_read(batch).await?;
        topics.extend(assessor.topics(batch).await?);
    }
    assessor.check_space(&topics).await;
    assessor.access(&topics).await;
    if cluster.is_duolog {
        assessor.report(Warning, DUOLOG_STATE, None);
        assessor.check_group_configs().await?;
    } else if !groups.is_empty() {
        assessor.report(Note, GROUP_CONFIGS, None);
    }
    let findings = assessor.into_findings();
    Ok(Assessment { source_cluster_id: cluster.id, source_nodes: cluster.nodes.len(), topics, groups, findings })
}

struct Assessor<'a> {
    broker: &'a Broker,
    source: &'a Source,
    /// The source's nodes that have responded.
    reachable: BTreeSet<i32>,
    /// The bytes of the largest replica, by topic and partition.
    sizes: BTreeMap<(String, i32), u64>,
    /// The replicas of a mirror.
    replicas: u16,
    findings: BTreeMap<(AssessmentSeverity, String), BTreeSet<String>>,
}

impl Assessor<'_> {
    fn report(&mut self, severity: AssessmentSeverity, message: impl Into<String>, resource: Option<&str>) {
        self.findings.entry((severity, message.into())).or_default().extend(resource.map(str::to_owned));
    }

    fn into_findings(self) -> Vec<AssessmentFinding> {
        let hidden = self.findings.len().saturating_sub(FINDINGS_MAX);
        let mut findings = Vec::new();
        for ((severity, message), resources) in self.findings.into_iter().take(FINDINGS_MAX) {
            findings.push(AssessmentFinding { severity, message, resources: Vec::from_iter(resources) });
        }
        if hidden > 0 {
            let message = format!("{hidden} more findings are not shown: assess fewer topics");
            findings.push(AssessmentFinding { severity: Note, message, resources: Vec::new() });
        }
        findings
    }

    /// Returns the groups whose offsets are copied. This is the first request to each advertised address.
    async fn groups(&mut self, cluster: &ClusterInfo) -> Result<Vec<String>, LinkError> {
        let mut all = BTreeSet::new();
        for (node, listing) in selected_groups(self.source, cluster).await {
            let groups = match listing {
                Ok(groups) => groups,
                Err(error) if error.code().is_some() => {
                    self.report(Warning, format!("cannot list the groups of the source's node {node}: {error}"), None);
                    Vec::new()
                }
                Err(error) => {
                    let remedy = "every node of this cluster must reach all of the source's advertised listeners";
                    self.report(Error, format!("the source's node {node} is unreachable: {error}; {remedy}"), None);
                    continue;
                }
            };
            self.reachable.insert(node);
            let mut names = Vec::new();
            for group in groups {
                match group.protocol_type.as_str() {
                    "share" => self.report(Warning, SHARE_GROUPS, Some(&group.name)),
                    "streams" => {
                        self.report(Warning, STREAMS_GROUPS, Some(&group.name));
                        names.push(group.name);
                    }
                    _ => names.push(group.name),
                }
            }
            for batch in names.chunks(GROUPS_PER_BATCH) {
                let results = self.source.client.group_offsets_at(node, batch).await?;
                for (name, result) in batch.iter().zip(results) {
                    if let Some(message) = result.as_ref().err().and_then(unreadable_offsets) {
                        self.report(Warning, message, Some(name));
                    }
                }
            }
            all.extend(names);
        }
        Ok(Vec::from_iter(all))
    }

    async fn check_group_configs(&mut self) -> Result<(), LinkError> {
        for batch in Vec::from_iter(group_configs::configured(self.source).await?).chunks(GROUPS_PER_BATCH) {
            for (name, configs) in batch.iter().zip(self.source.client.group_configs(batch, None).await?) {
                if let Err(error) = configs {
                    self.report(Error, unreadable_group_configs(&error), Some(name));
                }
            }
        }
        Ok(())
    }

    /// Reads the sizes and the transactional ids.
    async fn nodes(&mut self) {
        for node in self.reachable.clone() {
            match self.source.client.sizes_at(node).await {
                Ok(sizes) => {
                    for (partition, bytes) in sizes {
                        let largest = self.sizes.entry(partition).or_default();
                        *largest = bytes.max(*largest);
                    }
                }
                Err(error) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
                    self.report(Warning, NO_DESCRIBE, None);
                }
                Err(error) => self.report(Note, format!("sizes may be unknown: {error}"), None),
            }
            let ids = self.source.client.transactional_ids_at(node).await;
            self.report_each(TRANSACTIONS, ids);
        }
    }

    /// Warns of things that are not copied.
    fn report_each(&mut self, message: &str, names: Result<Vec<String>, ClientError>) {
        match names {
            Ok(names) => names.iter().for_each(|name| self.report(Warning, message, Some(name))),
            Err(_) => self.report(Note, format!("{message} (the source did not list them)"), None),
        }
    }

    fn select(&mut self, cluster: &ClusterInfo) -> Vec<TopicInfo> {
        let mut selected = Vec::new();
        for (name, topic) in &cluster.topics {
            match topic {
                Err(_) => self.report(Warning, "not assessed, because the source has no metadata now", Some(name)),
                Ok(topic) if !self.source.selects_topic(topic) => {}
                Ok(_) if is_broker_owned(name) => self.report(Warning, BROKER_OWNED, Some(name)),
                Ok(topic) => selected.push(topic.clone()),
            }
        }
        if selected.is_empty() {
            self.report(Warning, NO_TOPICS, None);
        }
        if selected.iter().any(|topic| topic.id.is_none()) {
            self.report(Warning, NO_TOPIC_IDS, None);
        }
        selected
    }

    /// Fetches from one partition of each topic. The permission is checked before the offset.
    async fn check_read(&mut self, topics: &[TopicInfo]) -> Result<(), LinkError> {
        let mut by_leader: BTreeMap<i32, Vec<Position>> = BTreeMap::new();
        for topic in topics {
            let mut leaders = topic.partitions.iter().filter_map(|of| Some((of.leader?, of.partition)));
            if let Some((leader, partition)) = leaders.find(|(leader, _)| self.reachable.contains(leader)) {
                let (topic, topic_id) = (topic.name.as_str().into(), topic.id);
                by_leader.entry(leader).or_default().push(Position {
                    topic,
                    topic_id,
                    partition,
                    leader_epoch: -1,
                    offset: 0,
                });
            }
        }
        for (leader, positions) in by_leader {
            let limits = FetchLimits { bytes_max: 1, partition_bytes_max: 1, wait: Duration::ZERO };
            let results = self.source.client.fetch_at(leader, &positions, limits).await?;
            for (position, result) in positions.iter().zip(results) {
                if result.is_err_and(|error| error.code() == Some(ResponseError::TopicAuthorizationFailed)) {
                    self.report(Error, NO_READ, Some(&position.topic));
                }
            }
        }
        Ok(())
    }

    async fn topics(&mut self, topics: &[TopicInfo]) -> Result<Vec<AssessedTopic>, LinkError> {
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let described = self.source.client.topic_configs(&names, None).await?;
        let offsets = self.count_offsets(topics).await?;
        let followed = self.source.client.topic_configs(&names, Some(&configs::keys())).await?;
        let target = Target::of(self.broker)?;
        let mut assessed = Vec::new();
        let mut mirrors = Vec::new();
        for ((topic, configs), followed) in topics.iter().zip(described).zip(followed) {
            let name = &topic.name;
            if let Some(message) = configs.as_ref().err().and_then(unreadable_configs) {
                self.report(Error, message, Some(name));
            }
            let is_described = followed.is_ok();
            let configs = configs.unwrap_or_default();
            let translation = Translation::new(&followed.unwrap_or_default(), &target, &[]);
            for (severity, message) in configs.iter().filter_map(|(key, config)| translation.difference(key, config)) {
                self.report(severity, message, Some(name));
            }
            if let Some(message) = translation.describe_unknown(None).filter(|_| is_described) {
                self.report(Warning, message, Some(name));
            }
            if translation.loses_layout {
                self.report(Warning, LAYOUT, Some(name));
            }
            mirrors.push(translation.new_topic(name, topic.partitions.len()));
            for message in translation.rejected {
                self.report(Warning, message, Some(name));
            }
            let mut sizes = topic.partitions.iter().map(|of| self.sizes.get(&(name.clone(), of.partition)));
            assessed.push(AssessedTopic {
                name: name.clone(),
                partitions: topic.partitions.len(),
                offsets: offsets.get(name).copied(),
                bytes: sizes.try_fold(0_u64, |sum, bytes| sum.checked_add(*bytes?)),
                compacted: configs.get("cleanup.policy").is_some_and(|policy| policy.value.contains("compact")),
            });
        }
        self.check_creation(topics, mirrors).await?;
        Ok(assessed)
    }

    /// Leaves out the topics for which it would wait until the timeout.
    async fn count_offsets(&mut self, topics: &[TopicInfo]) -> Result<BTreeMap<String, i64>, LinkError> {
        let mut names = Vec::new();
        let mut counts = BTreeMap::new();
        for topic in topics {
            if topic.partitions.iter().all(|of| of.leader.is_some_and(|leader| self.reachable.contains(&leader))) {
                names.push(topic.name.clone());
            } else {
                self.report(Warning, "a partition has no reachable leader at the source", Some(&topic.name));
            }
        }
        for (name, bounds) in self.source.client.bounds(&names).await? {
            if let Ok(bounds) = bounds {
                let spans = bounds.partitions.iter().map(|of| of.high_watermark.saturating_sub(of.log_start));
                counts.insert(name, spans.fold(0, i64::saturating_add));
            }
        }
        Ok(counts)
    }

    async fn check_creation(&mut self, topics: &[TopicInfo], mirrors: Vec<NewTopic>) -> Result<(), LinkError> {
        let results = self.broker.controller().create_topics(mirrors, TIMEOUT, true).await;
        for (topic, result) in topics.iter().zip(results) {
            let name = Some(topic.name.as_str());
            match result {
                Ok(created) => {
                    self.replicas = created.replication_factor.unsigned_abs();
                    let here = usize::from(self.replicas);
                    let there = topic.partitions.first().map_or(here, |partition| partition.replicas.len());
                    if here != there {
                        let message =
                            format!("the replication factor is {there} at the source, and {here} for all topics here");
                        self.report(if here < there { Warning } else { Note }, message, name);
                    }
                }
                Err(BrokerError::TopicExists(_)) => self.report(Error, NAME_CONFLICT, name),
                Err(error @ (BrokerError::RequestTimedOut(_) | BrokerError::Call(_))) => return Err(error.into()),
                Err(error) => self.report(Error, format!("cannot create the mirror: {error}"), name),
            }
        }
        Ok(())
    }

    async fn check_space(&mut self, topics: &[AssessedTopic]) {
        let bytes = topics.iter().filter_map(|topic| topic.bytes).fold(0, u64::saturating_add);
        let needed_mib = bytes.saturating_mul(self.replicas.into()) >> 20;
        if needed_mib == 0 {
            return;
        }
        let (nodes, _) = duolog_broker::admin::survey::survey(self.broker.operations()).await;
        let free_mib: u64 = nodes.values().map(|node| node.free_bytes >> 20).sum();
        if needed_mib > free_mib {
            let message = format!(
                "the mirrors' replicas need {needed_mib} MiB, and this cluster's disks have {free_mib} MiB free: add space, or select fewer topics"
            );
            self.report(Warning, message, None);
        }
    }

    /// Users, quotas and ACLs.
    async fn access(&mut self, topics: &[AssessedTopic]) {
        let users = self.source.client.scram_users().await;
        self.report_each("users are not copied: create them with `duolog user create`", users);
        let quotas = self.source.client.quota_entities().await;
        self.report_each("quotas are not copied: set them in this cluster", quotas);
        match (self.source.client.acls().await, self.source.link.copies_acls) {
            (Ok(acls), true) => {
                self.report(Warning, ACLS_COPIED, None);
                if !self.broker.authorizer().enforces_acls() {
                    self.report(
                        Warning,
                        "the copied ACLs have no effect until this cluster enables authorization",
                        None,
                    );
                }
                let mirrors = topics.iter().map(|topic| topic.name.clone()).collect();
                for acl in acls.iter().filter(|acl| is_copied(acl, &mirrors, |group| self.source.selects_group(group)))
                {
                    if is_withheld(acl, &self.source.link) {
                        let message = "grants to user groups are copied only with --group-acls";
                        self.report(Warning, message, Some(&acl.to_string()));
                    } else if let Err(error) = acl.check() {
                        self.report(Error, unsupported_acl(&error), Some(&acl.to_string()));
                    }
                }
            }
            (Err(error), true) => self.report(Error, unreadable_acls(&error), None),
            (Ok(acls), false) if !acls.is_empty() => {
                self.report(Warning, "the source has ACLs, which are copied only with --acls", None);
            }
            (_, false) => {}
        }
    }
}
