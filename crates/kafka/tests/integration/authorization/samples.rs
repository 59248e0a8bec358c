//! The plainest request of each API. They name topic `t`, group `g` and transactional id `open`.

use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

use crate::support::groups::{consumer_join, join, simple_commit};
use crate::support::names::{group, name, text, uuid};
use crate::support::transactions::{Producer, id, init};
use crate::support::{Client, TestNode, batch, share};

pub fn produce(broker: &TestNode, version: i16, topics: &[&str]) -> ProduceRequest {
    let topics = topics.iter().map(|topic| {
        let records = produce_request::PartitionProduceData::default().with_records(Some(batch("r")));
        let data = produce_request::TopicProduceData::default().with_partition_data(vec![records]);
        if version >= 13 { data.with_topic_id(uuid(broker, topic)) } else { data.with_name(name(topic)) }
    });
    ProduceRequest::default().with_acks(-1).with_topic_data(topics.collect())
}

pub fn fetch(broker: &TestNode, version: i16, topics: &[&str]) -> FetchRequest {
    let topics = topics.iter().map(|topic| {
        let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
        let data = fetch_request::FetchTopic::default().with_partitions(vec![partition]);
        if version >= 13 { data.with_topic_id(uuid(broker, topic)) } else { data.with_topic(name(topic)) }
    });
    FetchRequest::default().with_max_bytes(1 << 20).with_topics(topics.collect())
}

pub fn metadata(topics: &[&str]) -> MetadataRequest {
    let topics =
        topics.iter().map(|topic| metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic))));
    MetadataRequest::default().with_topics(Some(topics.collect()))
}

pub fn list_offsets() -> ListOffsetsRequest {
    let topic = list_offsets_request::ListOffsetsTopic::default().with_name(name("t"));
    let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
    ListOffsetsRequest::default().with_topics(vec![topic.with_partitions(vec![partition])])
}

/// For version 8 or later. `None` means all topics.
pub fn offset_fetch(topics: Option<&[&str]>) -> OffsetFetchRequest {
    let topic = |topic: &&str| {
        offset_fetch_request::OffsetFetchRequestTopics::default().with_name(name(topic)).with_partition_indexes(vec![0])
    };
    let entry = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group("g"));
    OffsetFetchRequest::default()
        .with_groups(vec![entry.with_topics(topics.map(|all| all.iter().map(topic).collect()))])
}

pub fn create_topics(topics: &[&str]) -> CreateTopicsRequest {
    let topics = topics.iter().map(|topic| {
        let topic = create_topics_request::CreatableTopic::default().with_name(name(topic));
        topic.with_num_partitions(1).with_replication_factor(-1)
    });
    CreateTopicsRequest::default().with_timeout_ms(30_000).with_topics(topics.collect())
}

async fn call<R: Request>(client: &mut Client, version: i16, request: R) -> String
where
    R::Response: std::fmt::Debug,
{
    format!("{:?}", client.call(version, request).await)
}

