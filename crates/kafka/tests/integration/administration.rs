//! Admin APIs in every served version, over a real socket with kafka-protocol's encoders.
//!
//! The expected values are Kafka's.

use std::rc::Rc;

use crate::support::groups::{SUBSCRIPTION, simple_commit, stable_group};
use crate::support::names::{group, name, text};
use crate::support::transactions::Producer;
use crate::support::{Client, EPOCH, TestNode, TestServer, batch, configured_node, eventually, three_nodes};
use duolog_simulator::scenario;
use duolog_types::{Acl, AclOperation, AclResourceType, BrokerGroupId, NodeId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::*;

fn code(error: ResponseError) -> i16 {
    error.code()
}

/// A server with the groups "g", which has one member, and "offsets", which has none.
async fn with_groups() -> (TestServer, Client) {
    let (server, mut client) =
        TestServer::with_client(TestNode::start().with_topic("t", 1).with_topic("subscribed", 1)).await;
    stable_group(&mut client, "g").await;
    client.call(9, simple_commit("offsets", &["t"])).await;
    (server, client)
}

#[scenario]
async fn groups_are_listed_by_state_and_type() {
    let (server, mut client) = with_groups().await;
    for version in 0..=5 {
        let all = client.call(version, ListGroupsRequest::default()).await;
        let listed: Vec<_> = all.groups.iter().map(|g| (g.group_id.as_str(), g.protocol_type.as_str())).collect();
        assert_eq!((all.error_code, listed), (0, vec![("g", "consumer"), ("offsets", "")]), "version {version}");
        assert_eq!(all.groups[0].group_state.as_str(), if version >= 4 { "Stable" } else { "" });
        assert_eq!(all.groups[0].group_type.as_str(), if version >= 5 { "classic" } else { "" });
    }
    for (states, types, expected) in [
        (vec!["empty"], vec![], vec!["offsets"]),
        (vec!["Stable", "Empty"], vec!["Classic"], vec!["g", "offsets"]),
        (vec!["Dead"], vec![], vec![]),
        (vec![], vec!["consumer"], vec![]),
    ] {
        let filter = |words: &[&str]| words.iter().map(|word| text(word)).collect::<Vec<_>>();
        let request =
            ListGroupsRequest::default().with_states_filter(filter(&states)).with_types_filter(filter(&types));
        let found = client.call(5, request).await;
        let found: Vec<_> = found.groups.iter().map(|g| g.group_id.to_string()).collect();
        assert_eq!(found, expected, "{states:?} {types:?}");
    }
    server.stop().await;
}

#[scenario]
async fn groups_are_described_and_unknown_ones_are_dead() {
    let (server, mut client) = with_groups().await;
    for version in 0..=6 {
        let request = DescribeGroupsRequest::default().with_groups(vec![group("g"), group("unknown")]);
        let request = if version >= 3 { request.with_include_authorized_operations(true) } else { request };
        let response = client.call(version, request).await;
        let [known, unknown] = &response.groups[..] else { panic!("{response:?}") };
        assert_eq!(
            (known.error_code, known.group_state.as_str(), known.protocol_type.as_str(), known.protocol_data.as_str()),
            (0, "Stable", "consumer", "range"),
            "version {version}"
        );
        let member = &known.members[0];
        assert_eq!((&member.member_id[..2], member.client_id.as_str()), ("i-", "test"));
        assert_eq!(member.client_host.as_str(), "/127.0.0.1");
        assert_eq!((&member.member_metadata[..], &member.member_assignment[..]), (SUBSCRIPTION, &b"mine"[..]));
        assert_eq!(member.group_instance_id.is_some(), version >= 4);
        assert_eq!(known.authorized_operations, if version >= 3 { 3400 } else { i32::MIN });
        let not_found = if version >= 6 { code(ResponseError::GroupIdNotFound) } else { 0 };
        assert_eq!((unknown.error_code, unknown.group_state.as_str()), (not_found, "Dead"));
        assert_eq!(unknown.error_message.is_some(), version >= 6);
    }
    server.stop().await;
}

#[scenario]
async fn groups_and_offsets_are_deleted_one_by_one() {
    let (server, mut client) = with_groups().await;
    for version in 0..=2 {
        client.call(9, simple_commit("offsets", &["t"])).await;
        let names = ["g", "offsets", "unknown", "offsets"].map(group).to_vec();
        let response = client.call(version, DeleteGroupsRequest::default().with_groups_names(names)).await;
        let codes: Vec<_> = response.results.iter().map(|r| (r.group_id.to_string(), r.error_code)).collect();
        let expected = [
            ("g".to_owned(), code(ResponseError::NonEmptyGroup)),
            ("offsets".to_owned(), 0),
            ("unknown".to_owned(), code(ResponseError::GroupIdNotFound)),
        ];
        assert_eq!(codes, expected, "version {version}");
    }
    let topic = |name: TopicName, partitions: &[i32]| {
        let partition = |index: &i32| OffsetDeleteRequestPartition::default().with_partition_index(*index);
        OffsetDeleteRequestTopic::default().with_name(name).with_partitions(partitions.iter().map(partition).collect())
    };
    let topics = vec![topic(name("t"), &[0, 1]), topic(name("subscribed"), &[0]), topic(name("no"), &[0])];
    let request = OffsetDeleteRequest::default().with_group_id(group("g")).with_topics(topics);
    let response = client.call(0, request).await;
    let codes: Vec<Vec<i16>> =
        response.topics.iter().map(|t| t.partitions.iter().map(|p| p.error_code).collect()).collect();
    let unknown = code(ResponseError::UnknownTopicOrPartition);
    assert_eq!(codes, [vec![0, unknown], vec![code(ResponseError::GroupSubscribedToTopic)], vec![unknown]]);
    server.stop().await;
}

#[scenario]
async fn acls_are_created_found_and_deleted_only_with_authorization() {
    let node = TestNode::start_with(&|settings, _| settings.authorization_enabled = true);
    node.grant("ANONYMOUS", AclResourceType::Cluster, Acl::CLUSTER_NAME, AclOperation::Alter);
    let (server, mut client) = TestServer::with_client(node).await;
    let (open_server, mut open) = TestServer::with_client(TestNode::start()).await;
    let creation = |name: &str, principal: &str, resource_type: i8| {
        AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_resource_pattern_type(4)
            .with_principal(text(principal))
            .with_host(text("*"))
            .with_operation(3)
            .with_permission_type(3)
    };
    let all = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(Some(text("User:ann")))
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    for version in 1..=3 {
        // Kafka has no resource type 8.
        let creations = vec![
            creation("pay", "User:ann", 2),
            creation("pay", "ann", 2),
            creation("pay", "User:ann", 8),
            creation("billing", "User:ann", 3),
        ];
        let created = client.call(version, CreateAclsRequest::default().with_creations(creations)).await;
        let codes: Vec<i16> = created.results.iter().map(|result| result.error_code).collect();
        let invalid = code(ResponseError::InvalidRequest);
        assert_eq!(codes, [0, invalid, invalid, 0], "version {version}");
        let found = client.call(version, all.clone()).await;
        let shown: Vec<_> = found.resources.iter().map(|r| (r.resource_type, r.resource_name.to_string())).collect();
        assert_eq!(shown, [(2, "pay".to_owned()), (3, "billing".to_owned())]);
        assert_eq!((found.resources[0].pattern_type, found.resources[0].acls[0].operation), (4, 3));
        let matching = all.clone().with_pattern_type_filter(2).with_resource_name_filter(Some(text("payments")));
        assert_eq!(client.call(version, matching).await.resources.len(), 1, "the ACLs that match payments");
        let filter = |pattern: i8| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(1)
                .with_resource_name_filter(None)
                .with_pattern_type_filter(pattern)
                .with_principal_filter(Some(text("User:ann")))
                .with_host_filter(None)
                .with_operation(1)
                .with_permission_type(1)
        };
        let deleted = client.call(version, DeleteAclsRequest::default().with_filters(vec![filter(9), filter(1)])).await;
        let counts: Vec<_> = deleted.filter_results.iter().map(|r| (r.error_code, r.matching_acls.len())).collect();
        assert_eq!(counts, [(invalid, 0), (0, 2)]);
        assert_eq!(client.call(version, all.clone()).await.resources.len(), 0);

        let create = CreateAclsRequest::default().with_creations(vec![creation("pay", "User:ann", 2)]);
        let delete = DeleteAclsRequest::default().with_filters(vec![filter(1)]);
        let codes = [
            open.call(version, create).await.results[0].error_code,
            open.call(version, all.clone()).await.error_code,
            open.call(version, delete).await.filter_results[0].error_code,
        ];
        assert_eq!(codes, [code(ResponseError::SecurityDisabled); 3]);
    }
    open_server.stop().await;
    server.stop().await;
}

