//! ElectLeaders (43), versions 0–2: transfers leadership to the preferred leader. KIP-183, KIP-460.
//!
//! A broker group has one leader, so the other partitions of the group move too.

use std::collections::BTreeMap;

use duolog_broker::api::{Elected, Election, ItemResult, TopicRef};
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{duration, topic_name};
use crate::protocol::schema::{INT8, INT32, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::dedup_by_key;
use crate::server_state::{Failure, ServerState};

impl Handler for ElectLeadersRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Alter)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[
            field("election_type", INT8).from(1),
            field(
                "topic_partitions",
                Kind::Structs(&[field("topic", Kind::String), field("partitions", Kind::Array(&INT32))]),
            ),
            field("timeout_ms", INT32),
        ],
    };
    type Output = ElectLeadersResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let election = match request.election_type {
            0 => Election::Preferred,
            1 => Election::Unclean,
            other => {
                let message = format!("election type {other} is unknown: use 0 (preferred) or 1 (unclean)");
                let code = server.rejection(ResponseError::InvalidRequest, message).code;
                let response = ElectLeadersResponse::default();
                return if version >= 1 { response.with_error_code(code) } else { response };
            }
        };
        let permitted = server.authorize(context, Action::on_cluster(AclOperation::Alter));
        // A request for all partitions reports only those that needed an election.
        let reports_all = request.topic_partitions.is_some();
        let partitions = match request.topic_partitions {
            Some(topics) => named(topics),
            None if permitted.is_err() => Vec::new(),
            None => every_partition(&server).await,
        };
        let topics = partitions.iter().map(|(topic, partition)| (TopicRef::Name(topic.clone()), *partition)).collect();
        let results = match &permitted {
            Ok(()) => server.broker.controller().elect_leaders(topics, election, duration(request.timeout_ms)).await,
            Err(error) => vec![Err(error.clone()); partitions.len()],
        };
        let mut by_topic: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
        for ((topic, partition), result) in partitions.into_iter().zip(results) {
            if reports_all || result != Ok(Elected::NotNeeded) {
                by_topic.entry(topic).or_default().push(outcome(&server, partition, result));
            }
        }
        let results = by_topic.into_iter().map(|(topic, partitions)| {
            ReplicaElectionResult::default().with_topic(topic_name(topic)).with_partition_result(partitions)
        });
        let code = permitted.err().filter(|_| version >= 1).map_or(0, |error| server.failure(&error).code);
        ElectLeadersResponse::default().with_error_code(code).with_replica_election_results(results.collect())
    }
}

fn named(topics: Vec<TopicPartitions>) -> Vec<(String, i32)> {
    let all = topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (topic.topic.to_string(), *p)));
    let mut named: Vec<_> = all.collect();
    dedup_by_key(&mut named, Clone::clone);
    named
}

async fn every_partition(server: &ServerState) -> Vec<(String, i32)> {
    let topics = server.broker.metadata().topics().await;
    let all = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|p| (topic.name.clone(), i32::try_from(p.partition).unwrap_or(i32::MAX)))
    });
    all.collect()
}

fn outcome(server: &ServerState, partition: i32, result: ItemResult<Elected>) -> PartitionResult {
    let Failure { code, message } = match result {
        Ok(Elected::Done) => Failure::NONE,
        Ok(Elected::NotNeeded) => {
            server.rejection(ResponseError::ElectionNotNeeded, "the partition already has the requested leader")
        }
        Err(error) => server.failure(&error),
    };
    PartitionResult::default().with_partition_id(partition).with_error_code(code).with_error_message(message)
}
