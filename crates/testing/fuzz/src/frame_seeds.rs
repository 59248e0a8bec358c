//! Seeds: a request for every API and version, and some with more fields set.

use bytes::Bytes;
use duolog_kafka::supported_apis;
use duolog_kafka_wire::frame;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

use crate::seeds::Seed;

/// Stands for the id of the topic, which is random. The target replaces it.
pub(crate) const TOPIC_ID: [u8; 16] = [0x77; 16];

/// Inputs of the target.
#[must_use]
pub fn seeds() -> Vec<Seed> {
    let mut seeds = Seeds::default();
    seeds.data();
    seeds.topics();
    seeds.groups();
    seeds.share_groups();
    seeds.transactions();
    seeds.administration();
    seeds.logins();
    let several: Vec<u8> = seeds.0.iter().step_by(9).take(20).flat_map(|(_, frame)| frame.clone()).collect();
    seeds.0.push(("several".to_owned(), several));
    seeds.0.push(("half".to_owned(), b"\0\0\0\x20\0\x12\0\0\0\0\0\x01".to_vec()));
    seeds.0.push(("length".to_owned(), b"\x7f\xff\xff\xff".to_vec()));
    seeds.0
}

#[derive(Default)]
struct Seeds(Vec<Seed>);

fn topic() -> TopicName {
    TopicName("topic".into())
}

impl Seeds {
    /// The request in every version that has its fields.
    fn add<R: Request>(&mut self, sample: impl Fn(i16) -> R) {
        let api = supported_apis().iter().find(|api| api.key as i16 == R::KEY).expect("an API of the table");
        for version in api.version_min.max(R::VERSIONS.min)..=api.version_max_inclusive {
            let request = sample(version);
            if request.compute_size(version).is_ok() {
                let name = format!("{:?}-{version}-{}", api.key, self.0.len());
                self.0.push((name, frame(version, 1, &request).to_vec()));
            }
        }
    }

    fn data(&mut self) {
        self.add(|_| ApiVersionsRequest::default());
        self.add(|version| {
            let partition = produce_request::PartitionProduceData::default();
            let partition = partition.with_records(Some(Bytes::from_static(b"records")));
            let data = produce_request::TopicProduceData::default().with_partition_data(vec![partition; 2]);
            let data = if version < 13 { data.with_name(topic()) } else { data };
            ProduceRequest::default().with_acks(-1).with_timeout_ms(100).with_topic_data(vec![data])
        });
        self.add(|version| {
            let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
            let entry = fetch_request::FetchTopic::default().with_partitions(vec![partition]);
            let entry = if version < 13 { entry.with_topic(topic()) } else { entry };
            let request = FetchRequest::default().with_max_bytes(1 << 20).with_topics(vec![entry]);
            if version >= 12 { request.with_cluster_id(Some("cluster".into())) } else { request }
        });
        self.add(|_| FetchRequest::default().with_max_wait_ms(10).with_min_bytes(1).with_session_epoch(-1));
        self.add(|_| {
            let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
            let entry = list_offsets_request::ListOffsetsTopic::default().with_name(topic());
            ListOffsetsRequest::default().with_topics(vec![entry.with_partitions(vec![partition; 2])])
        });
        self.add(|_| {
            let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
            let entry = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(topic());
            OffsetForLeaderEpochRequest::default().with_topics(vec![entry.with_partitions(vec![partition])])
        });
        self.add(|_| InitProducerIdRequest::default().with_transactional_id(None));
    }