#[scenario]
async fn records_are_deleted_up_to_an_offset_or_to_the_high_watermark() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    let out_of_range = (-1, code(ResponseError::OffsetOutOfRange));
    for version in 0..=2 {
        for _ in 0..2 {
            server.node.produce("t", 0, batch("r"));
        }
        let end = server.node.log_end("t", 0);
        for (topic, offset, expected) in [
            ("t", end - 1, (end - 1, 0)),
            ("t", -1, (end, 0)),
            ("t", end + 1, out_of_range),
            ("t", -2, out_of_range),
            ("no", 0, (-1, code(ResponseError::UnknownTopicOrPartition))),
        ] {
            let partition = DeleteRecordsPartition::default().with_offset(offset);
            let entry = DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
            let request = DeleteRecordsRequest::default().with_timeout_ms(30_000).with_topics(vec![entry]);
            let response = client.call(version, request).await;
            let reply = &response.topics[0].partitions[0];
            assert_eq!((reply.low_watermark, reply.error_code), expected, "{topic} {offset}, version {version}");
        }
    }
    server.stop().await;
}

#[scenario]
async fn partitions_are_created_unless_only_validated() {
    let broker = Rc::new(TestNode::start().with_topic("t", 2));
    let (server, mut client) = TestServer::with_client(broker).await;
    let topic = |topic: &str, count: i32| {
        CreatePartitionsTopic::default().with_name(name(topic)).with_count(count).with_assignments(None)
    };
    for version in 0..=3 {
        let assignments = Some(vec![CreatePartitionsAssignment::default()]);
        let topics = vec![topic("t", 3 + i32::from(version)), topic("no", 9), topic("twice", 9), topic("twice", 9)];
        let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(30_000);
        let twice = code(ResponseError::InvalidRequest);
        let expected = [0, code(ResponseError::UnknownTopicOrPartition), twice];
        for validate_only in [true, false] {
            let response = client.call(version, request.clone().with_validate_only(validate_only)).await;
            let codes: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
            assert_eq!(codes, expected, "version {version}, validate only: {validate_only}");
        }
        for (rejected, expected) in [
            (topic("t", 2), ResponseError::InvalidPartitions),
            (topic("t", 9).with_assignments(assignments), ResponseError::InvalidReplicaAssignment),
        ] {
            let response = client.call(version, CreatePartitionsRequest::default().with_topics(vec![rejected])).await;
            assert_eq!(response.results[0].error_code, code(expected));
            assert!(response.results[0].error_message.is_some());
        }
    }
    let metadata = client.call(1, MetadataRequest::default().with_topics(None)).await;
    assert_eq!(metadata.topics[0].partitions.len(), 6);
    server.stop().await;
}

