//! What an acknowledgement survives (the table of `docs/concepts/durability.md`), and what could be lost right now.

use std::collections::BTreeMap;

use duolog_admin_api::{
    DurabilityMode, DurabilityReport, Exposure, Exposures, Guarantee, Latency, LeaderExposure, Rates, Survival,
    TopicDurability, TopicFilter,
};
use duolog_broker::{BrokerError, Call, CallResult};
use duolog_types::AclOperation::Describe;
use duolog_types::{AckPoint, Action, Durability, FlushMode, NodeId, ReplicationMode};
use serde::{Deserialize, Serialize};

use super::cluster::{latency, rates};
use crate::NodeHandles;
use crate::access::Caller;
use crate::error::ApiResult;
use crate::extract::{Json, Query};
use crate::routes::{Permission, Routes, route};

/// The replica count that guarantees about the loss of one machine require.
const REPLICAS_FOR_GUARANTEES: usize = 3;
const KEPT: &str = "kept";
const TAIL: &str = "unreplicated records may be lost";
const INTERVAL: &str = "the last flush interval may be lost";
const RETURNS: &str = "kept, if the only machine returns";
const ACKS_NOTE: &str =
    "min.insync.replicas=1: only acks=0 and acks=1 get this mode; acks=all and RocketMQ wait for a quorum";

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Cluster(Describe), route!(report));
    routes.call::<Measure>();
}

/// Describes the partitions that a node leads.
#[derive(Clone, Serialize, Deserialize)]
struct Measure {
    topic: Option<String>,
}

/// A leader's part of a topic.
#[derive(Serialize, Deserialize)]
struct Part {
    partitions: u32,
    exposure: Exposures,
    /// `None` until the node's first sample.
    rates: Option<Rates>,
    latency: Option<Latency>,
}

impl Call for Measure {
    const NAME: &'static str = "http.durability_measure";
    type Service = NodeHandles;
    /// By topic name.
    type Response = BTreeMap<String, Part>;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let node = node.clone();
        let activities = node.broker.operations().topic_activity();
        let exposure = |duolog_broker::Exposure { records, bytes, age_ms }| Exposure { records, bytes, age_ms };
        // The first look at a partition in a term reads the state.
        let led =
            tokio::task::spawn_blocking(move || node.broker.operations().led_exposures(self.topic.as_deref())).await?;
        let parts = led.into_iter().map(|(id, name, led)| {
            let activity = activities.as_ref().map(|all| all.get(&id).copied().unwrap_or_default());
            let part = Part {
                partitions: count(led.partitions),
                exposure: Exposures { leader_loss: exposure(led.leader_loss), power_loss: exposure(led.power_loss) },
                rates: activity.map(|activity| rates(activity.rates)),
                latency: activity.and_then(|activity| activity.produce_latency).map(latency),
            };
            (name, part)
        });
        Ok(parts.collect())
    }
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Each topic's guarantees, and the acknowledged records that could still be lost. Topics without DESCRIBE are omitted.
#[utoipa::path(get, path = "/durability", params(TopicFilter), responses((status = 200, body = DurabilityReport)))]
async fn report(
    node: NodeHandles,
    caller: Caller,
    Query(TopicFilter { topic }): Query<TopicFilter>,
) -> ApiResult<Json<DurabilityReport>> {
    let mut known = node.broker.operations().topic_durability(topic.as_deref());
    if let Some(topic) = &topic {
        caller.authorize(Action::on_topic(Describe, topic))?;
        if known.is_empty() {
            return Err(BrokerError::UnknownTopic(topic.clone()).into());
        }
    }
    known.retain(|topic| caller.sees(&topic.topic));
    let gathered = node.calls.call_all(Measure { topic }).await;
    let topics: Vec<TopicDurability> = known.into_iter().map(|topic| row(topic, &gathered.responses)).collect();
    let mut warnings = gathered.warnings;
    if topics.iter().any(|topic| topic.partitions_unknown > 0) {
        warnings.push("some partitions have no leader with a quorum".to_owned());
    }
    let modes = Durability::ALL.map(|durability| mode(durability, REPLICAS_FOR_GUARANTEES)).into();
    Ok(Json(DurabilityReport { now_ms: node.broker.clock().now().0, modes, topics, warnings }))
}

