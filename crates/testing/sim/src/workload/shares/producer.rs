//! The producer of the share group's topic. A retry outside a transaction may store a batch twice.

use bytes::Bytes;
use duolog_checker::history::Value;
use duolog_checker::history::shares::{ShareEvent, ShareRecord};
use duolog_record::{BatchBuilder, Compression};
use duolog_simulator::Random;
use duolog_types::{Offset, TimestampMs, TransactionOutcome};

use super::{NAME, PARTITIONS, record};
use crate::cluster::SimCluster;
use crate::cluster::kafka::Failure;
use crate::workload::{Clients, Phase};

pub async fn run(clients: &Clients, mut random: Random) {
    let (cluster, mut leaders) = (&clients.cluster, [0; PARTITIONS as usize]);
    while clients.phase.get() == Phase::Load {
        clients.rest(random.ms(1..120)).await;
        let partition = random.below(PARTITIONS.into()) as i32;
        let values: Vec<_> =
            (0..random.within(1..9)).map(|_| Value::Sent { producer: 0, sequence: clients.number() }).collect();
        let sent = match random.below(10) {
            0 => {
                values.iter().for_each(|&value| record(clients, ShareEvent::Doomed { value }));
                let _ = transact(cluster, partition, &values, TransactionOutcome::Abort).await;
                continue;
            }
            1 => transact(cluster, partition, &values, TransactionOutcome::Commit).await,
            _ => {
                let records =
                    batch(BatchBuilder::new().compression(Compression::ALL[random.below(5) as usize]), &values);
                cluster.retry_produce(&mut leaders[partition as usize], NAME, partition, records).await
            }
        };
        let Ok(Offset(base_offset)) = sent else { continue };
        for (offset, value) in (base_offset..).zip(values) {
            record(clients, ShareEvent::Sent(ShareRecord { partition, offset, value }));
        }
    }
}

/// After a failure, the next transaction or the timeout aborts this one.
async fn transact(
    cluster: &SimCluster,
    partition: i32,
    values: &[Value],
    outcome: TransactionOutcome,
) -> Result<Offset, Failure> {
    let mut coordinator = 0;
    let init = async |node| cluster.init_transactions(node, NAME, 3_000, None).await;
    let producer = cluster.retry_request(&mut coordinator, init).await?;
    let records = batch(producer.batch_builder(0), values);
    let produce = async |node| producer.produce(node, NAME, partition, &records).await;
    let base_offset = cluster.retry_request(&mut 0, produce).await?;
    cluster.retry_request(&mut coordinator, async |node| producer.end(node, outcome).await).await?;
    Ok(base_offset)
}

fn batch(mut builder: BatchBuilder, values: &[Value]) -> Bytes {
    for value in values {
        builder.push(TimestampMs(-1), None, Some(&value.payload())).expect("a small record");
    }
    builder.build().expect("a small batch").into_bytes()
}