#[scenario]
async fn alter_configs_replaces_all_and_broker_configs_are_read_only() {
    let (server, mut client) = TestServer::with_client(configured_node()).await;
    let config =
        |key: &str, value: Option<&str>| AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
    let resource = |kind: i8, of: &str, configs: Vec<AlterableConfig>| {
        AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(of)).with_configs(configs)
    };
    for version in 0..=2 {
        let invalid = code(ResponseError::InvalidRequest);
        for (entry, expected) in [
            (resource(2, "t", vec![config("flush.ms", Some("7"))]), 0),
            (resource(2, "t", vec![config("flush.ms", Some("x"))]), code(ResponseError::InvalidConfig)),
            (resource(2, "t", vec![config("flush.ms", None)]), invalid),
            (resource(2, "no", vec![]), code(ResponseError::UnknownTopicOrPartition)),
            (resource(4, "0", vec![config("num.partitions", Some("7"))]), invalid),
            (resource(4, "0", vec![]), 0),
            (resource(4, "1", vec![]), invalid),
            (resource(32, "g", vec![config("retry.max.times", Some("3"))]), 0),
            (resource(32, "g", vec![config("retry.max.times", Some("x"))]), code(ResponseError::InvalidConfig)),
            (resource(32, "g", vec![config("flush.ms", Some("7"))]), code(ResponseError::InvalidConfig)),
            (resource(16, "metrics", vec![]), invalid),
        ] {
            let response = client.call(version, AlterConfigsRequest::default().with_resources(vec![entry])).await;
            let reply = &response.responses[0];
            assert_eq!(reply.error_code, expected, "version {version}: {reply:?}");
            assert_eq!(reply.error_message.is_some(), expected != 0);
        }
    }
    let describe = |kind: i8, of: &str| {
        let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(text(of));
        DescribeConfigsRequest::default()
            .with_resources(vec![resource.with_configuration_keys(None)])
            .with_include_synonyms(true)
    };
    let topic = client.call(4, describe(2, "t")).await;
    let set: Vec<_> =
        topic.results[0].configs.iter().filter(|c| c.config_source == 1).map(|c| c.name.as_str()).collect();
    assert_eq!(set, ["flush.ms"], "retention.ms is back at its default");
    let group = client.call(4, describe(32, "g")).await;
    let set: Vec<_> =
        group.results[0].configs.iter().filter(|c| c.config_source == 8).map(|c| c.name.as_str()).collect();
    assert_eq!((group.results[0].error_code, set), (0, vec!["retry.max.times"]));
    let broker = client.call(4, describe(4, "0")).await;
    let described: Vec<_> = broker.results[0]
        .configs
        .iter()
        .filter(|c| c.read_only)
        .map(|c| (c.name.as_str(), c.read_only, c.config_source, c.synonyms.iter().map(|s| s.source).collect()))
        .collect();
    let expected: Vec<(&str, bool, i8, Vec<i8>)> = vec![
        ("num.partitions", true, 5, vec![5]),
        ("auto.create.topics.enable", true, 4, vec![4, 5]),
        ("broker.id", true, 4, vec![4]),
    ];
    assert_eq!(described, expected);
    server.stop().await;
}

