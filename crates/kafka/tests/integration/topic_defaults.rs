//! Cluster defaults of topic configs, as the config APIs change and show them.

use duolog_simulator::scenario;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use crate::support::names::text;
use crate::support::{Client, TestServer, configured_node};

/// Each config as its name and source, followed by its synonyms.
async fn describe(client: &mut Client, kind: i8, name: &str, keys: &[&str]) -> Vec<String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(Some(keys.iter().map(|key| text(key)).collect()));
    let request = DescribeConfigsRequest::default().with_include_synonyms(true).with_resources(vec![resource]);
    let mut lines = Vec::new();
    for config in &client.call(4, request).await.results[0].configs {
        let mut line = format!("{} {}:", config.name, config.config_source);
        for synonym in &config.synonyms {
            line += &format!(" {}={}/{}", synonym.name, synonym.value.as_deref().unwrap(), synonym.source);
        }
        lines.push(line);
    }
    lines
}

#[scenario]
async fn defaults_are_set_on_the_default_broker_and_described_with_synonyms() {
    let (server, mut client) = TestServer::with_client(configured_node()).await;
    let set = |key: &str| AlterableConfig::default().with_name(text(key)).with_value(Some(text("9")));
    for (broker, expected) in [("0", ResponseError::InvalidRequest.code()), ("", 0)] {
        assert!(describe(&mut client, 4, "", &[]).await.is_empty());
        let resource = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(text(broker))
            .with_configs(vec![set("log.retention.ms"), set("log.retention.bytes")]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(client.call(1, request).await.responses[0].error_code, expected);
    }
    let bytes = "log.retention.bytes=9/3 log.retention.bytes=-1/5";
    let ms = "log.retention.ms=9/3 log.retention.ms=604800000/5";
    assert_eq!(
        describe(&mut client, 4, "", &[]).await,
        [format!("log.retention.bytes 3: {bytes}"), format!("log.retention.ms 3: {ms}")]
    );
    assert_eq!(
        describe(&mut client, 4, "0", &["message.max.bytes", "log.retention.ms"]).await,
        ["message.max.bytes 5: message.max.bytes=1048588/5".to_owned(), format!("log.retention.ms 3: {ms}")]
    );
    assert_eq!(
        describe(&mut client, 2, "t", &["retention.bytes", "retention.ms"]).await,
        [format!("retention.bytes 3: {bytes}"), format!("retention.ms 1: retention.ms=5/1 {ms}")]
    );
    server.stop().await;
}

#[scenario]
async fn deleting_a_config_that_only_kafka_has_succeeds() {
    let (server, mut client) = TestServer::with_client(configured_node()).await;
    let delete = |key: &str| AlterableConfig::default().with_name(text(key)).with_config_operation(1);
    for (kind, name, keys, expected) in [
        (2, "t", ["message.format.version", "retention.ms"], 0),
        (2, "absent", ["message.format.version", "retention.ms"], ResponseError::UnknownTopicOrPartition.code()),
        (4, "", ["log.cleaner.threads", "log.retention.ms"], 0),
        (4, "0", ["leader.replication.throttled.rate", "log.retention.ms"], 0),
        (32, "g", ["share.auto.offset.reset", "consumer.session.timeout.ms"], 0),
    ] {
        let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
        let resources = vec![resource.with_configs(keys.map(delete).to_vec())];
        let response = client.call(1, IncrementalAlterConfigsRequest::default().with_resources(resources)).await;
        assert_eq!(response.responses[0].error_code, expected, "{keys:?}");
    }
    assert!(describe(&mut client, 2, "t", &["retention.ms"]).await[0].starts_with("retention.ms 5:"));
    server.stop().await;
}
