//! Authorization of every API. The clients are anonymous. Expected codes are Kafka's.

mod samples;

use std::collections::BTreeMap;
use std::rc::Rc;

use duolog_broker::api::{GroupId, TopicRef};
use duolog_kafka::{Permissions, SupportedApi, supported_apis};
use duolog_simulator::scenario;
use duolog_types::AclOperation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};
use duolog_types::AclResourceType::{Cluster, Group, Topic, TransactionalId};
use duolog_types::{Acl, AclOperation, AclResourceType, HTTP_ADDRESSES_TAG, Principal};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AlterConfigsRequest, ApiKey, BrokerId, CreateAclsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeAclsRequest, DescribeTransactionsRequest, FetchRequest, FetchResponse, InitProducerIdRequest,
    ListGroupsRequest, MetadataRequest, MetadataResponse, ProduceResponse, ShareFetchRequest, alter_configs_request,
    create_acls_request, create_topics_request, delete_topics_request, metadata_request,
};
use uuid::Uuid;

use crate::support::groups::{consumer_join, simple_commit, stable_group};
use crate::support::names::{name, text};
use crate::support::transactions::{Producer, id};
use crate::support::{Client, TestNode, TestServer, eventually, share};

const TOPIC_DENIED: i16 = 29;
const GROUP_DENIED: i16 = 30;
const CLUSTER_DENIED: i16 = 31;
const ID_DENIED: i16 = 53;

const USER: &str = Principal::ANONYMOUS;

type Grant = (AclResourceType, &'static str, AclOperation);

/// A broker with the topics `t` and `secret`.
async fn start(grants: &[Grant]) -> (Rc<TestNode>, TestServer, Client) {
    let node = TestNode::start_with(&|settings, _| settings.authorization_enabled = true);
    let (server, client) = TestServer::with_client(node.with_topic("t", 1).with_topic("secret", 1)).await;
    for (resource_type, name, operation) in grants {
        server.node.grant(USER, *resource_type, name, *operation);
    }
    (server.node.clone(), server, client)
}

/// Replaces the permissions on the cluster and on all names.
fn grant_only(node: &TestNode, permissions: &[(AclResourceType, AclOperation)]) {
    node.revoke(Acl::WILDCARD);
    node.revoke(Acl::CLUSTER_NAME);
    for &(of, operation) in permissions {
        node.grant(USER, of, if of == Cluster { Acl::CLUSTER_NAME } else { Acl::WILDCARD }, operation);
    }
}

/// Creates the groups `g`, `unused` and `modern`, and the transaction `open` with a partition of each of `topics`.
async fn populate(node: &TestNode, client: &mut Client, topics: &[&str]) -> Producer {
    grant_only(node, &[(Topic, Read), (Topic, Write), (Group, Read), (TransactionalId, Write)]);
    for id in ["g", "unused"] {
        client.call(9, simple_commit(id, &["t"])).await;
    }
    client.call(1, consumer_join("modern", "m")).await;
    let producer = Producer::new(client, "open").await;
    client.call(3, producer.add_partitions(topics, &[0])).await;
    grant_only(node, &[]);
    producer
}

/// The size of the logs, and what the coordinators keep in memory: groups, their members and transactions.
fn state(node: &TestNode) -> String {
    let groups = node.run(node.groups().list_groups()).unwrap();
    let classic = node.run(node.groups().describe_group(GroupId("classic".to_owned()))).unwrap().unwrap();
    let modern = node.run(node.groups().describe_consumer_group(GroupId("modern".to_owned()))).unwrap().unwrap();
    let transactions = node.run(node.transactions().list_txns()).unwrap();
    format!("{} entries, {groups:?}, {classic:?}, {modern:?}, {transactions:?}", node.log_entries())
}

/// The codes of all errors in a response's debug format. A withheld part of a success is no error.
fn error_codes(response: &str) -> Vec<i16> {
    let response = response.replace("topic_config_error_code", "");
    let numbers = response.split("error_code: ").skip(1).map(|rest| rest.split([',', ' ']).next().unwrap());
    numbers.map(|number| number.parse().unwrap()).filter(|code| *code != 0).collect()
}

/// The APIs that reject by leaving things out, and what their response then contains.
fn empty_form(api: ApiKey) -> Option<&'static str> {
    match api {
        ApiKey::ListGroups => Some("groups: []"),
        ApiKey::ListTransactions => Some("transaction_states: []"),
        ApiKey::DescribeCluster => Some("cluster_authorized_operations: 0,"),
        _ => None,
    }
}