#[scenario]
async fn log_dirs_and_producers_are_described() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 2).with_topic("u", 1)).await;
    let records = batch("records");
    server.node.produce("t", 0, records.clone());
    let log_dir = || server.node.partitions().log_dir().unwrap();
    eventually("the batch is applied", || log_dir().partitions[0].size_bytes > 0).await;
    for version in 1..=4 {
        let all = client.call(version, DescribeLogDirsRequest::default().with_topics(None)).await;
        let dir = &all.results[0];
        assert_eq!(
            (dir.error_code, dir.log_dir.as_str(), dir.topics.len()),
            (0, log_dir().path.as_str(), 2),
            "version {version}"
        );
        let sizes: Vec<_> =
            dir.topics[0].partitions.iter().map(|p| (p.partition_index, p.partition_size, p.offset_lag)).collect();
        assert_eq!(sizes, [(0, records.len() as i64, 0), (1, 0, 0)]);
        assert_eq!(dir.total_bytes, if version >= 4 { log_dir().total_bytes as i64 } else { -1 });
        assert!(if version >= 4 { (1..dir.total_bytes).contains(&dir.usable_bytes) } else { dir.usable_bytes == -1 });
        let topic = DescribableLogDirTopic::default().with_topic(name("t")).with_partitions(vec![1, 5]);
        let some = client.call(version, DescribeLogDirsRequest::default().with_topics(Some(vec![topic]))).await;
        let found = &some.results[0].topics;
        assert_eq!((found.len(), found[0].partitions.len(), found[0].partitions[0].partition_index), (1, 1, 1));
    }
    // The first transaction has a record at offset 1, and its marker at offset 2.
    let mut writer = Producer::new(&mut client, "x").await;
    client.call(12, writer.produce(&[1])).await;
    writer.epoch = client.call(5, writer.end(true)).await.producer_epoch;
    writer.wait_for(&server.node, "CompleteCommit").await;
    client.call(12, writer.produce(&[77; 10])).await;
    let topic = TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0, 9]);
    let response = client.call(0, DescribeProducersRequest::default().with_topics(vec![topic])).await;
    let [known, unknown] = &response.topics[0].partitions[..] else { panic!("{response:?}") };
    let producer = &known.active_producers[0];
    assert_eq!(
        (producer.producer_id.0, producer.producer_epoch, producer.last_sequence, producer.last_timestamp),
        (writer.id.0, 1, 9, 77)
    );
    assert_eq!((producer.coordinator_epoch, producer.current_txn_start_offset), (EPOCH, 3));
    assert_eq!(unknown.error_code, code(ResponseError::UnknownTopicOrPartition));
    server.stop().await;
}

