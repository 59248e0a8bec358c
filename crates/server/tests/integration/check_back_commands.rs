//! Prepared records in the command line, the admin API and the metrics.

use crate::cli::Commands;
use crate::common::{Cluster, Layout, wait_for, wait_for_some};

#[test]
fn operator_finds_and_decides_prepared_records() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let commands = Commands::of(&cluster);
    let run = |line: &str| commands.run(&Vec::from_iter(line.split(' ')));
    run("topic create checks -p 1");
    for (verb, topic) in [("create", "own"), ("alter", "checks")] {
        let refusal = commands.fails(&["topic", verb, topic, "--config", &format!("duolog.check.topic={topic}")]);
        assert!(refusal.contains("its own duolog.check.topic"), "{refusal}");
    }
    run("topic create slow -p 1 -c duolog.check.topic=checks");
    run("topic create t -p 1 -c duolog.check.topic=checks -c duolog.check.interval.ms=100 -c duolog.check.park.ms=1s");
    for (topic, header) in
        [("slow", "duolog.prepare=try-1"), ("t", "duolog.prepare=try-2"), ("t", "duolog.commit=unknown")]
    {
        let produced = commands.produce(&[topic, "--key", "order-7", "-H", header], "paid\n");
        assert!(produced.status.success(), "{produced:?}");
    }
    let rows = wait_for_some("the newer record is parked, and listed first", || {
        Some(commands.json(&["transaction", "list"])).filter(|rows| rows[0]["state"] == "parked")
    });
    assert_eq!([&rows[0]["kind"], &rows[0]["prepare_id"], &rows[1]["state"]], ["prepared", "try-2", "open"]);
    assert!(run("transaction list").lines().any(|line| line.contains("parked") && line.contains("try-2")));
    let [parked, open] = [0, 1].map(|index| rows[index]["id"].as_str().unwrap());
    let details = commands.run(&["transaction", "describe", parked]);
    assert!(["try-2", "order-7", "paid"].iter().all(|part| details.contains(part)), "{details}");
    let metrics = || {
        ["open", "parked", "commits", "rollbacks", "unknown_verdicts"]
            .map(|name| cluster.node(0).metric(&format!("duolog_check_back_{name}")))
    };
    assert_eq!(metrics(), [1, 1, 0, 0, 1]);

    commands.run(&["transaction", "abort", open, "--yes"]);
    commands.fails(&["transaction", "commit", open, "--yes"]);
    assert_eq!(metrics(), [0, 1, 0, 1, 1]);
    commands.run(&["transaction", "commit", parked, "--yes"]);
    wait_for("the record is visible", || run("consume t --from-beginning --until-end").contains("paid"));
    assert_eq!(run("consume slow --from-beginning --until-end"), "");
    assert_eq!(metrics(), [0, 0, 1, 1, 1]);
}