    fn topics(&mut self) {
        self.add(|_| MetadataRequest::default());
        self.add(|_| {
            let entry = metadata_request::MetadataRequestTopic::default();
            let names = ["topic", "new", ""].map(|name| entry.clone().with_name(Some(TopicName(name.into()))));
            MetadataRequest::default().with_topics(Some(names.to_vec()))
        });
        self.add(|_| {
            let config = create_topics_request::CreatableTopicConfig::default().with_name("retention.ms".into());
            let new = create_topics_request::CreatableTopic::default().with_name(TopicName("new".into()));
            let new = new.with_num_partitions(3).with_replication_factor(-1);
            CreateTopicsRequest::default()
                .with_topics(vec![new.with_configs(vec![config.with_value(Some("9".into()))])])
        });
        self.add(|version| match version {
            6.. => {
                let state = delete_topics_request::DeleteTopicState::default();
                DeleteTopicsRequest::default().with_topics(vec![state.with_name(Some(topic()))])
            }
            _ => DeleteTopicsRequest::default().with_topic_names(vec![topic()]),
        });
        self.add(|_| {
            let new = create_partitions_request::CreatePartitionsTopic::default().with_name(topic()).with_count(5);
            CreatePartitionsRequest::default().with_topics(vec![new.with_assignments(None)])
        });
        self.add(|_| {
            let partition = delete_records_request::DeleteRecordsPartition::default().with_offset(-1);
            let entry = delete_records_request::DeleteRecordsTopic::default().with_name(topic());
            DeleteRecordsRequest::default().with_topics(vec![entry.with_partitions(vec![partition])])
        });
        self.add(|_| {
            let cursor = describe_topic_partitions_request::Cursor::default().with_topic_name(topic());
            let entry = describe_topic_partitions_request::TopicRequest::default().with_name(topic());
            let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(2);
            request.with_topics(vec![entry]).with_cursor(Some(cursor))
        });
        self.add(|_| {
            let entry = describe_producers_request::TopicRequest::default().with_name(topic());
            DescribeProducersRequest::default().with_topics(vec![entry.with_partition_indexes(vec![0, 9])])
        });
    }