#[scenario]
async fn leaders_are_elected_only_where_needed() {
    let [node, second, stopping] = TestNode::cluster(&|_, options| options.broker_groups = 4);
    node.create_topic_on("t", &[0, 1, 2], &[]);
    let (server, mut client) = TestServer::with_client(node).await;
    let leader = |group| server.node.metadata().group_leader(BrokerGroupId(group));
    stopping.run(stopping.transfer_leaderships());
    eventually("node 2 is replaced", || leader(2).is_some_and(|leader| leader != NodeId(2))).await;
    let moved = second.replication().group(BrokerGroupId(1)).unwrap();
    let preferred =
        [(0, code(ResponseError::ElectionNotNeeded)), (1, 0), (2, code(ResponseError::PreferredLeaderNotAvailable))];
    for version in 0..=2 {
        let topic = TopicPartitions::default().with_topic(name("t")).with_partitions(vec![0, 1, 2]);
        let named = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        for (request, expected) in
            [(named.clone(), &preferred[..]), (named.clone().with_topic_partitions(None), &preferred[1..])]
        {
            eventually("node 0 leads partition 1", || {
                drop(second.run(moved.transfer_leadership(NodeId(0))));
                leader(1) == Some(NodeId(0))
            })
            .await;
            let response = client.call(version, request).await;
            let results = &response.replica_election_results[0].partition_result;
            let codes: Vec<_> = results.iter().map(|result| (result.partition_id, result.error_code)).collect();
            assert_eq!((response.error_code, &codes[..]), (0, expected), "version {version}");
        }
        if version >= 1 {
            let unclean = client.call(version, named.clone().with_election_type(1)).await;
            let result = &unclean.replica_election_results[0].partition_result[2];
            assert_eq!(result.error_code, code(ResponseError::ElectionNotNeeded), "any leader will do");
            let unknown = client.call(version, named.with_election_type(7)).await;
            assert_eq!(unknown.error_code, code(ResponseError::InvalidRequest));
        }
    }
    server.stop().await;
}

#[scenario]
async fn the_system_group_is_kafkas_metadata_quorum() {
    let [_controller, _leader, node] = three_nodes();
    let (server, mut client) = TestServer::with_client(node).await;
    let topic = |topic: &str, partition: i32| {
        let partition = PartitionData::default().with_partition_index(partition);
        TopicData::default().with_topic_name(name(topic)).with_partitions(vec![partition])
    };
    for version in 0..=2 {
        let topics = vec![topic("__cluster_metadata", 0), topic("__cluster_metadata", 1), topic("t", 0)];
        let response = client.call(version, DescribeQuorumRequest::default().with_topics(topics)).await;
        assert_eq!(response.error_code, 0);
        let quorum = &response.topics[0].partitions[0];
        assert_eq!((quorum.error_code, quorum.leader_id, quorum.current_voters.len()), (0, BrokerId(0), 3));
        assert!(quorum.leader_epoch > 0 && quorum.high_watermark > 0, "version {version}");
        assert_eq!(response.nodes.len(), if version >= 2 { 3 } else { 0 });
        for unknown in &response.topics[1..] {
            assert_eq!(unknown.partitions[0].error_code, code(ResponseError::UnknownTopicOrPartition));
        }
    }
    server.stop().await;
}

#[scenario]
async fn lists_config_resources_and_no_reassignments() {
    let [_controller, _leader, node] = three_nodes();
    node.create_topic("t", 1, &[]);
    let (server, mut client) = TestServer::with_client(node).await;
    let old = client.call(0, ListConfigResourcesRequest::default()).await;
    assert_eq!((old.error_code, old.config_resources.len()), (0, 0), "there are no client metrics");
    for (types, expected) in
        [(vec![], vec![(2, "t"), (4, "0"), (4, "1"), (4, "2")]), (vec![2], vec![(2, "t")]), (vec![8, 16, 32], vec![])]
    {
        let request = ListConfigResourcesRequest::default().with_resource_types(types.clone());
        let response = client.call(1, request).await;
        let listed: Vec<_> =
            response.config_resources.iter().map(|r| (r.resource_type, r.resource_name.as_str())).collect();
        assert_eq!((response.error_code, listed), (0, expected), "{types:?}");
    }
    let unknown = client.call(1, ListConfigResourcesRequest::default().with_resource_types(vec![3])).await;
    assert_eq!(unknown.error_code, code(ResponseError::UnsupportedVersion));
    let none = client.call(0, ListPartitionReassignmentsRequest::default().with_topics(None)).await;
    assert_eq!((none.error_code, none.topics.len()), (0, 0));
    server.stop().await;
}