fn denial_code(resource_type: AclResourceType) -> i16 {
    match resource_type {
        Topic => TOPIC_DENIED,
        Group => GROUP_DENIED,
        Cluster => CLUSTER_DENIED,
        TransactionalId => ID_DENIED,
        other => panic!("no API checks a {other}"),
    }
}

fn is_rejected(api: ApiKey, response: &str, resource_type: AclResourceType) -> bool {
    match empty_form(api) {
        Some(empty) => response.contains(empty),
        None => error_codes(response).contains(&denial_code(resource_type)),
    }
}

#[scenario]
async fn every_api_needs_exactly_the_permissions_that_it_names() {
    let (node, server, mut client) = start(&[]).await;
    grant_only(&node, &[(Group, Read)]);
    stable_group(&mut client, "classic").await;
    let producer = populate(&node, &mut client, &["secret"]).await;
    let mut send = async |api: &SupportedApi| {
        samples::send(&mut client, &node, &producer, api.key, api.version_max_inclusive).await
    };
    let before = state(&node);
    for api in supported_apis() {
        let key = api.key;
        let is_before_login = matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
        assert_eq!(api.permissions == Permissions::Open, is_before_login, "{key:?}");
        let Permissions::Checks(needed) = api.permissions else { continue };
        assert!(!needed.is_empty(), "{key:?} names no permission");

        let response = send(api).await;
        assert!(is_rejected(key, &response, needed[0].0), "{key:?} without permissions: {response}");
        assert_eq!(state(&node), before, "{key:?} without permissions");
    }
    for api in supported_apis() {
        let (key, Permissions::Checks(needed)) = (api.key, api.permissions) else { continue };
        for missing in needed {
            let others: Vec<_> = needed.iter().copied().filter(|other| other != missing).collect();
            grant_only(&node, &others);
            let response = send(api).await;
            assert!(is_rejected(key, &response, missing.0), "{key:?} without {missing:?}: {response}");
        }
        grant_only(&node, needed);
        let response = send(api).await;
        for resource_type in [Topic, Group, Cluster, TransactionalId] {
            assert!(!is_rejected(key, &response, resource_type), "{key:?} with its permissions: {response}");
        }
    }
    server.stop().await;
}

#[scenario]
async fn every_api_returns_a_retriable_error_while_the_acls_load() {
    let node = TestNode::isolated(&|settings, _| settings.authorization_enabled = true);
    let (server, mut client) = TestServer::with_client(node).await;
    let producer = Producer { name: "open".to_owned(), ..Producer::default() };
    let checking = supported_apis().iter().filter(|api| api.permissions != Permissions::Open);
    // Only Duolog's own client gets Metadata from a node outside a cluster.
    let request = samples::metadata(&["t"]).with_unknown_tagged_field(HTTP_ADDRESSES_TAG, Default::default());
    assert_eq!(client.call(12, request).await.topics[0].error_code, ResponseError::LeaderNotAvailable.code());
    for api in checking.filter(|api| ![ApiKey::DescribeCluster, ApiKey::Metadata].contains(&api.key)) {
        let response = samples::send(&mut client, &server.node, &producer, api.key, api.version_max_inclusive).await;
        let codes = error_codes(&response);
        let is_retriable = |code: &i16| ResponseError::try_from_code(*code).is_some_and(|error| error.is_retriable());
        assert!(!codes.is_empty() && codes.iter().all(is_retriable), "{:?}: {response}", api.key);
    }
    server.stop().await;
}

fn produced(response: &ProduceResponse) -> Vec<i16> {
    response.responses.iter().map(|topic| topic.partition_responses[0].error_code).collect()
}