/// Sends an API's sample, which suits its highest version, and returns the response in its debug format.
pub async fn send(client: &mut Client, broker: &TestNode, producer: &Producer, api: ApiKey, version: i16) -> String {
    macro_rules! samples {
        ($($key:ident => $request:expr,)*) => {
            match api {
                $(ApiKey::$key => Box::pin(call(client, version, $request)).await,)*
                other => panic!("{other:?} has no sample request: add one here"),
            }
        };
    }
    let (t, g) = (name("t"), group("g"));
    if api == ApiKey::ShareAcknowledge {
        client.call(1, share::fetch(broker, 0, &[])).await;
    }
    samples! {
        Produce => produce(broker, version, &["t"]),
        Fetch => fetch(broker, version, &["t"]),
        ListOffsets => list_offsets(),
        Metadata => metadata(&["t"]),
        OffsetCommit => simple_commit("g", &["t"]),
        OffsetFetch => offset_fetch(Some(&["t"])),
        FindCoordinator => FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]),
        JoinGroup => join(version, "new", ""),
        Heartbeat => HeartbeatRequest::default().with_group_id(g),
        LeaveGroup => {
            let member = leave_group_request::MemberIdentity::default().with_group_instance_id(Some(text("i")));
            LeaveGroupRequest::default().with_group_id(group("classic")).with_members(vec![member])
        },
        SyncGroup => SyncGroupRequest::default().with_group_id(g),
        DescribeGroups => DescribeGroupsRequest::default().with_groups(vec![g]),
        ListGroups => ListGroupsRequest::default(),
        CreateTopics => create_topics(&["new"]),
        DeleteTopics => {
            let topic = delete_topics_request::DeleteTopicState::default().with_name(Some(name("secret")));
            DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic])
        },
        DeleteRecords => {
            let topic = delete_records_request::DeleteRecordsTopic::default().with_name(t);
            DeleteRecordsRequest::default().with_topics(vec![topic.with_partitions(one())])
        },
        InitProducerId => init("new"),
        OffsetForLeaderEpoch => {
            let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(t);
            OffsetForLeaderEpochRequest::default().with_topics(vec![topic.with_partitions(one())])
        },
        AddPartitionsToTxn => producer.add_partitions(&["t"], &[0]),
        AddOffsetsToTxn => producer.add_offsets(),
        EndTxn => producer.end(false),
        WriteTxnMarkers => {
            let topic = write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(t);
            let marker = write_txn_markers_request::WritableTxnMarker::default();
            let marker = marker.with_topics(vec![topic.with_partition_indexes(one())]);
            WriteTxnMarkersRequest::default().with_markers(vec![marker])
        },
        TxnOffsetCommit => producer.commit_offset(),
        DescribeAcls => DescribeAclsRequest::default(),
        CreateAcls => {
            let acl = create_acls_request::AclCreation::default().with_resource_type(5).with_resource_pattern_type(3);
            let acl = acl.with_resource_name(text("x")).with_principal(text("User:ann")).with_host(text("*"));
            CreateAclsRequest::default().with_creations(vec![acl.with_operation(4).with_permission_type(3)])
        },
        DeleteAcls => {
            let filter = delete_acls_request::DeleteAclsFilter::default().with_resource_type_filter(1);
            let filter = filter.with_pattern_type_filter(1).with_operation(1).with_permission_type(1);
            DeleteAclsRequest::default().with_filters(vec![filter])
        },
        DescribeConfigs => {
            let resource = describe_configs_request::DescribeConfigsResource::default().with_resource_type(2);
            DescribeConfigsRequest::default().with_resources(vec![resource.with_resource_name(t.0)])
        },
        AlterConfigs => {
            let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            AlterConfigsRequest::default().with_resources(vec![resource.with_resource_name(t.0)])
        },
        IncrementalAlterConfigs => {
            let resource = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_resource_name(t.0)])
        },
        DescribeLogDirs => DescribeLogDirsRequest::default(),
        DeleteGroups => DeleteGroupsRequest::default().with_groups_names(vec![group("unused")]),
        CreatePartitions => {
            let topic = create_partitions_request::CreatePartitionsTopic::default().with_name(t).with_count(2);
            CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)])
        },
        ElectLeaders => ElectLeadersRequest::default().with_topic_partitions(None),
        AlterPartitionReassignments => AlterPartitionReassignmentsRequest::default(),
        ListPartitionReassignments => ListPartitionReassignmentsRequest::default(),
        OffsetDelete => {
            let topic = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(t);
            OffsetDeleteRequest::default().with_group_id(g).with_topics(vec![topic.with_partitions(one())])
        },
        DescribeClientQuotas => DescribeClientQuotasRequest::default(),
        AlterClientQuotas => AlterClientQuotasRequest::default().with_entries(one()),
        DescribeUserScramCredentials => DescribeUserScramCredentialsRequest::default(),
        AlterUserScramCredentials => AlterUserScramCredentialsRequest::default().with_deletions(one()),
        DescribeQuorum => DescribeQuorumRequest::default(),
        DescribeCluster => DescribeClusterRequest::default().with_include_cluster_authorized_operations(true),
        DescribeProducers => {
            let topic = describe_producers_request::TopicRequest::default().with_name(t);
            DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(one())])
        },
        DescribeTransactions => DescribeTransactionsRequest::default().with_transactional_ids(vec![id("open")]),
        ListTransactions => ListTransactionsRequest::default(),
        ConsumerGroupHeartbeat => consumer_join("modern", "new"),
        ConsumerGroupDescribe => ConsumerGroupDescribeRequest::default().with_group_ids(vec![group("modern")]),
        ShareGroupHeartbeat => share::join(),
        ShareGroupDescribe => share::describe(),
        ShareFetch => share::fetch(broker, 0, &[]),
        ShareAcknowledge => share::acknowledge(broker, 1, &[1]),
        DescribeShareGroupOffsets => share::describe_offsets(Some("t")),
        AlterShareGroupOffsets => share::alter_offsets(&["t"], 0).with_group_id(group("idle")),
        DeleteShareGroupOffsets => share::delete_offsets().with_group_id(group("idle")),
        ListConfigResources => ListConfigResourcesRequest::default(),
        DescribeTopicPartitions => {
            let topic = describe_topic_partitions_request::TopicRequest::default().with_name(t);
            DescribeTopicPartitionsRequest::default().with_topics(vec![topic])
        },
    }
}

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}
