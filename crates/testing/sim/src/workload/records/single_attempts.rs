//! Producers without idempotence that send each record once, often behind a long poll on the same connection.
//!
//! ```text
//!  requests    Fetch  Produce  Produce  Produce
//!  responses                       ▲             Fetch  Produce  Produce  Produce
//!                          the lease may end
//! ```
//!
//! An `async` acknowledgement then waits between its ack point and its write. [`duolog_checker::check::records::lost`] allows no loss of a record
//! that was acknowledged after the lease. [`check`] finds the records that are stored in spite of a definite error.

use duolog_checker::history::{Event, PartitionKey, Value};
use duolog_simulator::Random;
use futures_util::future::join_all;
use kafka_protocol::messages::fetch_request::FetchTopic;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::{Connection, Failure, fetch_partition, fetch_request};
use crate::cluster::links::Reader;
use crate::cluster::{PAUSE, new_topic};
use crate::workload::records::producers::record_ack;
use crate::workload::{Clients, Phase, batch};

/// A topic without records, in which every long poll waits to its end.
const IDLE_TOPIC: &str = "idle";
/// Each uses another node.
const PRODUCERS: usize = 3;
/// The first producer number. No other producer uses this range.
const FIRST_PRODUCER: u32 = 1_000_000_000;
const FETCH_VERSION: i16 = 17;

pub async fn run(clients: Clients, mut random: Random) {
    let topic = new_topic(IDLE_TOPIC, clients.theme.broker_groups() as i32 - 1, "sync/sync".to_owned(), None);
    if !clients.cluster.create_topic(topic).await {
        return clients.report(format!("cannot create {IDLE_TOPIC} before the faults"));
    }
    join_all((0..PRODUCERS).map(|number| produce(&clients, number, random.fork()))).await;
}

/// Each round has one connection and one route, whatever the responses are.
async fn produce(clients: &Clients, number: usize, mut random: Random) {
    let cluster = &clients.cluster;
    let names: Vec<&str> = cluster.topics.iter().map(|topic| topic.name.as_str()).collect();
    while clients.phase.get() == Phase::Load {
        let present = cluster.present();
        let node = present[number % present.len()];
        let (led, idle) = tokio::join!(cluster.led_by(node, &names), cluster.led_by(node, &[IDLE_TOPIC]));
        if led.is_empty() {
            sleep(10 * PAUSE).await;
            continue;
        }
        let (connection, time) = (cluster.connect(node, Reader::Prompt), random.ms(1_500..2_500));
        if let Some(idle) = idle.first().filter(|_| !random.one_in(8)) {
            let topic = FetchTopic::default()
                .with_topic_id(idle.topic_id)
                .with_partitions(vec![fetch_partition(idle.partition, 0)]);
            spawn_local(
                connection.call(FETCH_VERSION, &fetch_request(vec![topic]).with_max_wait_ms(time.as_millis() as i32)),
            );
        }
        let (end, mut attempts) = (Instant::now() + time, Vec::new());
        while Instant::now() < end && !connection.is_closed() {
            let target = led[random.below(led.len() as u64) as usize];
            attempts.push(send(
                clients,
                &connection,
                node,
                PartitionKey { topic: target.topic, partition: target.partition },
            ));
            clients.rest(random.ms(10..70)).await;
        }
        join_all(attempts).await;
    }
}

/// Each record has its own producer in the history, because a late request may change their order.
fn send(clients: &Clients, connection: &Connection, node: usize, partition_key: PartitionKey) -> JoinHandle<()> {
    let producer = FIRST_PRODUCER + u32::try_from(clients.number()).expect("a short run");
    let (clients, value) = (clients.clone(), Value::Sent { producer, sequence: 0 });
    clients.recorder.record(Event::ProducerEnded { topic: partition_key.topic, producer, sent: 1 });
    let produced = connection.produce(clients.cluster.topic_name(partition_key), partition_key.partition, batch(value));
    spawn_local(async move {
        match record_ack(clients.clone(), node, partition_key, vec![value], produced).await {
            Ok(()) | Err(Failure::Unknown(_)) => {}
            Err(Failure::Rejected | Failure::Busy) => drop(clients.rejected.borrow_mut().insert(value)),
            Err(failure) => clients.report(format!("the valid record {value} was rejected: {failure:?}")),
        }
    })
}

/// Checks that the final read has found no rejected record.
pub fn check(clients: &Clients) {
    clients.recorder.with_events(0, |events| {
        for event in events {
            if let Event::FinalRecord { partition_key, offset, value } = event
                && clients.rejected.borrow().contains(value)
            {
                clients.report(format!("{value} got a definite error, but is at offset {offset} of {partition_key:?}"));
            }
        }
    });
}