#[scenario]
async fn produce_is_checked_per_topic_and_for_its_transactional_id() {
    let (broker, server, mut client) = start(&[(Topic, "t", Write)]).await;
    for version in [3, 13] {
        let response = client.call(version, samples::produce(&broker, version, &["secret", "t"])).await;
        assert_eq!(produced(&response), [TOPIC_DENIED, 0], "version {version}");
    }
    assert_eq!(produced(&client.call(9, samples::produce(&broker, 9, &["missing"])).await), [TOPIC_DENIED]);
    let in_transaction = populate(&broker, &mut client, &[]).await.produce(&[1]);
    assert_eq!(produced(&client.call(12, in_transaction.clone()).await), [ID_DENIED]);
    broker.grant(USER, TransactionalId, "open", Write);
    assert_eq!(produced(&client.call(12, in_transaction).await), [0]);
    client.send(9, &samples::produce(&broker, 9, &["secret"]).with_acks(0)).await;
    assert!(client.is_closed().await, "a denial with acks = 0 closes the connection");
    assert_eq!((broker.log_end("t", 0), broker.log_end("secret", 0)), (3, 0));
    server.stop().await;
}

#[scenario]
async fn producer_id_needs_write_on_any_topic_or_idempotent_write() {
    for (grant, expected) in [
        ((Topic, "t", Read), CLUSTER_DENIED),
        ((Topic, "other", Write), 0),
        ((Cluster, Acl::CLUSTER_NAME, IdempotentWrite), 0),
    ] {
        let (_, server, mut client) = start(&[grant]).await;
        let response = client.call(5, InitProducerIdRequest::default().with_transactional_id(None)).await;
        assert_eq!(response.error_code, expected, "{grant:?}");
        server.stop().await;
    }
}

/// Each partition's code, and whether it has records.
fn fetched(response: &FetchResponse) -> Vec<(i16, bool)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| (p.error_code, p.records.as_ref().is_some_and(|records| !records.is_empty()))).collect()
}

#[scenario]
async fn fetch_session_follows_the_acls() {
    for version in [12, 18] {
        let (broker, server, mut client) = start(&[(Topic, "*", Write), (Topic, "t", Read)]).await;
        client.call(9, samples::produce(&broker, 9, &["secret", "t"])).await;
        let opened =
            client.call(version, samples::fetch(&broker, version, &["secret", "t"]).with_session_epoch(0)).await;
        assert_eq!(fetched(&opened), [(TOPIC_DENIED, false), (0, true)]);
        broker.revoke("t");
        broker.grant(USER, Topic, "secret", Read);
        let next = FetchRequest::default().with_session_id(opened.session_id).with_session_epoch(1);
        assert_eq!(fetched(&client.call(version, next).await), [(0, true), (TOPIC_DENIED, false)]);
        server.stop().await;
    }
}

#[scenario]
async fn idle_partition_of_a_fetch_session_follows_the_acls() {
    let (broker, server, mut client) = start(&[(Topic, "t", Read)]).await;
    let id = client.call(12, samples::fetch(&broker, 12, &["t"]).with_session_epoch(0)).await.session_id;
    let next = |epoch| FetchRequest::default().with_session_id(id).with_session_epoch(epoch);
    assert!(client.call(12, next(1)).await.responses.is_empty());
    broker.revoke("t");
    assert_eq!(fetched(&client.call(12, next(2)).await), [(TOPIC_DENIED, false)]);
    broker.grant(USER, Topic, "t", Read);
    assert_eq!(fetched(&client.call(12, next(3)).await), [(0, false)]);
    server.stop().await;
}

#[scenario]
async fn waiting_fetch_returns_no_records_after_a_revocation() {
    let (broker, server, mut client) = start(&[(Topic, "*", Write), (Topic, "t", Read)]).await;
    client.send(12, &samples::fetch(&broker, 12, &["t"]).with_min_bytes(1).with_max_wait_ms(60_000)).await;
    eventually("the fetch waits", || server.requests(ApiKey::Fetch) == 1).await;
    broker.revoke("t");
    server.client().await.call(9, samples::produce(&broker, 9, &["t"])).await;
    assert_eq!(fetched(&client.receive_as::<FetchRequest>(12).await.1), [(TOPIC_DENIED, false)]);
    server.stop().await;
}