    fn share_groups(&mut self) {
        let group = || GroupId("share".into());
        let topic_id = format!("{:x}", u128::from_be_bytes(TOPIC_ID)).parse().expect("32 digits are a UUID");
        self.add(|_| {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(group()).with_member_id("m".into());
            request.with_subscribed_topic_names(Some(vec![topic()]))
        });
        self.add(|_| ShareGroupDescribeRequest::default().with_group_ids(vec![group()]));
        let fetch = |_| {
            let entry = share_fetch_request::FetchTopic::default()
                .with_topic_id(topic_id)
                .with_partitions(vec![Default::default()]);
            let request = ShareFetchRequest::default().with_group_id(Some(group())).with_member_id(Some("m".into()));
            request.with_max_records(9).with_topics(vec![entry])
        };
        let acknowledge = |_| {
            use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
            let batch = AcknowledgementBatch::default().with_last_offset(2).with_acknowledge_types(vec![1, 2, 3]);
            let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
            let request =
                ShareAcknowledgeRequest::default().with_group_id(Some(group())).with_member_id(Some("m".into()));
            request
                .with_share_session_epoch(1)
                .with_topics(vec![AcknowledgeTopic::default().with_topic_id(topic_id).with_partitions(vec![partition])])
        };
        self.add(fetch);
        self.add(acknowledge);
        self.0.push(("share-session".to_owned(), [frame(2, 1, &fetch(2)), frame(2, 2, &acknowledge(2))].concat()));
        self.add(|_| {
            let entry = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic::default();
            let topics = Some(vec![entry.with_topic_name(topic()).with_partitions(vec![0, 9])]);
            let named = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup::default();
            DescribeShareGroupOffsetsRequest::default()
                .with_groups(vec![named.with_group_id(group()).with_topics(topics)])
        });
        self.add(|_| {
            let entry = alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic::default();
            let entry = entry.with_topic_name(topic()).with_partitions(vec![Default::default()]);
            AlterShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![entry])
        });
        self.add(|_| {
            let entry = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic::default();
            DeleteShareGroupOffsetsRequest::default()
                .with_group_id(group())
                .with_topics(vec![entry.with_topic_name(topic())])
        });
    }

    fn transactions(&mut self) {
        let id = || TransactionalId("open".into());
        self.add(|_| {
            let added = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default().with_name(topic());
            AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![added.with_partitions(vec![0, 9])])
        });
        self.add(|_| AddOffsetsToTxnRequest::default().with_transactional_id(id()));
        self.add(|_| EndTxnRequest::default().with_transactional_id(id()));
        self.add(|_| {
            let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
            let offsets = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default().with_name(topic());
            TxnOffsetCommitRequest::default().with_topics(vec![offsets.with_partitions(vec![partition])])
        });
        self.add(|_| {
            let aborted = write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(topic());
            let marker = write_txn_markers_request::WritableTxnMarker::default();
            let marker = marker.with_topics(vec![aborted.with_partition_indexes(vec![0])]);
            WriteTxnMarkersRequest::default().with_markers(vec![marker])
        });
        self.add(|_| DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]));
        self.add(|version| {
            ListTransactionsRequest::default().with_transactional_id_pattern((version >= 2).then(|| "o.*".into()))
        });
    }

    fn groups(&mut self) {
        let group = || GroupId("g".into());
        self.add(|version| match version {
            4.. => FindCoordinatorRequest::default().with_coordinator_keys(vec!["g".into(), "lost".into()]),
            _ => FindCoordinatorRequest::default().with_key("g".into()),
        });
        self.add(|_| {
            let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name("range".into());
            let protocol = protocol.with_metadata(Bytes::from_static(b"m"));
            let request = JoinGroupRequest::default().with_group_id(group()).with_session_timeout_ms(10_000);
            request.with_protocol_type("consumer".into()).with_protocols(vec![protocol])
        });
        self.add(|_| {
            let assignment = sync_group_request::SyncGroupRequestAssignment::default().with_member_id("m".into());
            let request = SyncGroupRequest::default().with_group_id(group()).with_generation_id(5);
            request.with_member_id("m".into()).with_assignments(vec![assignment])
        });
        self.add(|_| ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]));
        self.add(|version| {
            ConsumerGroupHeartbeatRequest::default()
                .with_group_id(group())
                .with_member_id("m".into())
                .with_rebalance_timeout_ms(1_000)
                .with_subscribed_topic_names(Some(vec![TopicName("t".into())]))
                .with_subscribed_topic_regex((version >= 1).then(|| "t.*".into()))
                .with_topic_partitions(Some(Vec::new()))
        });
        self.add(|_| HeartbeatRequest::default().with_group_id(group()).with_generation_id(5));
        self.add(|version| match version {
            3.. => {
                let member = leave_group_request::MemberIdentity::default().with_member_id("m".into());
                LeaveGroupRequest::default().with_group_id(group()).with_members(vec![member])
            }
            _ => LeaveGroupRequest::default().with_group_id(group()).with_member_id("m".into()),
        });
        self.add(|_| {
            let partition = offset_commit_request::OffsetCommitRequestPartition::default().with_committed_offset(3);
            let entry = offset_commit_request::OffsetCommitRequestTopic::default().with_name(topic());
            let request = OffsetCommitRequest::default().with_group_id(group()).with_generation_id_or_member_epoch(5);
            request.with_topics(vec![entry.with_partitions(vec![partition])])
        });
        self.add(|version| match version {
            8.. => {
                let entry = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(topic());
                let requested = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group());
                let requested = requested.with_topics(Some(vec![entry.with_partition_indexes(vec![0, 1])]));
                OffsetFetchRequest::default().with_groups(vec![requested.clone(), requested.with_topics(None)])
            }
            _ => {
                let entry = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(topic());
                let entry = entry.with_partition_indexes(vec![0, 1]);
                OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![entry]))
            }
        });
        self.add(|_| ListGroupsRequest::default());
        self.add(|_| DescribeAclsRequest::default().with_resource_name_filter(Some("topic".into())));
        self.add(|_| {
            let acl = create_acls_request::AclCreation::default().with_resource_name("topic".into());
            CreateAclsRequest::default().with_creations(vec![acl.with_principal("User:a".into()); 2])
        });
        self.add(|_| {
            DeleteAclsRequest::default().with_filters(vec![delete_acls_request::DeleteAclsFilter::default(); 2])
        });
        self.add(|_| DescribeGroupsRequest::default().with_groups(vec![group(), GroupId("none".into())]));
        self.add(|_| DeleteGroupsRequest::default().with_groups_names(vec![group(), GroupId("offsets".into())]));
        self.add(|_| {
            let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
            let entry = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(topic());
            let request = OffsetDeleteRequest::default().with_group_id(group());
            request.with_topics(vec![entry.with_partitions(vec![partition])])
        });
    }

    fn logins(&mut self) {
        self.add(|_| SaslHandshakeRequest::default().with_mechanism("PLAIN".into()));
        self.add(|_| SaslAuthenticateRequest::default().with_auth_bytes("message".into()));
        self.add(|_| {
            let user = describe_user_scram_credentials_request::UserName::default().with_name("ann".into());
            DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user]))
        });
        self.add(|_| {
            use alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
            let set =
                ScramCredentialUpsertion::default().with_name("ann".into()).with_mechanism(1).with_iterations(4_096);
            let set = set.with_salt("salt".into()).with_salted_password("salted".into());
            let delete = ScramCredentialDeletion::default().with_name("bob".into()).with_mechanism(2);
            AlterUserScramCredentialsRequest::default().with_upsertions(vec![set]).with_deletions(vec![delete])
        });
    }

    fn administration(&mut self) {
        self.add(|_| DescribeClusterRequest::default());
        self.add(|_| {
            let resource = describe_configs_request::DescribeConfigsResource::default().with_resource_type(2);
            let resource = resource.with_resource_name("topic".into()).with_configuration_keys(None);
            let broker = resource.clone().with_resource_type(4).with_resource_name("0".into());
            DescribeConfigsRequest::default().with_resources(vec![resource, broker])
        });
        self.add(|_| {
            let config = alter_configs_request::AlterableConfig::default().with_name("retention.ms".into());
            let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let resource = resource.with_resource_name("topic".into());
            let config = config.with_value(Some("9".into()));
            AlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])])
        });
        self.add(|_| {
            let config =
                incremental_alter_configs_request::AlterableConfig::default().with_name("cleanup.policy".into());
            let config = config.with_value(Some("delete".into()));
            let configs = (0..4).map(|operation| config.clone().with_config_operation(operation)).collect();
            let resource = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let resource = resource.with_resource_name("topic".into()).with_configs(configs);
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
        });
        self.add(|_| {
            let entry = describe_log_dirs_request::DescribableLogDirTopic::default().with_topic(topic());
            DescribeLogDirsRequest::default().with_topics(Some(vec![entry.with_partitions(vec![0, 1])]))
        });
        self.add(|_| {
            let entry = elect_leaders_request::TopicPartitions::default().with_topic(topic());
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![entry.with_partitions(vec![0, 1, 2])]))
        });
        self.add(|_| {
            let partition = alter_partition_reassignments_request::ReassignablePartition::default();
            let partition = partition.with_replicas(Some(vec![BrokerId(0), BrokerId(1)]));
            let entry = alter_partition_reassignments_request::ReassignableTopic::default().with_name(topic());
            AlterPartitionReassignmentsRequest::default().with_topics(vec![entry.with_partitions(vec![partition])])
        });
        self.add(|_| {
            let component = describe_client_quotas_request::ComponentData::default().with_entity_type("user".into());
            DescribeClientQuotasRequest::default().with_components(vec![component])
        });
        self.add(|_| {
            // A quota for the fuzzer's own user or client id would pause its connection.
            let part = alter_client_quotas_request::EntityData::default().with_entity_type("user".into());
            let operation = alter_client_quotas_request::OpData::default().with_key("producer_byte_rate".into());
            let entry = alter_client_quotas_request::EntryData::default()
                .with_entity(vec![part.with_entity_name(Some("ann".into()))])
                .with_ops(vec![operation.with_value(1e9)]);
            AlterClientQuotasRequest::default().with_entries(vec![entry])
        });
        self.add(|_| ListPartitionReassignmentsRequest::default().with_topics(None));
        self.add(|_| {
            let partition = describe_quorum_request::PartitionData::default();
            let entry = describe_quorum_request::TopicData::default().with_partitions(vec![partition]);
            let entry = entry.with_topic_name(TopicName("__cluster_metadata".into()));
            DescribeQuorumRequest::default().with_topics(vec![entry])
        });
        self.add(|_| ListConfigResourcesRequest::default());
    }
}
