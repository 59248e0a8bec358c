//! Consumer groups on a real node, across restarts.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::{
    Acks, ConfigEdit, GroupError, GroupId, HeartbeatRequest, JoinReply, JoinRequest, LeaveRequest, LeavingMember,
    MemberId, MemberProtocol, OffsetCommits, PartitionOffset, ProducePartition, SyncRequest, TopicRef,
};
use duolog_broker::resources::PoolKind;
use duolog_raft::types::type_config::Proposal;
use duolog_record::BatchBuilder;
use duolog_record::group::{CommittedOffset, OffsetCommit};
use duolog_simulator::{Executor, pass, scenario};
use duolog_state::EntryKind;
use duolog_state::command::{Command, GroupCommand};
use duolog_types::{
    BrokerGroupId, FeatureLevel, FlushPolicy, LeaderEpoch, Offset, TimestampMs, TopicPartition, TransactionOutcome,
    TransactionVersion,
};

use crate::background::{quiet, rows_per_item, rows_read_in};
use crate::common::{Node, TIMEOUT, until};
use crate::transactions::Producer;

fn join_of(group: &str) -> JoinRequest {
    JoinRequest {
        group: GroupId(group.to_owned()),
        member_id: None,
        instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![MemberProtocol { name: "range".to_owned(), metadata: Bytes::from_static(b"topics") }],
        uuid: String::new(),
        requires_member_id: false,
        supports_skipping_assignment: true,
    }
}

fn sync_of(group: &str, joined: &JoinReply, assignment: &'static [u8]) -> SyncRequest {
    SyncRequest {
        group: GroupId(group.to_owned()),
        member_id: joined.member_id.clone(),
        instance_id: None,
        generation: joined.generation,
        protocol_type: Some("consumer".to_owned()),
        protocol_name: Some("range".to_owned()),
        assignments: vec![(joined.member_id.clone(), Bytes::from_static(assignment))],
    }
}

impl Node {
    pub fn join(&self, group: &str) -> JoinReply {
        self.runtime.block_on(self.broker.groups().join_group(join_of(group), None)).unwrap()
    }

    pub fn sync(&self, group: &str, joined: &JoinReply, assignment: &'static [u8]) -> Bytes {
        self.runtime
            .block_on(self.broker.groups().sync_group(sync_of(group, joined, assignment), None))
            .unwrap()
            .assignment
    }

    fn beat(&self, group: &str, member_id: &MemberId, generation: i32) -> Result<(), BrokerError> {
        let (group, member_id) = (GroupId(group.to_owned()), member_id.clone());
        let request = HeartbeatRequest { group, member_id, instance_id: None, generation };
        self.runtime.block_on(self.broker.groups().heartbeat(request))
    }

    pub fn leave(&self, group: &str, member_id: &MemberId) -> Vec<Result<(), BrokerError>> {
        let members = vec![LeavingMember { member_id: Some(member_id.clone()), instance_id: None }];
        let request = LeaveRequest { group: GroupId(group.to_owned()), members };
        self.runtime.block_on(self.broker.groups().leave_group(request)).unwrap()
    }

    /// Commits as a member, or as a client without group management.
    fn commit_offsets(
        &self,
        group: &str,
        member: Option<&JoinReply>,
        partitions: &[(&str, i32, i64)],
    ) -> Vec<Result<(), BrokerError>> {
        self.commit_with(group, member, partitions, LeaderEpoch(1))
    }

    fn commit_with(
        &self,
        group: &str,
        member: Option<&JoinReply>,
        partitions: &[(&str, i32, i64)],
        leader_epoch: LeaderEpoch,
    ) -> Vec<Result<(), BrokerError>> {
        let partitions = partitions.iter().map(|(topic, partition, offset)| PartitionOffset {
            topic: TopicRef::Name((*topic).to_owned()),
            partition: *partition,
            offset: Offset(*offset),
            leader_epoch: Some(leader_epoch),
            metadata: format!("at {offset}"),
        });
        let request = OffsetCommits {
            retention_ms: None,
            group: GroupId(group.to_owned()),
            member_id: member.map(|joined| joined.member_id.clone()),
            instance_id: None,
            generation: member.map_or(-1, |joined| joined.generation),
            supports_member_epochs: false,
            partitions: partitions.collect(),
        };
        self.runtime.block_on(self.broker.groups().commit_offsets(request))
    }