#[scenario]
async fn waiting_share_fetch_acquires_nothing_after_a_revocation() {
    let (broker, server, mut client) = start(&[(Topic, "*", Write), (Topic, "t", Read), (Group, "share", Read)]).await;
    client.call(2, share::fetch(&broker, 0, &[])).await;
    client.send(2, &share::fetch(&broker, 1, &[]).with_topics(Vec::new()).with_max_wait_ms(60_000)).await;
    eventually("the fetch waits", || server.requests(ApiKey::ShareFetch) == 2).await;
    broker.revoke("t");
    server.client().await.call(9, samples::produce(&broker, 9, &["t"])).await;
    let response = client.receive_as::<ShareFetchRequest>(2).await.1;
    assert_eq!((response.responses[0].partitions[0].error_code, share::acquired(&response)), (TOPIC_DENIED, vec![]));
    server.stop().await;
}

#[scenario]
async fn fetch_with_a_replica_id_needs_cluster_action() {
    for (grant, expected) in [((Topic, "t", Read), TOPIC_DENIED), ((Cluster, Acl::CLUSTER_NAME, ClusterAction), 0)] {
        let (broker, server, mut client) = start(&[grant]).await;
        let old = samples::fetch(&broker, 12, &["t"]).with_replica_id(BrokerId(1));
        assert_eq!(fetched(&client.call(12, old).await), [(expected, false)]);
        let mut new = samples::fetch(&broker, 15, &["t"]);
        new.replica_state.replica_id = BrokerId(1);
        assert_eq!(fetched(&client.call(15, new).await), [(expected, false)]);
        server.stop().await;
    }
}

/// Each topic's name, code and number of partitions.
fn listed(response: &MetadataResponse) -> Vec<(&str, i16, usize)> {
    let topics = response.topics.iter();
    topics.map(|t| (t.name.as_ref().map_or("", |name| name.as_str()), t.error_code, t.partitions.len())).collect()
}

#[scenario]
async fn metadata_reveals_only_permitted_topics() {
    let (broker, server, mut client) = start(&[(Topic, "t", Read)]).await;
    let log_entries = broker.log_entries();
    let all = MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
    let response = client.call(12, all).await;
    assert_eq!(listed(&response), [("t", 0, 1)]);
    assert_eq!(response.topics[0].topic_authorized_operations, (1 << Read.number()) | (1 << Describe.number()));
    let response = client.call(12, samples::metadata(&["missing", "secret"])).await;
    assert_eq!(listed(&response), [("missing", TOPIC_DENIED, 0), ("secret", TOPIC_DENIED, 0)]);
    assert!(response.topics.iter().all(|topic| topic.topic_id.is_nil()));
    let id = Uuid::from_bytes(broker.topic_id("secret").0);
    let by_id = metadata_request::MetadataRequestTopic::default().with_name(None).with_topic_id(id);
    let response = client.call(12, MetadataRequest::default().with_topics(Some(vec![by_id]))).await;
    assert_eq!(listed(&response), [("", TOPIC_DENIED, 0)]);
    assert_eq!(broker.log_entries(), log_entries);
    server.stop().await;
}

#[scenario]
async fn auto_creation_needs_create_on_the_topic_or_the_cluster() {
    let (broker, server, mut client) = start(&[(Topic, "*", Write), (Topic, "a", Create)]).await;
    assert_eq!(listed(&client.call(12, samples::metadata(&["a", "b"])).await), [("a", 0, 4), ("b", TOPIC_DENIED, 0)]);
    broker.grant(USER, Cluster, Acl::CLUSTER_NAME, Create);
    assert_eq!(listed(&client.call(12, samples::metadata(&["b"])).await), [("b", 0, 4)]);
    server.stop().await;
}

#[scenario]
async fn topics_are_created_one_by_one_and_show_configs_only_with_permission() {
    let grants = [(Topic, "a", Create), (Topic, "c", Create), (Topic, "c", DescribeConfigs)];
    let (_, server, mut client) = start(&grants).await;
    let topics = client.call(7, samples::create_topics(&["a", "b", "c"])).await.topics;
    let results: Vec<_> = topics
        .iter()
        .map(|t| (t.error_code, t.topic_config_error_code, t.configs.as_ref().is_some_and(|all| !all.is_empty())))
        .collect();
    assert_eq!(results, [(0, TOPIC_DENIED, false), (TOPIC_DENIED, 0, false), (0, 0, true)]);
    server.stop().await;
}

