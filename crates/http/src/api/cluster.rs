//! The cluster: addresses, nodes, broker groups and recent activity.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_admin_api::{
    Activity, ActivityQuery, Addresses, BrokerGroup, Cluster, Disk, DiskState, Health, HealthStatus, Latency, Node,
    NodeActivity, Problem, Rates, Replica, Sample,
};
use duolog_broker::activity::{self, SAMPLE_INTERVAL};
use duolog_broker::admin::health;
use duolog_broker::admin::survey::{self, ClusterHealth};
use duolog_broker::{Call, CallResult};
use duolog_cluster::admin::{GroupStatus, ReplicaStatus};
use duolog_raft::types::type_config::Member;
use duolog_types::AclOperation::Describe;
use duolog_types::{BrokerGroupId, DEFAULT_LISTENER, Endpoint, NodeId, Protocol, TimestampMs, millis};
use futures_util::future::join;
use serde::{Deserialize, Serialize};

use crate::NodeHandles;
use crate::access::Caller;
use crate::extract::{Json, Query};
use crate::routes::{Permission, Routes, route};

const INTERVAL_MS: i64 = SAMPLE_INTERVAL.as_millis() as i64;

pub(super) fn add(routes: &mut Routes) {
    routes.api(Permission::Authenticated, route!(addresses));
    routes.api(Permission::Cluster(Describe), route!(describe));
    routes.api(Permission::Cluster(Describe), route!(recent_activity));
    routes.call::<History>();
}

/// Where clients reach the nodes.
#[utoipa::path(get, path = "/addresses", responses((status = 200, body = Addresses)))]
async fn addresses(node: NodeHandles, caller: Caller) -> Json<Addresses> {
    let mut others = node.broker.replication().members();
    others.remove(&node.node_id);
    let members: Vec<Member> =
        std::iter::once(node.broker.replication().own_member()).chain(others.into_values()).collect();
    let all = |protocol| members.iter().filter_map(|member| address(member, protocol, &caller)).collect();
    Json(Addresses { http: all(Protocol::Http), kafka: all(Protocol::Kafka) })
}

/// The address of the listener that has the name of the caller's, or else of the default one.
fn address(member: &Member, protocol: Protocol, caller: &Caller) -> Option<String> {
    let find = |listener| Endpoint::find(&member.endpoints, protocol, listener);
    find(&caller.session.listener).or_else(|| find(DEFAULT_LISTENER)).map(Endpoint::address)
}

/// The nodes, the broker groups and the health of the cluster. It needs no quorum.
#[utoipa::path(get, path = "/cluster", responses((status = 200, body = Cluster)))]
async fn describe(node: NodeHandles, caller: Caller) -> Json<Cluster> {
    let (ClusterHealth { reports, groups, health }, link_warnings) =
        join(survey::cluster_health(node.broker.operations()), super::links::warnings(&node)).await;
    let problems =
        health.problems.into_iter().map(|problem| Problem { status: status(problem.status), message: problem.message });
    let cut_off = node.broker.metadata().is_cut_off().then(|| Problem {
        status: status(health.status),
        message: format!(
            "this is the view of node {}, which reaches no majority of the nodes: if the others run, ask one of them; otherwise \
             start them, or run `duolog cluster recover` if their disks are lost",
            node.node_id
        ),
    });
    let problems = problems.chain(cut_off).chain(link_warnings).collect();
    let health = Health { status: status(health.status), problems };
    let known = node.broker.replication().members();
    let partitions = node.broker.operations().partition_counts();
    let topology = node.broker.replication().topology();
    // Every member has a replica of the system group.
    let mut replicas: BTreeMap<u64, Vec<&ReplicaStatus>> = BTreeMap::new();
    for replica in groups.iter().flat_map(|group| &group.replicas) {
        replicas.entry(replica.node_id).or_default().push(replica);
    }
    let broker_groups: Vec<BrokerGroup> = groups
        .iter()
        .map(|group| broker_group(group, partitions.get(&BrokerGroupId(group.id)).copied().unwrap_or(0)))
        .collect();
    let row = |(id, replicas): (u64, Vec<&ReplicaStatus>)| {
        let report = reports.get(&NodeId(id));
        let member = report.map(|report| &report.member).or(known.get(&NodeId(id)));
        let listener = |protocol| address(member?, protocol, &caller);
        let has_responded = replicas.iter().any(|replica| replica.reachable);
        Node {
            id,
            reachable: has_responded || report.is_some(),
            address: replicas.iter().find(|replica| replica.reachable).unwrap_or(&replicas[0]).address.clone(),
            kafka_address: listener(Protocol::Kafka),
            rocketmq_address: listener(Protocol::Rocketmq),
            remoting_address: listener(Protocol::Remoting),
            http_address: listener(Protocol::Http),
            rack: member.and_then(|member| member.rack.clone()),
            leaving: topology.nodes.get(&NodeId(id)).is_some_and(|record| record.is_leaving),
            version: report.map(|report| report.version.clone()),
            uptime_ms: report.map(|report| millis(report.uptime).cast_unsigned()),
            disk: report.map(disk),
            drained: has_responded.then(|| replicas.iter().any(|replica| replica.drained)),
            guarded: has_responded.then(|| replicas.iter().any(|replica| replica.guarded)),
            unfit: replicas.iter().find(|replica| replica.reachable).map(|replica| {
                replica.unfit.iter().map(|(reason, cause)| (reason.name().to_owned(), cause.clone())).collect()
            }),
            leads: broker_groups.iter().filter(|group| group.leader == Some(id)).map(|group| group.id).collect(),
        }
    };
    let nodes = replicas.into_iter().map(row).collect();
    let identity = node.broker.replication().identity().get();
    Json(Cluster {
        name: identity.cluster_name,
        id: identity.cluster_id,
        node_id: node.node_id.0,
        now_ms: node.broker.clock().now().0,
        health,
        nodes,
        broker_groups,
    })
}