    /// Offset and metadata per partition that has a committed offset.
    fn committed_offsets(&self, group: &str, request: Option<&[(&str, i32)]>) -> Vec<(String, i32, i64, String)> {
        let named = |(topic, partition): &(&str, i32)| (TopicRef::Name((*topic).to_owned()), *partition);
        let request = request.map(|request| request.iter().map(named).collect());
        let found =
            self.runtime.block_on(self.broker.groups().fetch_offsets(GroupId(group.to_owned()), request)).unwrap();
        let committed = found.into_iter().filter_map(|found| {
            let TopicRef::Name(name) = found.topic else { panic!("offsets come by name") };
            found.committed.map(|committed| (name, found.partition, committed.offset.0, committed.metadata))
        });
        committed.collect()
    }

    fn produce_records(&self, topic: &str, partition: i32, records: usize) {
        let mut batch = BatchBuilder::new();
        for _ in 0..records {
            batch.push(TimestampMs(-1), None, Some(b"value")).unwrap();
        }
        let records = batch.build().unwrap().into_bytes();
        let request =
            ProducePartition { topic: TopicRef::Name(topic.to_owned()), partition, records, is_pipelined: false };
        let produced = self.runtime.block_on(self.broker.partitions().produce(
            vec![request],
            Acks::All { timeout: TIMEOUT },
            Default::default(),
        ));
        assert!(produced[0].is_ok(), "{produced:?}");
    }

    /// The labels and the value of each lag.
    fn lags(&self) -> Vec<String> {
        let metrics = self.broker.operations().render_metrics();
        assert!(metrics.contains("\nduolog_consumer_group_lag_cut 0\n"), "{metrics}");
        let lags = metrics.lines().filter_map(|line| line.strip_prefix("duolog_consumer_group_lag{"));
        let mut lags: Vec<String> = lags.map(str::to_owned).collect();
        lags.sort();
        lags
    }

    /// The lag in time of group "g" in topic "t", in whole minutes.
    fn lag_minutes(&self) -> u64 {
        let metrics = self.broker.operations().render_metrics();
        let name = "duolog_consumer_group_lag_seconds{group=\"g\",topic=\"t\"} ";
        metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse::<u64>().unwrap() / 60
    }

