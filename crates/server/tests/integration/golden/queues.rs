//! `tests/golden/level-N-queues.tar.gz` adds RocketMQ's state to the archives of levels 1 and 2. The release of that level has written
//! its `killed/` and its `bucket/`, which has one backup of all of this:
//!
//! | what | contents |
//! |---|---|
//! | topic `orders` | the half messages `committed`, `rolled back` and `pending`, from a classic producer |
//! | topic `reminders` | a delayed message, which became due after the kill |
//! | topic `jobs` | `a`, `b` and `c`. Group `pullers` has offset 2. Group `poppers` has acknowledged `a` and `c`, and `b` is due again |
//! | catalog | the deleted topic `gone`, and an ACL whose host is a name, which today's rules reject |

use std::fs;

use duolog_rocketmq::testing::{Frame, SUCCESS};
use duolog_types::FeatureLevel;
use serde_json::Value;
use tempfile::TempDir;

use super::contents::{produce, query, read, run};
use super::{LAYOUT, backups, start_directory, unpack};
use crate::common::{Cluster, wait_for, wait_for_some};
use crate::remoting;

#[test]
fn directory_of_a_killed_node_has_its_queues() {
    for (level, files) in levels() {
        check(&start_directory(files.path(), "killed"), level);
    }
}

#[test]
fn backup_is_restored_with_its_queues() {
    for (level, files) in levels() {
        let bucket = files.path().join("bucket");
        check(&Cluster::restore(LAYOUT, &bucket, &backups(&bucket)[0].id), level);
    }
}

fn levels() -> impl Iterator<Item = (FeatureLevel, TempDir)> {
    FeatureLevel::all().filter(|level| level.is_legacy()).map(|level| {
        println!("level {level}");
        (level, unpack(&fs::read(format!("tests/golden/level-{level}-queues.tar.gz")).unwrap()))
    })
}

fn check(cluster: &Cluster, level: FeatureLevel) {
    check_half_messages(cluster);
    check_progress(cluster);
    wait_for("the delayed message is visible", || read(cluster, "reminders", "%v") == "later;");

    // Replacing a config must not change the hash of message groups.
    run(cluster, "topic alter jobs -c max.message.bytes=100000");
    let configs = query(cluster, "topic describe jobs");
    let is_hash = |config: &&Value| config["name"] == "duolog.message.group.hash";
    let hash = configs["configs"].as_array().unwrap().iter().find(is_hash).unwrap();
    assert_eq!(hash["value"], if level == FeatureLevel::ONE { "siphash" } else { "murmur2" });

    run(cluster, "topic create gone -p 1");
    produce(cluster, "gone", "again");
    assert_eq!(read(cluster, "gone", "%o,%v"), "0,again;");

    assert_eq!(query(cluster, "acl list")[0]["host"], "client.example");
    run(cluster, "acl delete --user shop --yes");
    assert_eq!(query(cluster, "acl list"), Value::Array(Vec::new()));
}

fn check_half_messages(cluster: &Cluster) {
    assert_eq!(read(cluster, "orders", "%v"), "committed;");
    let listed = query(cluster, "transaction list --topic orders");
    // The one that was rolled back is listed until it expires.
    let waiting = Vec::from_iter(listed.as_array().unwrap().iter().filter(|half| half["state"] != "rolled_back"));
    let [pending] = waiting[..] else { panic!("{listed}") };
    run(cluster, &format!("transaction commit {} --yes", pending["id"].as_str().unwrap()));
    wait_for("the half message is visible", || read(cluster, "orders", "%v") == "committed;pending;");
}

fn check_progress(cluster: &Cluster) {
    let broker_group = query(cluster, "topic describe jobs")["partitions"][0]["broker_group"].as_u64().unwrap();
    let mut client = remoting::Client::connect(&cluster.node(0).remoting_address(broker_group as u32));
    let mut call = |request: Frame| {
        wait_for_some("the request succeeds", || {
            Some(client.call(request.clone())).filter(|reply| reply.code == SUCCESS)
        })
    };
    assert_eq!(call(Frame::query_offset("pullers", "jobs")).fields["offset"], "2");
    let pop = Frame::new(200_050, &[("consumerGroup", "poppers"), ("topic", "jobs"), ("queueId", "-1")]);
    let pop = pop.with("maxMsgNums", 32).with("invisibleTime", 60_000).with("pollTime", 0).with("bornTime", 0);
    let bodies: Vec<_> = call(pop.with("initMode", 0)).messages().into_iter().map(|message| message.body).collect();
    assert_eq!(bodies, ["b"]);
}
