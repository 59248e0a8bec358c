//! Goal: after a simultaneous power loss of all machines under load, a topic with synchronous flush has every
//! acknowledged record, in order and at its offset. Asynchronous flush loses only the most recent records. If all
//! machines return, they recover automatically. If one does not, the others wait for `duolog cluster recover
//! --accept-loss`.
//!
//! Method: real processes and the chaos runner's power loss, which randomly keeps or loses each unflushed page and
//! directory entry. Needs the `duolog` binary of the same build, which `cargo xtask test` provides.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use duolog_chaos::client::{self, Bootstrap};
use duolog_chaos::cluster::{Cluster, Plan};
use duolog_chaos::load::Load;
use duolog_chaos::workload::topics::{self, ConfigNames};
use duolog_checker::history::{Sync, Topic};
use duolog_checker::recorder::wait_until;
use rdkafka::ClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};

const NODES: u32 = 3;
/// The machine that does not return from the second loss.
const GONE: u32 = 2;
/// The minimum for a meaningful test.
const ACKS_MIN: usize = 100;
/// The records that await their acknowledgement. The load thus follows the speed of the cluster.
const OUTSTANDING_MAX: u64 = 5;
const SMALL: Records = Records { padding_bytes: 0, interval: Duration::from_millis(2) };
/// A follower writes these without the page cache.
const LARGE: Records = Records { padding_bytes: 300_000, interval: Duration::from_millis(20) };
/// Only a wait that would never end reaches this limit.
const LIMIT: Duration = Duration::from_secs(240);
/// Several election timeouts. A group without a leader after this time will not elect one.
const NO_LEADER_WAIT: Duration = Duration::from_secs(8);

/// The load of a topic.
#[derive(Clone, Copy)]
struct Records {
    padding_bytes: usize,
    interval: Duration,
}

/// An acknowledged record: its number in the topic, its position and its times.
struct Ack {
    number: u64,
    partition: i32,
    offset: i64,
    sent_at: Instant,
    at: Instant,
}

/// A producer context that forwards acknowledgements to a channel.
struct Acks(Sender<Ack>);

impl ClientContext for Acks {}

impl ProducerContext for Acks {
    type DeliveryOpaque = Box<(u64, Instant)>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<(u64, Instant)>) {
        let (number, sent_at) = *sent;
        if let Ok(message) = result {
            let ack =
                Ack { number, partition: message.partition(), offset: message.offset(), sent_at, at: Instant::now() };
            // The receiver is gone if the test has failed.
            let _ = self.0.send(ack);
        }
    }
}

/// Sends numbers to a topic until stopped, and returns the acknowledgements.
fn load(
    bootstrap: &Bootstrap,
    topic: &str,
    records: Records,
    first: u64,
    stop: &AtomicBool,
    ready: &AtomicUsize,
) -> Vec<Ack> {
    let (sender, acks) = mpsc::channel();
    // No record may time out: librdkafka 2.12 would then resend others under a new epoch, and duplicate them.
    let mut config = client::producer(bootstrap);
    config.set("message.timeout.ms", "0");
    // No node is paused, so a retry after a timeout would only add to the load.
    config.set("socket.timeout.ms", "120000").set("request.timeout.ms", "60000");
    let producer: ThreadedProducer<Acks> = config.create_with_context(Acks(sender)).expect("a producer");
    let (mut number, mut received) = (first, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let before = received.len();
        received.extend(acks.try_iter());
        if before <= ACKS_MIN && received.len() > ACKS_MIN {
            ready.fetch_add(1, Ordering::Relaxed);
        }
        if number - first < received.len() as u64 + OUTSTANDING_MAX {
            let payload = number.to_string() + &" ".repeat(records.padding_bytes);
            let record =
                BaseRecord::<(), str, _>::with_opaque_to(topic, Box::new((number, Instant::now()))).payload(&payload);
            number += u64::from(producer.send(record).is_ok());
        }
        thread::sleep(records.interval);
    }
    producer.purge(rdkafka::producer::PurgeConfig::default().queue().inflight());
    let _ = producer.flush(Duration::from_secs(1));
    drop(producer);
    received.into_iter().chain(acks).collect()
}