    fn truncated_offsets(&self) -> u64 {
        let metrics = self.broker.operations().render_metrics();
        let lines = metrics.lines().filter(|line| line.starts_with("duolog_group_offsets_pulled_back_total{"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }
}

#[scenario]
fn coordinator_failover_causes_no_rebalance() {
    let node = Node::with_topic(&[]);
    let joined = node.join("g");
    assert_eq!((joined.generation, &joined.leader, joined.members.len()), (1, &joined.member_id, 1));
    assert!(joined.member_id.0.starts_with("client-"), "{joined:?}");
    assert_eq!(node.sync("g", &joined, b"mine"), Bytes::from_static(b"mine"));
    // The same partition twice: the later commit wins.
    let commits = [("t", 0, 5), ("no", 0, 1), ("t", 2, 1), ("t", 0, 0), ("t", 1, 0)];
    let unknown = |partition| BrokerError::UnknownPartition { topic: "t".to_owned(), partition };
    let expected = [Ok(()), Err(BrokerError::UnknownTopic("no".to_owned())), Err(unknown(2)), Ok(()), Ok(())];
    assert_eq!(node.commit_offsets("g", Some(&joined), &commits), expected);
    assert_eq!(node.commit_offsets("g", None, &[("t", 0, 0)]), [Err(GroupError::UnknownMemberId.into())]);
    assert_eq!(node.commit_offsets("alone", None, &[("t", 1, 0)]), [Ok(())]);

    let node = node.restart();
    assert_eq!(node.beat("g", &joined.member_id, 1), Ok(()));
    assert_eq!(node.beat("g", &joined.member_id, 2), Err(GroupError::IllegalGeneration.into()));
    assert_eq!(node.sync("g", &joined, b"ignored"), Bytes::from_static(b"mine"));
    let at = |partition| ("t".to_owned(), partition, 0, "at 0".to_owned());
    assert_eq!(node.committed_offsets("g", None), [at(0), at(1)]);
    assert_eq!(node.committed_offsets("g", Some(&[("t", 1), ("no", 0), ("t", 7), ("t", 0)])), [at(1), at(0)]);
    assert_eq!(node.committed_offsets("alone", None), [at(1)]);
    assert_eq!(node.committed_offsets("unknown", Some(&[("t", 0)])), []);
    assert_eq!(node.leave("g", &joined.member_id), [Ok(())]);
    assert_eq!(node.beat("g", &joined.member_id, 1), Err(GroupError::UnknownMemberId.into()));
    assert_eq!(node.join("g").generation, 3, "the empty group is a generation too");
    assert_eq!(node.truncated_offsets(), 0);
}

/// The client-facing tasks run on this thread and stall with it. After the stall, the member's request is queued and
/// its deadline has passed. Timers are polled after each task, so the deadline fires before the request is handled.
#[test]
fn request_queued_during_stall_precedes_expired_deadline() {
    const REBALANCE_TIMEOUT_MS: u32 = 500;
    let runtime = tokio::runtime::Builder::new_current_thread().event_interval(1).enable_all().build().unwrap();
    let node = Node::start_by(|settings, options| {
        let broker = duolog_broker::Broker::start(settings, options, runtime.handle()).unwrap();
        runtime.block_on(duolog_test_broker::eventually("the node is ready", || broker.is_ready()));
        (broker, Executor::Threads(runtime))
    });
    // A member that does not sync within this time is removed.
    let request = JoinRequest { rebalance_timeout_ms: REBALANCE_TIMEOUT_MS, ..join_of("g") };
    let joined = node.runtime.block_on(node.broker.groups().join_group(request, None)).unwrap();
    std::thread::sleep(2 * Duration::from_millis(u64::from(REBALANCE_TIMEOUT_MS)));
    let (broker, request) = (node.broker.clone(), sync_of("g", &joined, b"mine"));
    let synced = node
        .runtime
        .block_on(async { tokio::spawn(async move { broker.groups().sync_group(request, None).await }).await });
    assert_eq!(synced.unwrap().map(|reply| reply.assignment), Ok(Bytes::from_static(b"mine")));
}

#[scenario]
fn waiting_join_releases_memory_permit() {
    let node = Node::start();
    let joined = node.join("g");
    node.sync("g", &joined, b"mine");
    let share = node.broker.resources().unlisted().count(PoolKind::Requests, 1);
    let broker = node.broker.clone();
    // The existing member has not rejoined yet.
    let waits = node.runtime.spawn(async move { broker.groups().join_group(join_of("g"), Some(share)).await });
    until("the permit is released", || node.broker.resources().usage(PoolKind::Requests).reserved_bytes == 0);
    assert!(!waits.is_finished());
}

/// Kafka 4.4.0 returns such an offset too. A consumer commits one after its topic was recreated.
#[scenario]
fn offset_beyond_log_end_is_returned_unchanged() {
    let node = Node::with_topic(&[]);
    let epoch = node.broker.metadata().topic(&TopicRef::Name("t".to_owned())).unwrap().partitions[1].leader_epoch;
    assert_eq!(node.commit_offsets("g", None, &[("t", 0, 7)]), [Ok(())]);
    assert_eq!(node.commit_with("g", None, &[("t", 1, 9)], epoch), [Ok(())]);
    let expected = [("t".to_owned(), 0, 7, "at 7".to_owned()), ("t".to_owned(), 1, 9, "at 9".to_owned())];
    assert_eq!(node.committed_offsets("g", None), expected);
    assert_eq!(node.truncated_offsets(), 0);
}

#[scenario]
fn offset_beyond_epoch_end_is_truncated_on_first_fetch() {
    let node = Node::start_small();
    node.create_topic("t", &[]);
    node.produce_records("t", 0, 5);
    let epoch = node.broker.metadata().topic(&TopicRef::Name("t".to_owned())).unwrap().partitions[0].leader_epoch;
    assert_eq!(node.commit_with("g", None, &[("t", 0, 5)], epoch), [Ok(())]);
    // This group has never read the topic. It commits the position that it had in a deleted one of the same name.
    assert_eq!(node.commit_with("old", None, &[("t", 0, 100)], epoch), [Ok(())]);
    // As if the consumer had read two more records, and the restart had lost them.
    assert_eq!(node.commit_with("g", None, &[("t", 0, 7)], epoch), [Ok(())]);
    let node = node.restart_small();
    until("the partition has a new leader epoch", || {
        node.broker
            .metadata()
            .topic(&TopicRef::Name("t".to_owned()))
            .is_ok_and(|topic| topic.partitions[0].leader_epoch > epoch)
    });
    for _ in 0..2 {
        assert_eq!(node.committed_offsets("g", None), [("t".to_owned(), 0, 5, "at 7".to_owned())]);
        assert_eq!(node.committed_offsets("old", None), [("t".to_owned(), 0, 100, "at 100".to_owned())]);
    }
    assert_eq!(node.truncated_offsets(), 1);
}

/// Sarama 1.41 and kafka-go send epoch 0 with every offset.
#[scenario]
fn epoch_0_never_truncates_offset() {
    let node = Node::with_topic(&[]);
    node.produce_records("t", 0, 5);
    assert_eq!(node.commit_with("g", None, &[("t", 0, 5)], LeaderEpoch(0)), [Ok(())]);
    let found = node.runtime.block_on(node.broker.groups().fetch_offsets(GroupId("g".to_owned()), None)).unwrap();
    let committed = found[0].committed.as_ref().unwrap();
    assert_eq!((committed.offset, committed.leader_epoch), (Offset(5), Some(LeaderEpoch(0))));
    assert_eq!(node.truncated_offsets(), 0);
}

/// "No committed offset" would reset the consumer to the end or the start.
#[scenario]
fn coordinator_with_stale_metadata_never_reports_missing_offset() {
    let node = Node::with_topic(&[]);
    let topic = node.broker.metadata().topic(&TopicRef::Name("t".to_owned())).unwrap().id;
    // As if committed through another coordinator, whose catalog had more partitions.
    let partition = TopicPartition { topic, partition: 100 };
    let committed = CommittedOffset {
        is_epoch_stale: false,
        expire_timestamp: None,
        offset: Offset(500),
        leader_epoch: None,
        metadata: String::new(),
        commit_timestamp: TimestampMs(1),
    };
    let commit = OffsetCommit { group: GroupId("g".to_owned()), offsets: vec![(partition, committed)] };
    let body = Command::Groups(GroupCommand::CommitOffsets(commit)).encode(FeatureLevel::LATEST);
    for group in (1..).map_while(|id| node.broker.replication().group(BrokerGroupId(id))) {
        let proposal = Proposal { kind: EntryKind::Command, flush: FlushPolicy::Now, body: body.clone() };
        node.runtime.block_on(async {
            let term = group.leadership().borrow().term;
            group.propose_as(term, proposal).await.unwrap().await.unwrap().unwrap();
        });
    }
    for request in [None, Some(vec![(TopicRef::Name("t".to_owned()), 100)])] {
        let found = node.runtime.block_on(node.broker.groups().fetch_offsets(GroupId("g".to_owned()), request));
        assert_eq!(found, Err(BrokerError::CoordinatorLoading));
    }
}

/// With several broker groups, each lag is reported exactly once.
#[scenario]
fn lag_is_reported_until_group_is_deleted() {
    let node = Node::with_topic(&[]);
    let edit = ConfigEdit::Replacement(vec![("consumption.mode".to_owned(), "broadcasting".to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_group_config(GroupId("all".to_owned()), edit, false)).unwrap();
    node.produce_records("t", 0, 5);
    node.produce_records("t", 1, 1);
    assert_eq!(node.lags(), Vec::<String>::new());
    for group in ["g", "h", "a\"b", "all@client"] {
        assert_eq!(node.commit_offsets(group, None, &[("t", 0, 2)]), [Ok(())]);
    }
    assert_eq!(node.commit_offsets("h", None, &[("t", 1, 7)]), [Ok(())]);
    let lag = |group: &str, partition: i32, lag: i64| {
        format!("group=\"{group}\",topic=\"t\",partition=\"{partition}\"}} {lag}")
    };
    assert_eq!(node.lags(), [lag("a\\\"b", 0, 3), lag("g", 0, 3), lag("h", 0, 3), lag("h", 1, 0)]);
    node.produce_records("t", 0, 1);
    assert_eq!(node.commit_offsets("g", None, &[("t", 0, 6)]), [Ok(())]);
    node.runtime.block_on(node.broker.groups().delete_group(GroupId("a\"b".to_owned()))).unwrap();
    assert_eq!(node.lags(), [lag("g", 0, 0), lag("h", 0, 4), lag("h", 1, 0)]);

    assert_eq!(node.commit_offsets("h", None, &[("t", 1, 0)]), [Ok(())]);
    let mut registry = prometheus_client::registry::Registry::default();
    node.broker.operations().register_metrics(&mut registry, false);
    let per_topic = duolog_broker::prometheus::encode(&registry);
    assert!(per_topic.contains("\nduolog_consumer_group_lag{group=\"h\",topic=\"t\"} 5\n"), "{per_topic}");
    assert!(!per_topic.contains("partition=\""), "{per_topic}");
}

#[scenario]
fn assigned_partition_has_a_lag_before_its_first_commit() {
    let node = Node::with_topic(&[]);
    for records in [3, 2] {
        node.produce_records("t", 0, records);
        pass(Duration::from_secs(61));
    }
    let joined = node.join("g");
    // Partition 0 of topic "t".
    node.sync("g", &joined, &[0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0]);
    let check = |records: u64, minutes: u64| {
        pass(Duration::from_secs(1));
        let line = |(partition, lag)| format!("group=\"g\",topic=\"t\",partition=\"{partition}\"}} {lag}");
        assert_eq!(node.lags(), [(0, records), (1, 0)].map(line));
        assert_eq!(node.lag_minutes(), minutes);
    };
    let has_commit_time =
        || node.broker.operations().render_metrics().contains("_last_commit_timestamp_seconds{group=\"g\"");
    check(5, 2);
    assert!(node.committed_offsets("g", None).is_empty() && !has_commit_time());

    assert_eq!(node.commit_offsets("g", Some(&joined), &[("t", 0, 1)]), [Ok(())]);
    check(4, 2);
    assert!(has_commit_time());
    let topic = TopicRef::Name("t".to_owned());
    node.runtime.block_on(node.broker.partitions().delete_records(topic, 0, Some(Offset(3)), TIMEOUT)).unwrap();
    check(2, 1);
    assert_eq!(node.commit_offsets("g", Some(&joined), &[("t", 0, 5)]), [Ok(())]);
    check(0, 0);
}

#[scenario]
fn transaction_marker_has_no_lag_in_time() {
    let node = Node::with_topic(&[]);
    let mut producer = Producer::new(&node, "p", TransactionVersion::V2, 60_000);
    producer.write(&node, "read", 1);
    producer.end(&node, TransactionOutcome::Commit);
    pass(Duration::from_secs(61));
    assert_eq!(node.lags(), ["group=\"g\",topic=\"t\",partition=\"1\"} 1"]);
    assert_eq!(node.lag_minutes(), 0);
    node.produce_records("t", 1, 1);
    pass(Duration::from_secs(61));
    assert_eq!(node.lag_minutes(), 1);
}

#[scenario]
fn lag_report_is_bounded_and_reports_omissions() {
    let node = Node::with_topic(&[]);
    // Nine million bytes.
    let name = "x".repeat(30_000);
    for number in 0..300 {
        assert_eq!(node.commit_offsets(&format!("{name}{number}"), None, &[("t", 0, 0)]), [Ok(())]);
    }
    let metrics = node.broker.operations().render_metrics();
    assert!(metrics.contains("\nduolog_consumer_group_lag_cut 1\n"));
    assert!(metrics.len() < 8_500_000, "{} bytes", metrics.len());
}

#[scenario]
fn id_not_encodable_as_kafka_string_is_rejected() {
    let node = Node::with_topic(&[]);
    let id = "x".repeat(70_000);
    assert_eq!(node.commit_offsets(&id, None, &[("t", 0, 0)]), [Err(GroupError::InvalidGroupId.into())]);
    assert_eq!(node.beat(&id, &MemberId("m".to_owned()), 1), Err(GroupError::InvalidGroupId.into()));
    let edit = ConfigEdit::Replacement(vec![("retry.max.times".to_owned(), "3".to_owned())]);
    let altered = node.runtime.block_on(node.broker.controller().alter_group_config(GroupId(id), edit, false));
    assert!(matches!(altered, Err(BrokerError::InvalidRequest(_))), "{altered:?}");
}

#[scenario]
fn offset_expiry_reads_each_offset_once_per_check() {
    const PERIOD: Duration = Duration::from_secs(2);
    let rows_per_group = rows_per_item(|count| {
        let node = Node::start_with(|settings, options| {
            quiet(settings, options);
            settings.offsets_retention_check_interval = PERIOD;
        });
        node.create_topic("t", &[]);
        [0, 1].map(|partition| {
            for group in 0..count {
                node.commit_offsets(&group.to_string(), None, &[("t", partition, 0)]).remove(0).unwrap();
            }
            // The first check also looks up the groups that have committed.
            pass(PERIOD + PERIOD / 4);
            rows_read_in(&node, PERIOD)
        })
    });
    // A group takes three lookups: of its pending offsets, its committed offsets and its metadata.
    assert_eq!(rows_per_group, [3 + 1, 3 + 2]);
}