#[scenario]
async fn topic_deletion_reveals_only_what_the_client_may_describe() {
    let (broker, server, mut client) = start(&[(Topic, "t", Describe), (Topic, "gone", Describe)]).await;
    let topic = delete_topics_request::DeleteTopicState::default;
    let by_id = |of: &str| topic().with_name(None).with_topic_id(Uuid::from_bytes(broker.topic_id(of).0));
    let by_name = |of: &str| topic().with_name(Some(name(of)));
    let topics = vec![by_id("t"), by_id("secret"), by_name("gone"), by_name("missing")];
    let response = client.call(6, DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topics(topics)).await;
    let results: Vec<_> =
        response.responses.iter().map(|t| (t.name.as_ref().map(|name| name.as_str()), t.error_code)).collect();
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(
        results,
        [(Some("t"), TOPIC_DENIED), (None, TOPIC_DENIED), (Some("gone"), unknown), (Some("missing"), TOPIC_DENIED)]
    );
    broker.grant(USER, Cluster, Acl::CLUSTER_NAME, Delete);
    client.call(6, DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topics(vec![by_id("secret")])).await;
    let exists = |topic: &str| broker.metadata().topic(&TopicRef::Name(topic.to_owned())).is_ok();
    assert!(exists("t") && !exists("secret"));
    server.stop().await;
}

#[scenario]
async fn offsets_are_checked_per_topic() {
    let (broker, server, mut client) = start(&[(Group, "g", Read), (Topic, "secret", Read)]).await;
    let response = client.call(9, simple_commit("g", &["t", "secret"])).await;
    let codes: BTreeMap<_, _> = response.topics.iter().map(|t| (t.name.as_str(), t.partitions[0].error_code)).collect();
    assert_eq!(codes, BTreeMap::from([("secret", 0), ("t", TOPIC_DENIED)]));
    broker.revoke("secret");
    broker.grant(USER, Topic, "t", Describe);
    let response = client.call(9, samples::offset_fetch(Some(&["secret", "t"]))).await;
    let topics = response.groups[0].topics.iter();
    let found: BTreeMap<_, _> =
        topics.map(|t| (t.name.as_str(), (t.partitions[0].error_code, t.partitions[0].committed_offset))).collect();
    assert_eq!(found, BTreeMap::from([("secret", (TOPIC_DENIED, -1)), ("t", (0, -1))]));
    assert!(client.call(9, samples::offset_fetch(None)).await.groups[0].topics.is_empty());
    server.stop().await;
}

#[scenario]
async fn one_denied_topic_keeps_all_partitions_out_of_a_transaction() {
    let (broker, server, mut client) =
        start(&[(TransactionalId, "open", Write), (Topic, "t", Write), (Topic, "absent", Write)]).await;
    let request = Producer::new(&mut client, "open").await.add_partitions(&["t", "secret", "absent"], &[0]);
    let log_entries = broker.log_entries();
    let topics = client.call(3, request).await.results_by_topic_v3_and_below;
    let codes: Vec<_> = topics.iter().map(|topic| topic.results_by_partition[0].partition_error_code).collect();
    assert_eq!(
        codes,
        [ResponseError::OperationNotAttempted.code(), TOPIC_DENIED, ResponseError::UnknownTopicOrPartition.code()]
    );
    assert_eq!(broker.log_entries(), log_entries);
    server.stop().await;
}

#[scenario]
async fn listings_omit_what_the_client_may_not_describe() {
    let grants = [(Group, "g", Read), (TransactionalId, "open", Write), (Topic, "t", Read)];
    let (broker, server, mut client) = start(&grants).await;
    populate(&broker, &mut client, &["secret", "t"]).await;
    let groups = client.call(5, ListGroupsRequest::default()).await.groups;
    assert_eq!(groups.iter().map(|group| group.group_id.as_str()).collect::<Vec<_>>(), ["g"]);
    broker.grant(USER, Cluster, Acl::CLUSTER_NAME, Describe);
    assert_eq!(client.call(5, ListGroupsRequest::default()).await.groups.len(), 3);
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id("open")]);
    let states = client.call(0, request).await.transaction_states;
    assert_eq!(states[0].topics.iter().map(|topic| topic.topic.as_str()).collect::<Vec<_>>(), ["t"]);
    server.stop().await;
}