/// The records of a topic as (number, offset), by partition.
fn read(bootstrap: &Bootstrap, topic: &Topic) -> BTreeMap<i32, Vec<(u64, i64)>> {
    let consumer: BaseConsumer =
        client::reader(bootstrap).set("socket.timeout.ms", "120000").create().expect("a consumer");
    let mut ends = BTreeMap::new();
    let mut partition_list = TopicPartitionList::new();
    for partition in 0..topic.partition_count {
        let has_offset = wait_until(LIMIT, || {
            let marks = consumer.fetch_watermarks(&topic.name, partition, client::REQUEST_TIMEOUT);
            marks.is_ok_and(|(_, end)| ends.insert(partition, end).is_none())
        });
        assert!(has_offset, "cannot query the end offset of {} {partition}", topic.name);
        partition_list.add_partition_offset(&topic.name, partition, Offset::Beginning).expect("an offset");
    }
    consumer.assign(&partition_list).expect("an assignment");
    let mut found: BTreeMap<i32, Vec<(u64, i64)>> = ends.keys().map(|partition| (*partition, Vec::new())).collect();
    let read_all = wait_until(LIMIT, || {
        while let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
            let payload = std::str::from_utf8(message.payload().expect("a payload")).expect("text");
            let number = payload.split(' ').next().unwrap_or_default().parse().expect("a number");
            found.get_mut(&message.partition()).expect("a partition").push((number, message.offset()));
        }
        ends.iter().all(|(partition, end)| found[partition].last().map_or(0, |(_, offset)| offset + 1) >= *end)
    });
    assert!(read_all, "{} cannot be read to its ends {ends:?}", topic.name);
    found
}

/// Runs `duolog cluster recover --accept-loss` and returns its output.
fn recover(binary: &Path, node: u32, http_port: u16) -> String {
    let mut command = Command::new(binary);
    command.args(["cluster", "recover", "--accept-loss", "--yes", "--id", &node.to_string()]);
    command.args(["--profile", "none", "-b", &format!("127.0.0.1:{http_port}")]);
    let output = command.stdin(Stdio::null()).output().expect("duolog runs");
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{text}");
    text
}

/// Cuts the power of all machines at once. Returns whether each of them lost a page.
fn lose_all_power(cluster: &mut Cluster, seed: u64) -> bool {
    println!("seed {seed}");
    for node in 0..NODES {
        cluster.node(node).local.kill();
    }
    let mut has_each_lost = true;
    for node in 0..NODES {
        let lost = cluster.node(node).cut_power(seed.wrapping_add(node.into()), true).expect("a cut");
        println!("node {node} lost {} pages and {} directory entries", lost.pages, lost.names);
        has_each_lost &= lost.pages > 0;
    }
    has_each_lost
}

/// An index of each of a node's replicas, in the order of the broker groups. `None` if the node does not respond.
fn indexes(cluster: &Cluster, node: u32, field: &str) -> Option<Vec<u64>> {
    let path = format!("/api/v1/nodes/{node}/diagnostics");
    let response = cluster.nodes()[node as usize].local.get(&path, LIMIT).ok()?;
    let diagnostics: serde_json::Value = serde_json::from_str(&response.body).ok()?;
    let groups = diagnostics["broker_groups"].as_array()?.iter();
    groups.map(|group| group["replicas"].as_array()?.iter().find(|of| of["node_id"] == node)?[field].as_u64()).collect()
}

