//! Clusters in which a node lacks broker groups, and groups that are added later.

use duolog_broker::BrokerError;
use duolog_broker::api::messages::Receive;
use duolog_broker::api::{
    AckLease, Acks, ConfigEdit, LEAVE_EPOCH, MemberId, NewPartitions, NewTopic, OffsetCommits, PartitionOffset,
    ProducePartition, ShareHeartbeatRequest, TransactionPhase, Unconfirmed,
};
use duolog_cluster::admin::TopologyChange;
use duolog_record::BatchBuilder;
use duolog_record::group::CommittedOffset;
use duolog_simulator::scenario;
use duolog_test_broker::{DATA_GROUP, TIMEOUT, TestNode, batch, move_group, topic_ref, until, wait_for_rest};
use duolog_types::{
    LeaderEpoch, Offset, TimestampMs, TopicPartition, TransactionOutcome, TransactionVersion, TransactionalId,
};

use crate::pop::node::{consumer, group, request, topic, values};
use crate::resets::{CLUSTERING, partition, pull, reset};
use crate::transactions::retry;

/// Four nodes, of which two share no data group. One of these coordinates the consumer group and the transactional id "g".
/// The other leads partition 0 of topic "t". Partition 1 is at the coordinator.
struct Apart {
    nodes: [TestNode; 4],
    coordinator: usize,
    leader: usize,
}

impl Apart {
    fn start() -> Self {
        let nodes = TestNode::cluster(&|_, options| options.broker_groups = 3);
        move_group(&nodes, 1, &[0, 1, 2]);
        move_group(&nodes, 2, &[3, 1, 2]);
        let coordinator = nodes[0].metadata().find_group_coordinator("g").unwrap().id.0 as usize;
        let leader = 3 - coordinator;
        nodes[coordinator].create_topic_on("t", &[leader as i32, coordinator as i32], &[]);
        // The creation has waited for a group that its node lacks.
        assert_eq!(nodes[leader].log_end("t", 0), 0);
        Self { nodes, coordinator, leader }
    }

    fn roles(&self) -> (&TestNode, &TestNode) {
        (&self.nodes[self.coordinator], &self.nodes[self.leader])
    }

    fn committed(&self, partition: i32) -> Option<CommittedOffset> {
        let (node, _) = self.roles();
        retry(|| node.run(node.groups().fetch_offsets(group(), Some(vec![(topic(), partition)]))))
            .unwrap()
            .remove(0)
            .committed
    }

    /// Commits an offset of partition 0. Returns the offset that is then fetched, and whether its epoch is stale.
    fn commit(&self, offset: i64, epoch: LeaderEpoch) -> (i64, bool) {
        let (offset, leader_epoch) = (Offset(offset), Some(epoch));
        let request = OffsetCommits {
            group: group(),
            member_id: None,
            instance_id: None,
            generation: -1,
            supports_member_epochs: false,
            retention_ms: None,
            partitions: vec![PartitionOffset {
                topic: topic(),
                partition: 0,
                offset,
                leader_epoch,
                metadata: String::new(),
            }],
        };
        let (node, _) = self.roles();
        retry(|| node.run(node.groups().commit_offsets(request.clone())).remove(0)).unwrap();
        self.committed(0).map(|committed| (committed.offset.0, committed.is_epoch_stale)).unwrap()
    }
}

#[scenario]
fn coordinator_checks_epochs_and_truncates_offsets_without_the_partition() {
    let cluster = Apart::start();
    let (_, leader) = cluster.roles();
    let view = leader.metadata().topic(&topic()).unwrap().partitions[0].clone();
    let (host, epoch, own) = (view.broker_group.0, view.leader_epoch, leader.node_id().0);
    leader.produce("t", 0, batch("a"));
    assert_eq!(cluster.commit(9, epoch), (9, true), "this offset was never in the log");
    assert_eq!(cluster.commit(1, epoch), (1, false));

    move_group(&cluster.nodes, host, &[1, 2, own]);
    assert_eq!(cluster.commit(2, epoch), (1, false), "the epoch has ended before this offset");
    cluster.nodes[1].produce("t", 0, batch("b"));
    until("the later epoch is applied", || cluster.commit(2, epoch) == (2, true));
    assert_eq!(cluster.commit(1, epoch), (1, false));
}

