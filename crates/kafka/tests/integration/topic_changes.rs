//! Requests that change many topics, and the guards against deletion.

use duolog_simulator::scenario;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest,
};

use crate::support::names::{name, text};
use crate::support::{Client, TestNode, TestServer};

const TIMEOUT_MS: i32 = 30_000;

async fn delete(client: &mut Client, version: i16, topics: &[&str]) -> Vec<i16> {
    let names = topics.iter().copied().map(name).collect();
    let request = DeleteTopicsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topic_names(names);
    client.call(version, request).await.responses.iter().map(|topic| topic.error_code).collect()
}

async fn set_protection(client: &mut Client, topics: &[&str], value: &str) -> Vec<i16> {
    let config = AlterableConfig::default().with_name(text("duolog.deletion.protection")).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(2).with_configs(vec![config]);
    let resources = topics.iter().map(|topic| resource.clone().with_resource_name(text(topic))).collect();
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
    client.call(1, request).await.responses.iter().map(|topic| topic.error_code).collect()
}

#[scenario]
async fn many_topics_change_in_few_entries_and_fail_one_by_one() {
    // More than one entry holds.
    const COUNT: usize = 500;
    const INVALID: usize = 7;
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    let names: Vec<String> = (0..COUNT).map(|at| format!("topic-{at}")).collect();
    let mut topics: Vec<&str> = names.iter().map(String::as_str).collect();
    topics[INVALID] = "no spaces";
    let mut entries = server.node.log_entries();
    let mut check = |what: &str, codes: Vec<i16>, error: ResponseError| {
        let mut expected = vec![0; COUNT];
        expected[INVALID] = error.code();
        assert_eq!(codes, expected, "{what}");
        let before = std::mem::replace(&mut entries, server.node.log_entries());
        assert!(entries - before <= 20, "{what}: {} entries", entries - before);
    };

    let new = CreatableTopic::default().with_num_partitions(1).with_replication_factor(-1);
    let new = topics.iter().map(|topic| new.clone().with_name(name(topic))).collect();
    let created = client.call(4, CreateTopicsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(new)).await;
    check(
        "create",
        created.topics.iter().map(|topic| topic.error_code).collect(),
        ResponseError::InvalidTopicException,
    );

    let unknown = ResponseError::UnknownTopicOrPartition;
    let more = CreatePartitionsTopic::default().with_count(2).with_assignments(None);
    let more = topics.iter().map(|topic| more.clone().with_name(name(topic))).collect();
    let grown = client.call(3, CreatePartitionsRequest::default().with_timeout_ms(TIMEOUT_MS).with_topics(more)).await;
    check("grow", grown.results.iter().map(|topic| topic.error_code).collect(), unknown);
    assert_eq!(server.node.log_end(topics[COUNT - 1], 1), 0);

    check("alter", set_protection(&mut client, &topics, "false").await, unknown);
    check("delete", delete(&mut client, 5, &topics).await, unknown);
    assert!(server.node.metadata().topic_names().is_empty());
    server.stop().await;
}

#[scenario]
async fn protected_topic_stays_until_its_protection_is_removed() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("a", 1).with_topic("b", 1)).await;
    assert_eq!(set_protection(&mut client, &["a"], "true").await, [0]);
    assert_eq!(delete(&mut client, 5, &["a", "b"]).await, [ResponseError::PolicyViolation.code(), 0]);
    assert_eq!(server.node.metadata().topic_names(), ["a"]);
    assert_eq!(set_protection(&mut client, &["a"], "false").await, [0]);
    assert_eq!(delete(&mut client, 5, &["a"]).await, [0]);
    server.stop().await;
}

#[scenario]
async fn disabled_deletion_has_the_error_of_its_version() {
    let node = TestNode::start_with(&|settings, _| settings.delete_topics = false);
    let (server, mut client) = TestServer::with_client(node.with_topic("a", 1)).await;
    for (version, error) in [(2, ResponseError::InvalidRequest), (3, ResponseError::TopicDeletionDisabled)] {
        assert_eq!(delete(&mut client, version, &["a", "missing"]).await, [error.code(); 2]);
    }
    assert_eq!(server.node.metadata().topic_names(), ["a"]);
    server.stop().await;
}