#[scenario]
async fn no_op_reassignment_is_accepted() {
    let [_controller, _leader, node] = three_nodes();
    node.create_topic("t", 2, &[]);
    let (server, mut client) = TestServer::with_client(node).await;
    let topics = client.call(9, MetadataRequest::default().with_topics(None)).await.topics;
    let present = topics[0].partitions[0].replica_nodes.clone();
    let mut turned = present.clone();
    turned.reverse();
    assert!(present.len() > 1, "{present:?}");
    for version in 0..=1 {
        for (topic, partition, replicas, expected) in [
            ("t", 0, Some(present.clone()), 0),
            ("t", 0, Some(turned.clone()), code(ResponseError::InvalidReplicaAssignment)),
            ("t", 0, Some(present[..1].to_vec()), code(ResponseError::InvalidReplicationFactor)),
            ("t", 0, Some(vec![BrokerId(9)]), code(ResponseError::InvalidReplicaAssignment)),
            ("t", 0, Some(vec![]), code(ResponseError::InvalidReplicaAssignment)),
            ("t", 0, None, code(ResponseError::NoReassignmentInProgress)),
            ("t", 2, Some(present.clone()), code(ResponseError::UnknownTopicOrPartition)),
            ("t", -1, None, code(ResponseError::UnknownTopicOrPartition)),
            ("u", 0, None, code(ResponseError::UnknownTopicOrPartition)),
        ] {
            let entry =
                ReassignablePartition::default().with_partition_index(partition).with_replicas(replicas.clone());
            let entry = ReassignableTopic::default().with_name(name(topic)).with_partitions(vec![entry]);
            let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![entry]);
            let response = client.call(version, request).await;
            let reply = &response.responses[0].partitions[0];
            assert_eq!(response.error_code, 0);
            assert_eq!((reply.partition_index, reply.error_code), (partition, expected), "{topic} {replicas:?}");
            assert_eq!(reply.error_message.is_some(), expected != 0);
        }
    }
    server.stop().await;
}

#[scenario]
async fn names_of_kafkas_internal_topics_are_reserved() {
    let node = TestNode::start_with(&|settings, _| settings.auto_create_topics = true);
    let (server, mut client) = TestServer::with_client(node).await;
    let reserved = [ResponseError::UnknownTopicOrPartition, ResponseError::InvalidTopicException].map(code);
    for (topic, expected) in [
        ("__consumer_offsets", [0, reserved[1]]),
        ("__transaction_state", reserved),
        ("__share_group_state", reserved),
        ("__cluster_metadata", reserved),
        ("__own", [0, code(ResponseError::TopicAlreadyExists)]),
    ] {
        let asked = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![asked])).with_allow_auto_topic_creation(true);
        let found = client.call(12, request).await;
        let new = create_topics_request::CreatableTopic::default().with_name(name(topic)).with_num_partitions(1);
        let created =
            client.call(7, CreateTopicsRequest::default().with_topics(vec![new.with_replication_factor(1)])).await;
        assert_eq!([found.topics[0].error_code, created.topics[0].error_code], expected, "{topic}");
    }
    assert_eq!(server.node.metadata().topic_names(), ["__own"]);
    server.stop().await;
}

#[scenario]
async fn topic_with_a_lower_factor_lists_its_true_replicas() {
    let [node, _leader, _other] = three_nodes();
    let (server, mut client) = TestServer::with_client(node).await;
    let new = create_topics_request::CreatableTopic::default().with_name(name("t")).with_num_partitions(1);
    let created =
        client.call(7, CreateTopicsRequest::default().with_topics(vec![new.with_replication_factor(1)])).await;
    let listed = client.call(12, MetadataRequest::default().with_topics(None)).await;
    assert_eq!((created.topics[0].replication_factor, listed.topics[0].partitions[0].replica_nodes.len()), (3, 3));
    server.stop().await;
}

#[scenario]
async fn cluster_id_has_the_form_of_kafka() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    let id = client.call(0, DescribeClusterRequest::default()).await.cluster_id;
    assert!(id.len() == 22 && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)), "{id:?}");
    server.stop().await;
}