#[scenario]
fn coordinator_resets_and_deletes_a_share_group_without_the_partition() {
    let cluster = Apart::start();
    let (coordinator, leader) = cluster.roles();
    leader.produce("t", 0, batch("a"));
    let partitions = [0, 1, 2].map(|partition| TopicPartition { topic: coordinator.topic_id("t"), partition });
    let starts = || {
        let mut found = Vec::new();
        until("the leaders respond", || {
            found = coordinator.run(coordinator.partitions().share_progress(&group(), &partitions));
            found.iter().all(Result::is_ok)
        });
        found.into_iter().map(|progress| Some(progress.unwrap()?.start_offset.0)).collect::<Vec<_>>()
    };
    let assigned_count = |member_epoch| {
        let (member_id, topics) = (MemberId("a".to_owned()), Some(["t".to_owned()].into()));
        let request = ShareHeartbeatRequest { group: group(), member_id, member_epoch, topics, ..Default::default() };
        let reply = retry(|| coordinator.run(coordinator.groups().share_heartbeat(request.clone()))).unwrap();
        reply.assignment.unwrap_or_default().len()
    };
    assert_eq!(assigned_count(0), 2);
    let more = NewPartitions { topic: "t".to_owned(), count: 3, assignments: Vec::new() };
    coordinator.run(coordinator.controller().create_partitions(vec![more], TIMEOUT, false)).remove(0).unwrap();
    until("the added partition is assigned", || assigned_count(0) == 3);
    assert_eq!(starts(), [None, None, Some(0)]);
    assigned_count(LEAVE_EPOCH);
    leader.run(leader.groups().delete_at_coordinator(&group())).unwrap();
    assert_eq!(starts(), [None; 3]);

    // The next coordinator knows nothing of the deleted group, but the partitions remember its state epoch.
    let host = coordinator.metadata().topic(&topic()).unwrap().partitions[1].broker_group.0;
    move_group(&cluster.nodes, host, &[1, 2, coordinator.node_id().0]);
    leader.run(leader.groups().alter_share_offsets_at_coordinator(&group(), vec![(partitions[0], Offset(1))])).unwrap();
    assert_eq!(starts(), [Some(1), None, None]);
}

#[scenario]
fn pop_starts_publishes_and_seeks_without_the_coordinating_group() {
    let cluster = Apart::start();
    let (coordinator, leader) = cluster.roles();
    let edit = ConfigEdit::Replacement(vec![("consumption.start".to_owned(), "last".to_owned())]);
    leader.run(leader.controller().alter_group_config(group(), edit, false)).unwrap();
    leader.produce("t", 0, batch("before"));
    coordinator.produce("t", 1, batch("before"));
    let receive =
        |node: &TestNode, name: &str| node.run(node.pop().receive(Receive { topic: topic_ref(name), ..request() }));
    let offset = |partition| cluster.committed(partition).map(|committed| committed.offset.0);
    assert!(receive(leader, "t").unwrap().is_empty());
    assert_eq!([0, 1].map(offset), [Some(1), Some(1)]);
    assert!(receive(coordinator, "t").unwrap().is_empty());

    leader.produce("t", 0, batch("after"));
    let received = receive(leader, "t").unwrap();
    assert_eq!(values(&received), ["after"]);
    leader.run(leader.pop().dead_letter(consumer(), received[0].receipt)).unwrap();
    until("the progress is published", || offset(0) == Some(2));
    let missed = coordinator.run(coordinator.pop().missed_from(&group(), partition(leader)));
    assert_eq!(missed, Ok(Some(Offset(0))));

    coordinator.run(coordinator.groups().reset_at_coordinator(&group(), vec![(partition(leader), Offset(0))])).unwrap();
    until("the group has moved", || values(&receive(leader, "t").unwrap()) == ["before", "after"]);
}

#[scenario]
fn reset_reaches_a_leader_that_has_cached_its_absence() {
    let cluster = Apart::start();
    let (coordinator, leader) = cluster.roles();
    let redirect = |offset| leader.run(pull(leader, offset));
    assert_eq!(redirect(3), None);
    coordinator.run(reset(coordinator, 1, CLUSTERING));
    assert_eq!([3, 3, 1, 3].map(redirect), [Some(1), Some(1), None, None]);
}

