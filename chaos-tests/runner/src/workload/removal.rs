//! The removal of a run's topics and groups from a deployment. It goes by exact names, except for the members of a broadcasting group
//! and the groups of the clients with default settings.
//!
//! Transactional ids remain until they expire, because Kafka's protocol cannot delete them.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use duolog_admin_api::GroupList;
use duolog_checker::history::shares::group_configs;
use duolog_workloads::DEAD_LETTER_READERS;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::RDKafkaErrorCode::{GroupIdNotFound, UnknownTopicOrPartition};

use super::messages::BROADCASTING_CONFIGS;
use super::{Shared, check_back, defaults, group, shares, transactions};
use crate::client;
use crate::client::deployment::{Deployment, block_on};
use crate::client::wire::Link;

const PREFIX_START: &str = "duolog-chaos-";
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// Longer than the session of a member that could not leave its group.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
const BACKOFF: Duration = Duration::from_secs(1);

type Admin = AdminClient<DefaultClientContext>;

/// Every topic that the run may create, or that the broker may create for its groups.
pub fn topics(shared: &Shared) -> Vec<String> {
    let fixed = [transactions::INPUT_TOPIC, check_back::TOPIC, check_back::CHECK_TOPIC, shares::NAME, defaults::TOPIC];
    let mut names = Vec::from(fixed.map(|name| shared.prefixed(name)));
    names.push(shares::dead_letter_topic(shared));
    for topic in 0..shared.topics.len() as u16 {
        names.extend([shared.name(topic).to_owned(), transactions::account_topic(shared, topic)]);
    }
    names.extend(shared.message_topics.iter().map(|topic| topic.name.clone()));
    names.extend(rocketmq_groups(shared).flat_map(|group| [format!("%RETRY%{group}"), format!("%DLQ%{group}")]));
    names
}

/// Every group that the run may create.
pub fn groups(shared: &Shared) -> Vec<String> {
    let of_modes = (0..shared.topics.len() as u16).map(|topic| group::group_name(shared, topic));
    let of_workers = (0..transactions::WORKERS).map(|worker| transactions::input_group(shared, worker));
    of_modes.chain(of_workers).chain([shared.prefixed(shares::NAME)]).chain(rocketmq_groups(shared)).collect()
}

fn rocketmq_groups(shared: &Shared) -> impl Iterator<Item = String> {
    let of_topics = shared.message_topics.iter().map(|topic| topic.group.clone());
    of_topics.chain(broadcasting_groups(shared)).chain([shared.prefixed(DEAD_LETTER_READERS)])
}

fn broadcasting_groups(shared: &Shared) -> impl Iterator<Item = String> {
    shared.message_topics.iter().filter(|topic| topic.broadcast_members > 0).map(|topic| topic.broadcasting_group())
}

/// Checks that [`remove`] would delete no topic that exists before the run.
pub fn check_unused(shared: &Shared) -> Result<()> {
    let admin: Admin = client::base(&shared.bootstrap).create()?;
    let found = existing_topics(shared, &admin)?;
    ensure!(
        found.is_empty(),
        "these topics exist already; delete them unless a run still uses them: {}",
        found.join(", ")
    );
    Ok(())
}

/// The start of the names of a run's topics and groups.
pub fn prefix(seed: u64) -> String {
    format!("{PREFIX_START}{seed}-")
}

/// Checks that no other run has topics. Two runs could stop a majority of the nodes.
pub fn check_alone(shared: &Shared) -> Result<()> {
    let admin: Admin = client::base(&shared.bootstrap).create()?;
    let metadata = admin.inner().fetch_metadata(None, REQUEST_LIMIT)?;
    match metadata.topics().iter().filter_map(|topic| prefix_of(topic.name())).find(|other| *other != shared.prefix) {
        Some(other) => bail!("another run has the topics {other}…: wait for its end, or delete them if it was killed"),
        None => Ok(()),
    }
}

fn prefix_of(topic: &str) -> Option<String> {
    let (seed, _) = topic.strip_prefix(PREFIX_START)?.split_once('-')?;
    seed.parse::<u64>().ok().map(prefix)
}

/// Deletes the topics, groups and group configs of the run. Its clients must have stopped.
pub fn remove(shared: &Shared, deployment: &Deployment) -> Result<()> {
    ensure!(!shared.prefix.is_empty(), "names without a prefix may belong to others");
    // Each attempt has a new client, because librdkafka keeps a stale coordinator after DeleteGroups fails.
    let admin = || client::base(&shared.bootstrap).create::<Admin>();
    let found = retry(|| existing_topics(shared, &admin()?))?;
    let options = AdminOptions::new().request_timeout(Some(REQUEST_LIMIT)).operation_timeout(Some(REQUEST_LIMIT));
    // A failed step does not stop the others. The topics precede the groups, whose offsets a pop queue would commit again.
    let of_topics = retry(|| block_on(delete_topics(&admin()?, &options, &found)));
    let of_groups = retry(|| {
        let names = [groups(shared), member_groups(shared, deployment)?].concat();
        block_on(delete_groups(&admin()?, &options, &names))
    });
    // The config of a broadcasting group selects the coordinator of its members' groups, so it goes last.
    let of_configs = retry(|| reset_groups(shared, found.contains(&shares::dead_letter_topic(shared))));
    of_topics.and(of_groups).and(of_configs)
}

