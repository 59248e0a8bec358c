//! Topics: listing, describing, creating, growing and deleting.

use duolog_admin_api::{
    CreateTopic, CreatedTopic, Page, Partition, Rates, Topic, TopicDetails, TopicList, TopicMirror,
};
use duolog_broker::api::{NewPartitions, NewTopic, PartitionView, TopicRef, TopicView};
use duolog_broker::{Controller, MutationQuota, Ranges};
use duolog_types::limits::{DEAD_LETTER_TOPIC_PREFIX, OFFSETS_TOPIC, ROCKETMQ_NAME_CHARACTERS, TRACE_TOPIC};
use duolog_types::{AclOperation, Action, MessageType, PartitionAccess, QuotaKind, TopicConfig};

use super::configs::{durability_of, expand};
use super::{CHANGE_TIMEOUT, Context, authorize_or, only, page_of, quota, topic};
use crate::error::{ApiError, ApiResult};

pub(super) async fn list(context: &Context) -> TopicList {
    let mut views = context.node.broker.metadata().topics().await;
    views.retain(|view| context.caller.may(Action::on_topic(AclOperation::Describe, &view.name)));
    let ranges = context.node.broker.operations().ranges(None, false).await;
    TopicList { topics: views.iter().map(|view| summary(view, &ranges)).collect(), warnings: ranges.warnings }
}

pub(super) async fn describe(context: &Context, name: &str, page: &Page) -> ApiResult<TopicDetails> {
    let view = topic(context, AclOperation::Describe, name)?;
    let ranges = context.node.broker.operations().ranges_of(std::slice::from_ref(&view), false).await;
    let partition = |partition: &PartitionView| {
        let range = ranges.get(name, partition.partition);
        Partition {
            partition: partition.partition,
            broker_group: partition.broker_group.0,
            classic_broker: (partition.broker != partition.broker_group).then_some(partition.broker.0),
            kafka_access: partition.access.kafka.name().to_owned(),
            rocketmq_access: partition.access.rocketmq.name().to_owned(),
            leader: ranges.leaders.get(&partition.broker_group).map(|node| node.0),
            leader_epoch: partition.leader_epoch.0,
            replicas: partition.replicas.iter().map(|node| node.0).collect(),
            in_sync_replicas: partition.in_sync_replicas.iter().map(|node| node.0).collect(),
            log_start_offset: range.map(|range| range.start),
            local_start_offset: range.map(|range| range.local_start),
            high_watermark: range.map(|range| range.end),
            retained_bytes: range.map(|range| range.bytes),
            local_bytes: range.map(|range| range.local_bytes),
            tiered_bytes: range.map(|range| range.remote_bytes),
        }
    };
    let partitions = page_of(view.partitions.iter(), page).map(partition).collect();
    Ok(TopicDetails { topic: summary(&view, &ranges), partitions, warnings: ranges.warnings })
}

fn summary(view: &TopicView, ranges: &Ranges) -> Topic {
    let mut under_replicated_partitions = 0;
    let mut offline_partitions = 0;
    for partition in &view.partitions {
        if !ranges.leaders.contains_key(&partition.broker_group) {
            offline_partitions += 1;
        } else if partition.in_sync_replicas.len() < partition.replicas.len() {
            under_replicated_partitions += 1;
        }
    }
    Topic {
        name: view.name.clone(),
        id: view.id.to_string(),
        internal: [OFFSETS_TOPIC, TRACE_TOPIC].contains(&view.name.as_str())
            || view.name.starts_with(DEAD_LETTER_TOPIC_PREFIX),
        protected: view.config.is_protected(),
        lite: view.config.message_type() == MessageType::Lite,
        tiered: view.config.is_tiered(),
        restricted: view.partitions.iter().any(|partition| partition.access != PartitionAccess::UNRESTRICTED),
        mirror: view.config.mirror().map(|mirror| TopicMirror { link: mirror.link, promoting: mirror.is_fenced }),
        partitions: view.partitions.len() as u32,
        replicas: view.partitions.iter().map(|partition| partition.replicas.len() as u32).max().unwrap_or(0),
        durability: view.config.weakest_durability().to_string(),
        retained_offsets: ranges.offsets(view),
        retained_bytes: ranges.sum(view, |range| range.bytes),
        local_bytes: ranges.sum(view, |range| range.local_bytes),
        tiered_bytes: ranges.sum(view, |range| range.remote_bytes),
        rates: ranges.rates(view).map(|rates| Rates {
            records_in_per_second: rates.records_in,
            bytes_in_per_second: rates.bytes_in,
            records_out_per_second: rates.records_out,
            bytes_out_per_second: rates.bytes_out,
        }),
        under_replicated_partitions,
        offline_partitions,
    }
}

fn controller(context: &Context) -> Controller {
    context.node.broker.controller().with_quota(quota(context, QuotaKind::Mutation).map(MutationQuota::Strict))
}

pub(super) async fn create(context: &Context, request: CreateTopic) -> ApiResult<CreatedTopic> {
    let CreateTopic { name, partitions, replication_factor, durability, configs } = request;
    authorize_or(context, Action::on_topic(AclOperation::Create, &name), Action::on_cluster(AclOperation::Create))?;
    let mut configs = expand(configs, durability.as_deref())?;
    for action in configs.iter().filter_map(|(key, value)| TopicConfig::action_to_set(key, value)) {
        context.caller.authorize(action)?;
    }
    // Kafka rejects such a name, so the broker accepts it only for a topic with a RocketMQ message type.
    if name.contains(ROCKETMQ_NAME_CHARACTERS) {
        configs.entry("message.type".to_owned()).or_insert_with(|| "NORMAL".to_owned());
    }
    let configs = configs.into_iter().map(|(key, value)| (key, Some(value))).collect();
    let new = NewTopic { name: name.clone(), partitions, replication_factor, assignments: Vec::new(), configs };
    let created = only(controller(context).create_topics(vec![new], CHANGE_TIMEOUT, false).await)?;
    Ok(CreatedTopic {
        name,
        id: created.id.to_string(),
        partitions: created.partitions.unsigned_abs(),
        replicas: created.replication_factor.unsigned_abs().into(),
        durability: durability_of(&created.configs),
    })
}

pub(super) async fn grow(context: &Context, name: &str, count: i32) -> ApiResult<()> {
    let now = topic(context, AclOperation::Alter, name)?.partitions.len();
    if !usize::try_from(count).is_ok_and(|requested| requested > now) {
        return Err(ApiError::invalid(format!(
            "topic {name:?} has {now} partitions, expected more, found {count}; partitions cannot be removed"
        )));
    }
    let new = NewPartitions { topic: name.to_owned(), count, assignments: Vec::new() };
    only(controller(context).create_partitions(vec![new], CHANGE_TIMEOUT, false).await)
}

pub(super) async fn delete(context: &Context, name: &str) -> ApiResult<()> {
    authorize_or(context, Action::on_topic(AclOperation::Delete, name), Action::on_cluster(AclOperation::Delete))?;
    only(controller(context).delete_topics(vec![TopicRef::Name(name.to_owned())], CHANGE_TIMEOUT).await).map(drop)
}