#[scenario]
fn partition_leader_joins_and_aborts_a_transaction_without_its_coordinating_group() {
    let cluster = Apart::start();
    let (coordinator, leader) = cluster.roles();
    let id = || TransactionalId("g".to_owned());
    let producer =
        retry(|| coordinator.run(coordinator.transactions().init_txn_producer(id(), 600_000, None))).unwrap();
    let mut records = BatchBuilder::new().producer(producer.id, producer.epoch, 0).transactional();
    records.push(TimestampMs(1), None, Some(b"a")).unwrap();
    let batches = vec![ProducePartition {
        topic: topic(),
        partition: 0,
        records: records.build().unwrap().into_bytes(),
        is_pipelined: false,
    }];
    let acks = Acks::All { timeout: TIMEOUT };
    let _ = leader
        .run(leader.transactions().produce_in_txn(id(), TransactionVersion::V2, batches, acks, Default::default()))
        .remove(0)
        .unwrap();
    let listed = |node: &TestNode| node.run(node.transactions().list_txns()).unwrap().len();
    assert_eq!([coordinator, leader].map(listed), [1, 0]);

    leader.run(leader.transactions().abort_txn(topic(), 0, producer)).unwrap();
    let phase = |node: &TestNode| node.run(node.transactions().describe_txn(id())).map(|view| view.phase);
    until("it is aborted", || phase(coordinator) == Ok(TransactionPhase::Complete(TransactionOutcome::Abort)));
    assert_eq!(phase(leader), Err(BrokerError::NotCoordinator));
}

#[scenario]
fn node_without_data_groups_administers_topics() {
    let nodes = TestNode::cluster::<4>(&|_, _| {});
    let node = &nodes[3];
    let create = |factor| {
        let topic = NewTopic { name: "t".to_owned(), replication_factor: Some(factor), ..NewTopic::default() };
        let created = node.run(node.controller().create_topics(vec![topic], TIMEOUT, false)).remove(0);
        created.map(|created| created.replication_factor)
    };
    assert!(matches!(create(4), Err(BrokerError::InvalidReplicationFactor(_))));
    assert_eq!(create(1), Ok(3));
    nodes[0].produce("t", 0, batch("a"));
    assert_eq!(node.run(node.operations().ranges(None, true)).get("t", 0).map(|range| range.end), Some(1));
    let lease = Some(AckLease { broker_group: DATA_GROUP, term: node.replication().route(DATA_GROUP).term });
    let produced = Unconfirmed::new((), lease);
    assert!(matches!(node.partitions().confirm(produced), Err(BrokerError::RequestTimedOut(_))), "an unknown outcome");
    assert_eq!(node.operations().topic_durability(Some("t"))[0].replicas, 3);
    assert!(matches!(node.run(node.pop().receive(request())), Err(BrokerError::NotLeader { leader: Some(_), .. })));
    node.run(node.controller().delete_topics(vec![topic()], TIMEOUT)).remove(0).unwrap();
    assert!(nodes[0].metadata().topic_names().is_empty());
}

#[scenario]
fn added_group_gets_new_topics_but_no_recreated_partition() {
    let nodes = [TestNode::start().with_topic("t", 4)];
    let node = &nodes[0];
    node.run(node.pop().ensure_retry_topic(&group())).unwrap();
    node.change_topology(TopologyChange::SetBrokerGroups(3));
    wait_for_rest(&nodes);
    let hosts = |name: &str| -> Vec<u32> {
        node.metadata().topic(&topic_ref(name)).unwrap().partitions.iter().map(|view| view.broker_group.0).collect()
    };
    // By its hash alone, this name would go to group 1.
    node.create_topic("a", 1, &[]);
    assert_eq!(hosts("a"), [2]);
    node.run(node.pop().ensure_retry_topic(&group())).unwrap();
    assert_eq!(hosts("%RETRY%g"), [1, 2]);
    node.run(node.controller().delete_topics(vec![topic()], TIMEOUT)).remove(0).unwrap();
    node.create_topic("t", 5, &[]);
    assert_eq!(hosts("t"), [1, 1, 1, 1, 2]);
}
