//! The runtime figures of a broker, under RocketMQ's names.
//!
//! rocketmq-exporter drops all figures if one is missing or has another format.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::LogStatus;
use duolog_broker::activity::{Statistic, Subject, Window};
use duolog_types::{AclOperation, BrokerGroupId, LatencyCounts, TimestampMs};
use serde_json::json;

use super::data_group;
use super::statistics::{self, Figure, MESSAGES, REQUESTS};
use crate::remoting::access;
use crate::remoting::protocol::command::{Command, VERSION};
use crate::remoting::protocol::error::Result;
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

type Figures = Vec<(&'static str, String)>;

/// These are 0, because Duolog has no such queue, buffer, lock or delay.
const ABSENT: [&str; 11] = [
    "dispatchBehindBytes",
    "dispatchMaxBuffer",
    "pageCacheLockTimeMills",
    "pullThreadPoolQueueCapacity",
    "pullThreadPoolQueueHeadWaitTimeMills",
    "pullThreadPoolQueueSize",
    "queryThreadPoolQueueCapacity",
    "queryThreadPoolQueueHeadWaitTimeMills",
    "queryThreadPoolQueueSize",
    "remainTransientStoreBufferNumbs",
    "startAcceptSendRequestTimeStamp",
];
/// These are −1, which the exporter also uses for an unknown figure.
const NOT_MEASURED: [&str; 2] = ["getMessageEntireTimeMax", "sendThreadPoolQueueHeadWaitTimeMills"];
/// The names of the latency buckets, and their limits in milliseconds. RocketMQ rounds a latency down.
const LATENCY_BUCKETS: [(&str, u64); 12] = [
    ("<=0ms", 1),
    ("0~10ms", 10),
    ("10~50ms", 50),
    ("50~100ms", 100),
    ("100~200ms", 200),
    ("200~500ms", 500),
    ("500ms~1s", 1_000),
    ("1~2s", 2_000),
    ("2~3s", 3_000),
    ("3~4s", 4_000),
    ("4~5s", 5_000),
    ("5~10s", 10_000),
];

pub(in crate::remoting) async fn runtime_info(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let group = data_group(server, request)?;
    at_leader(server, request, group, || status(server, group)).await
}

async fn status(server: &Server, group: BrokerGroupId) -> Result<Command> {
    let log = server.broker.operations().log_status(group).await?;
    let found = statistics::read(server, group, vec![Subject::Produced, Subject::Consumed, Subject::EmptyReads]).await;
    let [produced, consumed, empty_reads] = [found[0], found[1], found[2]].map(Option::unwrap_or_default);
    let mut table = BTreeMap::from([
        ("brokerActive", true.to_string()),
        ("brokerVersion", VERSION.to_string()),
        ("brokerVersionDesc", concat!("Duolog-", env!("CARGO_PKG_VERSION")).to_owned()),
        ("leaderNodeId", server.broker.node_id().to_string()),
    ]);
    table.extend(ABSENT.map(|key| (key, "0".to_owned())));
    table.extend(NOT_MEASURED.map(|key| (key, "-1".to_owned())));
    table.extend(traffic(&produced, &consumed, &empty_reads));
    table.extend(storage(&log, server.broker.clock().now()));
    table.extend(latency(&log.produce_latency));
    Ok(Command::success().with_json(&json!({ "table": table })))
}

fn traffic(produced: &Statistic, consumed: &Statistic, empty_reads: &Statistic) -> Figures {
    let rates = |statistic: &Statistic, figure: Figure| {
        let windows = [Window::TenSeconds, Window::Minute, Window::TenMinutes];
        windows.map(|window| format!("{:.3}", statistic.rate(window, figure))).join(" ")
    };
    let mut reads = *consumed;
    let total = produced.total;
    reads += *empty_reads;
    vec![
        ("putTps", rates(produced, MESSAGES)),
        ("getTransferredTps", rates(consumed, MESSAGES)),
        // The spelling of version 4.
        ("getTransferedTps", rates(consumed, MESSAGES)),
        ("getFoundTps", rates(consumed, REQUESTS)),
        ("getMissTps", rates(empty_reads, REQUESTS)),
        ("getTotalTps", rates(&reads, REQUESTS)),
        ("putMessageTimesTotal", total.records.to_string()),
        ("putMessageSizeTotal", total.bytes.to_string()),
        ("putMessageAverageSize", format!("{:.1}", total.bytes as f64 / total.records.max(1) as f64)),
        ("msgPutTotalTodayNow", total.records.to_string()),
        ("msgPutTotalTodayMorning", produced.records_before_today.to_string()),
        ("msgPutTotalYesterdayMorning", produced.records_before_yesterday.to_string()),
        ("msgGetTotalTodayNow", consumed.total.records.to_string()),
        ("msgGetTotalTodayMorning", consumed.records_before_today.to_string()),
        ("msgGetTotalYesterdayMorning", consumed.records_before_yesterday.to_string()),
    ]
}

fn storage(log: &LogStatus, now: TimestampMs) -> Figures {
    let free = log.disk_free_bytes;
    let total = log.disk_total_bytes;
    let used_share = format!("{:.4}", total.saturating_sub(free) as f64 / total.max(1) as f64);
    let gib = |bytes: u64| bytes as f64 / f64::from(1_u32 << 30);
    let up_s = now.0.abs_diff(log.started_at.0) / 1_000;
    let days = up_s / 86_400;
    let hours = up_s / 3_600 % 24;
    let minutes = up_s / 60 % 60;
    let seconds = up_s % 60;
    vec![
        ("bootTimestamp", log.started_at.0.to_string()),
        ("runtime", format!("[ {days} days, {hours} hours, {minutes} minutes, {seconds} seconds ]")),
        ("commitLogMinOffset", log.first_index.to_string()),
        ("commitLogMaxOffset", log.end_index.to_string()),
        // `mqadmin clusterList` shows its age.
        ("earliestMessageTimeStamp", log.oldest.unwrap_or(now).0.to_string()),
        // The exporter ignores this unit.
        ("remainHowManyDataToFlush", format!("{} B", log.unflushed_bytes)),
        ("sendThreadPoolQueueSize", log.queued_writes.to_string()),
        ("sendThreadPoolQueueCapacity", log.queued_writes_max.to_string()),
        ("commitLogDirCapacity", format!("Total : {:.2} GiB, Free : {:.2} GiB.", gib(total), gib(free))),
        ("commitLogDiskRatio", used_share.clone()),
        ("consumeQueueDiskRatio", used_share),
    ]
}

fn latency(counts: &LatencyCounts) -> Figures {
    let mut buckets = Vec::new();
    let mut below = 0;
    for (name, limit_ms) in LATENCY_BUCKETS {
        let within = counts.count_within(Duration::from_millis(limit_ms));
        buckets.push(format!("[{name}]:{}", within - below));
        below = within;
    }
    buckets.push(format!("[10s~]:{}", counts.count() - below));
    let ms = |per_mille: u64| counts.quantile(per_mille).unwrap_or_default().as_secs_f64() * 1_000.0;
    vec![
        ("putMessageDistributeTime", buckets.join(" ")),
        ("putLatency99", format!("{:.2}", ms(990))),
        ("putLatency999", format!("{:.2}", ms(999))),
        ("putMessageEntireTimeMax", format!("{:.0}", ms(1_000))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_latency_is_in_one_bucket() {
        let mut counts = LatencyCounts::default();
        for us in [300, 2_000, 9_000, 3_500_000, 60_000_000] {
            counts.observe(Duration::from_micros(us));
        }
        let table = BTreeMap::from_iter(latency(&counts));
        let buckets = table["putMessageDistributeTime"].split(' ').filter(|bucket| !bucket.ends_with(":0"));
        assert_eq!(buckets.collect::<Vec<_>>(), ["[<=0ms]:1", "[0~10ms]:2", "[3~4s]:1", "[10s~]:1"]);
        assert_eq!(table["putMessageEntireTimeMax"], "10000");
    }
}