/// Waits until every replica has flushed all entries that any replica has now.
fn wait_until_flushed(cluster: &Cluster) {
    let ends: Vec<_> =
        (0..NODES).map(|node| indexes(cluster, node, "last_index").expect("the node responds")).collect();
    let covers = |flushed: Vec<u64>| ends.iter().flat_map(|ends| ends.iter().zip(&flushed)).all(|(end, at)| at >= end);
    for node in 0..NODES {
        let has_flushed = wait_until(LIMIT, || indexes(cluster, node, "flushed_index").is_some_and(covers));
        assert!(has_flushed, "node {node} does not flush {ends:?}");
    }
}

fn all_return(cluster: &mut Cluster, _: &Path) {
    for node in 0..NODES {
        cluster.restart(node).expect("it starts");
    }
    cluster.wait_healthy(LIMIT).expect("all nodes recover automatically");
}

fn all_but_one_return(cluster: &mut Cluster, binary: &Path) {
    let returned: Vec<u32> = (0..NODES).filter(|node| *node != GONE).collect();
    for node in &returned {
        cluster.restart(*node).expect("it starts");
    }
    let listens =
        |node: &u32| TcpStream::connect(("127.0.0.1", cluster.nodes()[*node as usize].local.ports.grpc)).is_ok();
    assert!(wait_until(LIMIT, || returned.iter().all(listens)), "the returned nodes are not listening");
    thread::sleep(NO_LEADER_WAIT);
    assert_eq!(cluster.unhealthy(), [0, 1, 2], "the possible loss has not been accepted yet");
    for node in &returned {
        let text = recover(binary, *node, cluster.nodes()[*node as usize].local.ports.http);
        assert!(text.contains("the node votes again"), "{text}");
    }
    assert!(wait_until(LIMIT, || cluster.unhealthy() == [GONE]), "unhealthy: {:?}", cluster.unhealthy());
}

/// A healthy cluster, its binary and its directory.
fn start() -> (Cluster, PathBuf, PathBuf) {
    let binary = Path::new(env!("CARGO_BIN_EXE_duolog-chaos")).with_file_name("duolog");
    // A failed test leaves the directory.
    let dir = tempfile::tempdir().expect("a directory").keep();
    println!("data and logs: {}", dir.display());
    let plan = Plan { load: Load::Light, preload: true, slow_elections: true, ..Plan::default() };
    let mut cluster = Cluster::start(&binary, None, &dir, NODES, plan).expect("a cluster");
    cluster.wait_healthy(LIMIT).expect("it is healthy");
    (cluster, binary, dir)
}

#[test]
fn direct_writes_survive_cluster_power_loss() {
    let (mut cluster, _, dir) = start();
    let (bootstrap, modes) = (Bootstrap::from(cluster.bootstrap()), topics::of_modes(&["sync-sync".to_owned()], false));
    topics::create(&bootstrap, &modes, ConfigNames::Duolog, &[], false).expect("topics");
    let (topic, stop, ready) = (&modes[0], AtomicBool::new(false), AtomicUsize::new(0));
    let acks = thread::scope(|scope| {
        let load = scope.spawn(|| load(&bootstrap, &topic.name, LARGE, 0, &stop, &ready));
        wait_until(LIMIT, || ready.load(Ordering::Relaxed) == 1);
        stop.store(true, Ordering::Relaxed);
        // Every write is flushed at once, so a node may lose nothing.
        lose_all_power(&mut cluster, rand::random());
        load.join().expect("the load ends")
    });
    assert!(acks.len() > ACKS_MIN, "only {} acknowledgements", acks.len());
    // Only the followers have the records of the groups that the missing node led.
    for node in (0..NODES).filter(|node| *node != GONE) {
        cluster.restart(node).expect("it starts");
    }
    assert!(wait_until(LIMIT, || cluster.unhealthy() == [GONE]), "unhealthy: {:?}", cluster.unhealthy());
    check(topic, &acks, &read(&bootstrap, topic));
    cluster.stop(LIMIT);
    std::fs::remove_dir_all(dir).expect("the directory");
}