fn broker_group(group: &GroupStatus, partitions: u32) -> BrokerGroup {
    let replica = |replica: &ReplicaStatus| Replica {
        node_id: replica.node_id,
        voter: replica.voter,
        reachable: replica.reachable,
        in_sync: health::in_sync(group, replica),
        guarded: replica.reachable.then_some(replica.guarded),
        last_index: replica.last_index,
        flushed_index: replica.flushed_index,
        applied_index: replica.applied_next.checked_sub(1),
        lag_entries: health::lag(group, replica),
        live_bytes: replica.live_bytes,
        reclaimable_bytes: replica.reclaimable_bytes,
    };
    let mut replicas: Vec<Replica> = group.replicas.iter().map(replica).collect();
    replicas.sort_by_key(|replica| replica.node_id);
    BrokerGroup {
        id: group.id,
        term: group.term,
        leader: health::leader(group).map(|leader| leader.node_id),
        status: status(health::status(group)),
        partitions,
        replicas,
    }
}

/// Returns a node's samples.
#[derive(Clone, Serialize, Deserialize)]
struct History {
    since_ms: Option<i64>,
}

impl Call for History {
    const NAME: &'static str = "http.cluster_history";
    type Service = NodeHandles;
    type Response = Vec<Sample>;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let mut samples: Vec<Sample> =
            node.broker.operations().activity_history(self.since_ms.map(TimestampMs)).iter().map(sample).collect();
        // The client knows only the rounded times.
        samples.retain(|sample| self.since_ms.is_none_or(|since| sample.time_ms > since));
        samples.dedup_by_key(|sample| sample.time_ms);
        Ok(samples)
    }
}

/// Each node's throughput, latency and disk use in the last five minutes.
#[utoipa::path(get, path = "/cluster/activity", params(ActivityQuery), responses((status = 200, body = Activity)))]
async fn recent_activity(node: NodeHandles, Query(query): Query<ActivityQuery>) -> Json<Activity> {
    let mut responses = node.calls.call_all(History { since_ms: query.since_ms }).await.responses;
    let members = node.broker.replication().members().into_keys();
    let nodes = members.map(|id| NodeActivity { node_id: id.0, samples: responses.remove(&id) }).collect();
    Json(Activity { interval_ms: INTERVAL_MS.unsigned_abs(), nodes })
}

fn sample(sample: &activity::Sample) -> Sample {
    let by_mode = sample.produce_latency_by_mode.iter();
    Sample {
        time_ms: (sample.time.0 + INTERVAL_MS / 2) / INTERVAL_MS * INTERVAL_MS,
        rates: rates(sample.rates),
        produce_latency: sample.produce_latency.map(latency),
        produce_latency_by_mode: by_mode
            .filter_map(|(mode, found)| Some((mode.to_string(), latency((*found)?))))
            .collect(),
        fsync_latency: sample.fsync_latency.map(latency),
        disk_used_bytes: Some(sample.disk_total_bytes.saturating_sub(sample.disk_free_bytes)),
        disk_free_bytes: Some(sample.disk_free_bytes),
    }
}

pub(super) fn rates(rates: activity::Rates) -> Rates {
    Rates {
        records_in_per_second: rates.records_in,
        bytes_in_per_second: rates.bytes_in,
        records_out_per_second: rates.records_out,
        bytes_out_per_second: rates.bytes_out,
    }
}

pub(super) fn latency(latency: activity::Latency) -> Latency {
    let ms = |duration: Duration| duration.as_micros() as f64 / 1_000.0;
    Latency { count: latency.count, p50_ms: ms(latency.p50), p99_ms: ms(latency.p99) }
}

fn status(status: health::HealthStatus) -> HealthStatus {
    match status {
        health::HealthStatus::Healthy => HealthStatus::Healthy,
        health::HealthStatus::Degraded => HealthStatus::Degraded,
        health::HealthStatus::Unavailable => HealthStatus::Unavailable,
    }
}

fn disk(report: &survey::NodeReport) -> Disk {
    let state = match report.disk {
        duolog_node::disk_space::DiskState::Writable => DiskState::Writable,
        duolog_node::disk_space::DiskState::ReadOnly => DiskState::NearlyFull,
        duolog_node::disk_space::DiskState::Exhausted => DiskState::Full,
    };
    Disk { state, total_bytes: report.total_bytes, free_bytes: report.free_bytes }
}