fn row(topic: duolog_broker::TopicDurability, responses: &BTreeMap<NodeId, BTreeMap<String, Part>>) -> TopicDurability {
    let parts: Vec<(NodeId, &Part)> =
        responses.iter().filter_map(|(id, led)| Some((*id, led.get(&topic.topic)?))).collect();
    let mut sum = Exposures::default();
    let mut lost_with = Vec::new();
    for (id, Part { exposure, .. }) in &parts {
        sum.leader_loss = sum.leader_loss.plus(exposure.leader_loss);
        sum.power_loss = sum.power_loss.plus(exposure.power_loss);
        lost_with.extend((exposure.leader_loss.records > 0).then(|| format!("node {id}")));
    }
    lost_with.extend((sum.power_loss.records > 0).then(|| "the power of all machines".to_owned()));
    let partitions = count(topic.partitions);
    let partitions_unknown = partitions.saturating_sub(parts.iter().map(|(_, part)| part.partitions).sum());
    let rates = parts.iter().try_fold(Rates::default(), |sum, (_, part)| Some(sum.plus(part.rates?)));
    let slowest = |a: Latency, b: Latency| Latency {
        count: a.count + b.count,
        p50_ms: a.p50_ms.max(b.p50_ms),
        p99_ms: a.p99_ms.max(b.p99_ms),
    };
    let leader = |(id, part): &(NodeId, &Part)| LeaderExposure {
        node_id: id.0,
        partitions: part.partitions,
        exposure: part.exposure,
    };
    TopicDurability {
        mode: mode(topic.durability, topic.replicas),
        flush_ms: topic.flush_ms,
        replicas: count(topic.replicas),
        partitions,
        partitions_unknown,
        note: note(topic.replicas).or_else(|| topic.acks_select_replication.then(|| ACKS_NOTE.to_owned())),
        exposure: (partitions_unknown == 0).then_some(sum),
        rates: rates.filter(|_| partitions_unknown == 0),
        produce_latency: parts.iter().filter_map(|(_, part)| part.latency).reduce(slowest),
        leaders: parts.iter().map(leader).collect(),
        lost_with,
        topic: topic.topic,
    }
}

fn mode(durability: Durability, replicas: usize) -> DurabilityMode {
    let (ack_point, acknowledged_when) = match durability.ack_point() {
        AckPoint::Committed => ("committed", "on the disks of a quorum"),
        AckPoint::Received => ("received", "in the page cache of a quorum"),
        AckPoint::Flushed => ("flushed", "on the leader's disk"),
        AckPoint::Appended => ("appended", "in the leader's page cache"),
    };
    let texts = match (replicas, durability.replication, durability.flush) {
        (0, ..) => ["unknown"; 3],
        (1, _, FlushMode::Sync) => [RETURNS; 3],
        (1, _, FlushMode::Async) => [RETURNS, INTERVAL, INTERVAL],
        (_, ReplicationMode::Sync, FlushMode::Sync) => [KEPT; 3],
        (_, ReplicationMode::Sync, FlushMode::Async) => [KEPT, KEPT, INTERVAL],
        (_, ReplicationMode::Async, FlushMode::Sync) => {
            [TAIL, TAIL, "kept, if that machine returns before a leader is elected"]
        }
        (_, ReplicationMode::Async, FlushMode::Async) => [TAIL, TAIL, INTERVAL],
    };
    let [kill_of_minority, power_loss_of_one_machine, power_loss_of_all_machines] =
        texts.map(|text| Guarantee { kept: text == KEPT, text: text.to_owned() });
    DurabilityMode {
        durability: durability.to_string(),
        ack_point: ack_point.to_owned(),
        acknowledged_when: acknowledged_when.to_owned(),
        survives: Survival { kill_of_minority, power_loss_of_one_machine, power_loss_of_all_machines },
    }
}

/// Describes the weaker guarantees with fewer replicas.
fn note(replicas: usize) -> Option<String> {
    let left = match replicas {
        1 => "losing its machine loses all data, and a power loss loses unflushed data",
        2 => "while one is down, there is no quorum for acknowledgements or elections",
        _ => return None,
    };
    Some(format!(
        "guarantees about the loss of one machine need {REPLICAS_FOR_GUARANTEES} replicas, this topic has {replicas}: {left}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_synchronous_replication_keeps_records_without_a_condition() {
        let kept = |replicas| {
            Durability::ALL.map(|durability| {
                let found = mode(durability, replicas).survives;
                [
                    found.kill_of_minority.kept,
                    found.power_loss_of_one_machine.kept,
                    found.power_loss_of_all_machines.kept,
                ]
            })
        };
        assert_eq!(kept(3), [[true; 3], [true, true, false], [false; 3], [false; 3]]);
        assert_eq!(kept(1), [[false; 3]; 4]);
    }
}
