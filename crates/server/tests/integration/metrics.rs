//! `docs/reference/metrics.md` lists every metric that a node serves, and nothing else.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crate::common::{Cluster, Layout};

/// The names of all metrics that a node serves.
pub fn served() -> BTreeSet<String> {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    // Partition metrics and error-labelled metrics appear only after some traffic.
    let mut client = cluster.node(0).client();
    client.create_topic("t", &[("duolog.replication", "async"), ("duolog.flush", "async")]);
    assert_eq!(client.produce("t", "value").expect("a response").error_code, 0);
    assert_ne!(client.produce("no topic has this name!", "value").expect("a response").error_code, 0);
    client.fetch("t", 0, Duration::ZERO).expect("a response");

    let (_, metrics) = cluster.node(0).get("/metrics").expect("metrics");
    let name = |line: &str| line.split(['{', ' ']).next().map(str::to_owned);
    let samples = metrics.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    let typed = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let typed: BTreeSet<String> = typed.filter_map(name).collect();
    // A histogram is exported as three series.
    let whole = |name: String| {
        let parts = ["_bucket", "_sum", "_count"].into_iter().filter_map(|part| name.strip_suffix(part));
        parts.map(str::to_owned).find(|whole| typed.contains(whole)).unwrap_or(name)
    };
    let served: BTreeSet<String> = samples.filter_map(name).map(whole).collect();
    assert_eq!(served.difference(&typed).collect::<Vec<_>>(), Vec::<&String>::new(), "served without a type");

    for name in ["process_resident_memory_bytes", "process_open_fds", "process_threads", "process_start_time_seconds"] {
        assert!(cluster.node(0).metric(name) > 0, "{name}");
    }
    served.union(&typed).cloned().collect()
}

#[test]
fn documented_metrics_match_served() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/metrics.md");
    let text = std::fs::read_to_string(path).expect("docs/reference/metrics.md");
    // The first cell of a table row holds the name in backticks.
    let cells = text.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
    let quoted = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let documented: BTreeSet<String> = quoted.map(str::to_owned).collect();
    let all = served();
    let missing: Vec<&String> = all.difference(&documented).collect();
    let gone: Vec<&String> = documented.difference(&all).collect();
    assert_eq!((missing, gone), (vec![], vec![]), "served and not documented, documented and not served");
}

#[test]
fn the_data_group_reports_its_transactions() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let (_, metrics) = cluster.node(0).get("/metrics").expect("metrics");
    assert!(metrics.lines().any(|line| line.starts_with("duolog_kafka_transactions_")), "{metrics}");
}