#[scenario]
async fn naming_a_check_topic_needs_write_on_it() {
    let (broker, server, mut client) = start(&[(Topic, "t", AlterConfigs), (Topic, "new", Create)]).await;
    let (key, value) = (text("duolog.check.topic"), Some(text(" secret ")));
    let config = alter_configs_request::AlterableConfig::default().with_name(key.clone()).with_value(value.clone());
    let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
    let resource = resource.with_resource_name(text("t")).with_configs(vec![config]);
    let config = create_topics_request::CreatableTopicConfig::default().with_name(key).with_value(value);
    let topic = create_topics_request::CreatableTopic::default().with_name(name("new")).with_configs(vec![config]);
    let topic = topic.with_num_partitions(1).with_replication_factor(1);
    for expected in [TOPIC_DENIED, 0] {
        let alter = AlterConfigsRequest::default().with_resources(vec![resource.clone()]);
        assert_eq!(client.call(2, alter).await.responses[0].error_code, expected);
        let create = CreateTopicsRequest::default().with_topics(vec![topic.clone()]);
        assert_eq!(client.call(7, create).await.topics[0].error_code, expected);
        broker.grant(USER, Topic, "secret", Write);
    }
    server.stop().await;
}

#[scenario]
async fn starting_to_broadcast_needs_a_permission_on_the_cluster() {
    let (broker, server, mut client) = start(&[(Group, "g", AlterConfigs)]).await;
    let set = |group: &str, mode: &str| {
        let config = alter_configs_request::AlterableConfig::default().with_name(text("consumption.mode"));
        let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(32);
        let resource = resource.with_resource_name(text(group)).with_configs(vec![config.with_value(Some(text(mode)))]);
        AlterConfigsRequest::default().with_resources(vec![resource])
    };
    for (group, mode, expected) in
        [("h", "clustering", GROUP_DENIED), ("g", "clustering", 0), ("g", "broadcasting", CLUSTER_DENIED)]
    {
        assert_eq!(client.call(2, set(group, mode)).await.responses[0].error_code, expected, "{group} {mode}");
    }
    broker.grant(USER, Cluster, Acl::CLUSTER_NAME, AlterConfigs);
    assert_eq!(client.call(2, set("g", "broadcasting")).await.responses[0].error_code, 0);
    broker.revoke(Acl::CLUSTER_NAME);
    assert_eq!(client.call(2, set("g", "broadcasting")).await.responses[0].error_code, 0, "it already broadcasts");
    server.stop().await;
}

#[scenario]
async fn acls_of_all_of_kafkas_resource_types_are_stored() {
    let (_, server, mut client) = start(&[(Cluster, Acl::CLUSTER_NAME, Alter)]).await;
    for (resource_type, operation) in [(5, 15), (6, 8), (7, 13)] {
        let acl = create_acls_request::AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text("x"))
            .with_resource_pattern_type(3)
            .with_principal(text("User:ann"))
            .with_host(text("*"))
            .with_operation(operation)
            .with_permission_type(3);
        client.call(3, CreateAclsRequest::default().with_creations(vec![acl])).await;
        let filter = DescribeAclsRequest::default()
            .with_resource_type_filter(resource_type)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(1)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(operation)
            .with_permission_type(1);
        assert_eq!(client.call(3, filter).await.resources.len(), 1, "resource type {resource_type}");
    }
    server.stop().await;
}

#[scenario]
async fn naming_a_dead_letter_topic_needs_write_on_it() {
    let (broker, server, mut client) = start(&[(Group, "g", AlterConfigs)]).await;
    let config = alter_configs_request::AlterableConfig::default()
        .with_name(text("errors.deadletterqueue.topic.name"))
        .with_value(Some(text("secret")));
    let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(32);
    let resource = resource.with_resource_name(text("g")).with_configs(vec![config]);
    for expected in [TOPIC_DENIED, 0] {
        let alter = AlterConfigsRequest::default().with_resources(vec![resource.clone()]);
        assert_eq!(client.call(2, alter).await.responses[0].error_code, expected);
        broker.grant(USER, Topic, "secret", Write);
    }
    server.stop().await;
}