/// The broker keeps a group `GROUP@MEMBER` for each member of a broadcasting group. The member's name depends on its login.
/// Each consumer with default settings also has a group of its own.
fn member_groups(shared: &Shared, deployment: &Deployment) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let of_defaults = deployment.has_admin_api().then(|| shared.prefixed(defaults::TOPIC));
    for start in broadcasting_groups(shared).map(|group| format!("{group}@")).chain(of_defaults) {
        let GroupList { groups, .. } = deployment.get("/groups", REQUEST_LIMIT)?;
        names.extend(groups.into_iter().map(|group| group.id).filter(|id| id.starts_with(&start)));
    }
    Ok(names)
}

fn existing_topics(shared: &Shared, admin: &Admin) -> Result<Vec<String>> {
    let metadata = admin.inner().fetch_metadata(None, REQUEST_LIMIT)?;
    let mut names = topics(shared);
    names.retain(|name| metadata.topics().iter().any(|topic| topic.name() == name));
    Ok(names)
}

async fn delete_topics(admin: &Admin, options: &AdminOptions, names: &[String]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let results = tokio::time::timeout(2 * REQUEST_LIMIT, admin.delete_topics(&names, options)).await??;
    match results.into_iter().filter_map(Result::err).find(|(_, code)| *code != UnknownTopicOrPartition) {
        Some((name, code)) => bail!("cannot delete topic {name}: {code}"),
        None => Ok(()),
    }
}

async fn delete_groups(admin: &Admin, options: &AdminOptions, names: &[String]) -> Result<()> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let results = tokio::time::timeout(2 * REQUEST_LIMIT, admin.delete_groups(&names, options)).await??;
    match results.into_iter().filter_map(Result::err).find(|(_, code)| *code != GroupIdNotFound) {
        Some((name, code)) => bail!("cannot delete group {name}: {code}"),
        None => Ok(()),
    }
}

fn reset_groups(shared: &Shared, has_share_group: bool) -> Result<()> {
    for group in broadcasting_groups(shared) {
        let keys = BROADCASTING_CONFIGS.into_iter().filter_map(|config| Some(config.split_once('=')?.0.to_owned()));
        delete_configs(shared, &group, keys)?;
    }
    if has_share_group {
        delete_configs(shared, &shared.prefixed(shares::NAME), group_configs("", 0).into_iter().map(|(key, _)| key))?;
    }
    Ok(())
}

fn delete_configs(shared: &Shared, group: &str, keys: impl Iterator<Item = String>) -> Result<()> {
    const VERSION: i16 = 1;
    const GROUP: i8 = 32;
    const DELETE: i8 = 1;
    let configs =
        keys.map(|key| AlterableConfig::default().with_name(key.into()).with_config_operation(DELETE).with_value(None));
    let resource =
        AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(group.to_owned().into());
    let request =
        IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(configs.collect())]);
    let response = Link::open_any(&shared.bootstrap, REQUEST_LIMIT)?.call(VERSION, &request)?;
    for result in response.responses {
        ensure!(result.error_code == 0, "cannot delete the configs of group {group}: error code {}", result.error_code);
    }
    Ok(())
}

fn retry<T>(step: impl Fn() -> Result<T>) -> Result<T> {
    let end = Instant::now() + RETRY_LIMIT;
    loop {
        match step() {
            Err(_) if Instant::now() < end => sleep(BACKOFF),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use duolog_checker::recorder::Recorder;

    use crate::load::Load;
    use crate::workload::{Shared, messages, topics};

    #[test]
    fn every_name_has_the_prefix() {
        let topics = topics::of_modes(&[], true);
        let shared = Shared {
            bootstrap: String::new().into(),
            prefix: String::new(),
            message_topics: messages::topics::of_modes(&topics, Load::Full, 0),
            topics,
            load: Load::Full,
            with_bucket: false,
            is_compacted_paused: false.into(),
            recorder: Arc::new(Recorder::start()),
        };
        let shared = shared.with_prefix("run-");
        let names = [super::topics(&shared), super::groups(&shared)].concat();
        assert!(names.iter().any(|name| name == "%RETRY%run-remoting-async-async-group"));
        for name in names {
            assert!(
                ["run-", "%RETRY%run-", "%DLQ%run-", "dlq.run-"].iter().any(|start| name.starts_with(start)),
                "{name}"
            );
        }
    }
}