#[test]
fn flushed_data_survives_cluster_power_loss() {
    let (mut cluster, binary, dir) = start();
    let bootstrap = Bootstrap::from(cluster.bootstrap());
    let modes = topics::of_modes(&[], false);
    topics::create(&bootstrap, &modes, ConfigNames::Duolog, &[], false).expect("topics");
    // The records that every later read must find.
    let mut guaranteed: Vec<Vec<Ack>> = modes.iter().map(|_| Vec::new()).collect();
    let returns: [fn(&mut Cluster, &Path); 2] = [all_return, all_but_one_return];
    for (loss, returns) in (0..).zip(returns) {
        let (stop, ready) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let loads: Vec<_> = modes
            .iter()
            .map(|topic| {
                let (bootstrap, name, stop, ready) =
                    (bootstrap.clone(), topic.name.clone(), stop.clone(), ready.clone());
                thread::spawn(move || load(&bootstrap, &name, SMALL, loss << 32, &stop, &ready))
            })
            .collect();
        // On a slow machine the first acknowledgements take a while.
        wait_until(LIMIT, || ready.load(Ordering::Relaxed) == modes.len());
        let flushed_before = Instant::now();
        wait_until_flushed(&cluster);
        assert!(lose_all_power(&mut cluster, rand::random()), "nothing was lost, so the test proves nothing");
        let off_at = Instant::now();
        stop.store(true, Ordering::Relaxed);
        let loads: Vec<Vec<Ack>> = loads.into_iter().map(|load| load.join().expect("the load ends")).collect();
        returns(&mut cluster, &binary);
        for ((topic, acks), guaranteed) in modes.iter().zip(loads).zip(&mut guaranteed) {
            assert!(acks.len() > ACKS_MIN, "only {} acknowledgements of {}", acks.len(), topic.name);
            assert!(acks.iter().all(|ack| ack.sent_at < off_at), "{}: acknowledged without power", topic.name);
            // Without synchronous replication, the latest records may be only on the machine that does not return.
            let is_kept = topic.flush == Sync::Sync && (topic.replication == Sync::Sync || loss == 0);
            let is_certain = |ack: &Ack| is_kept || ack.at < flushed_before;
            guaranteed.extend(acks.into_iter().filter(is_certain));
        }
        for (topic, guaranteed) in modes.iter().zip(&guaranteed) {
            check(topic, guaranteed, &read(&bootstrap, topic));
        }
    }
    cluster.stop(LIMIT);
    std::fs::remove_dir_all(dir).expect("the directory");
}

/// Checks that each guaranteed record is stored once at its acknowledged offset, and that each partition is in order.
fn check(topic: &Topic, guaranteed: &[Ack], found: &BTreeMap<i32, Vec<(u64, i64)>>) {
    for (partition, records) in found {
        assert!(records.windows(2).all(|pair| pair[0].0 < pair[1].0), "{} {partition}: not in order", topic.name);
    }
    let at: BTreeMap<(i32, i64), u64> = found
        .iter()
        .flat_map(|(partition, records)| records.iter().map(|(number, offset)| ((*partition, *offset), *number)))
        .collect();
    // librdkafka reports no offset for a batch whose success it infers from that of a later batch.
    let is_stored = |ack: &Ack| match ack.offset {
        ..0 => found[&ack.partition].iter().any(|(number, _)| *number == ack.number),
        offset => at.get(&(ack.partition, offset)) == Some(&ack.number),
    };
    let missing: Vec<_> = guaranteed
        .iter()
        .filter(|ack| !is_stored(ack))
        .map(|ack| (ack.number, ack.partition, ack.offset, at.get(&(ack.partition, ack.offset))))
        .collect();
    println!("{}: {} guaranteed, {} found", topic.name, guaranteed.len(), at.len());
    assert!(
        missing.is_empty(),
        "{}: {} records are lost, starting with: {:?}",
        topic.name,
        missing.len(),
        &missing[..missing.len().min(5)]
    );
}
