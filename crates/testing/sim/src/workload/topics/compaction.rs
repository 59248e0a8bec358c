//! A compacted topic, whose one client alternates between writing and reading it from the start.
//!
//! Checks: every key has its last committed value, no deleted key returns, no aborted record appears, the last
//! committed record stays, and no offset changes or goes back. At the end the idle partition must shrink to one record
//! per key, so every seed compacts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use duolog_record::{BatchBuilder, Compression, Record};
use duolog_simulator::Random;
use duolog_types::{TimestampMs, TransactionOutcome};
use tokio::time::{Instant, sleep};

use crate::cluster::kafka::{Failure, Fetched};
use crate::cluster::{PAUSE, new_topic};
use crate::workload::{Clients, Phase, RECOVERY};

const NAME: &str = "compacted";
/// Keys in use at a time. The range advances, so that old keys stay as they are.
const KEYS: u64 = 6;
const WRITES_PER_KEY: u64 = 8;

/// A key, and a unique value or a tombstone.
type Pair = (u64, Option<u64>);

/// What the client knows of the partition.
#[derive(Default)]
struct Model {
    /// The committed records that were acknowledged or read, by offset.
    committed: BTreeMap<i64, Pair>,
    /// Keys with a tombstone whose outcome is unknown. It may come and go between two reads.
    maybe_deleted: BTreeSet<u64>,
    /// Values of transactions that the client has not tried to commit.
    uncommitted: BTreeSet<u64>,
    high_watermark: i64,
}

impl Model {
    fn learn(&mut self, offset: i64, pair: Pair) -> Result<(), String> {
        match self.committed.insert(offset, pair) {
            Some(known) if known != pair => Err(format!("offset {offset} held {known:?}, and now {pair:?}")),
            _ if pair.1.is_some_and(|value| self.uncommitted.contains(&value)) => {
                Err(format!("the uncommitted record {pair:?} is visible at offset {offset}"))
            }
            _ => Ok(()),
        }
    }

    /// Notes the outcome of a write: its base offset, or `None` if it is unknown.
    fn written(&mut self, pairs: &[Pair], base_offset: Option<i64>) -> Result<(), String> {
        let Some(base_offset) = base_offset else {
            self.maybe_deleted.extend(pairs.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| *key));
            return Ok(());
        };
        (base_offset..).zip(pairs).try_for_each(|(offset, pair)| self.learn(offset, *pair))
    }

    /// Checks all committed records below the last stable offset.
    fn check(&mut self, records: &[(i64, Pair)], fetched: &Fetched) -> Result<(), String> {
        let (before, now) = (self.high_watermark, fetched.high_watermark);
        self.high_watermark = now;
        if now < before || fetched.log_start_offset != 0 || !records.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(format!("offsets {}..{now} after 0..{before}: {records:?}", fetched.log_start_offset));
        }
        records.iter().try_for_each(|(offset, pair)| self.learn(*offset, *pair))?;
        let found: BTreeMap<u64, i64> = records.iter().map(|(offset, (key, _))| (*key, *offset)).collect();
        let stable = self.committed.range(..fetched.last_stable_offset);
        let last = stable.clone().next_back().map(|(offset, _)| *offset);
        if let Some(last) = last.filter(|last| records.last().is_none_or(|(offset, _)| offset < last)) {
            return Err(format!("the last committed record, at offset {last}, is gone: {records:?}"));
        }
        let expected: BTreeMap<_, _> = stable.map(|(offset, (key, value))| (*key, (*offset, *value))).collect();
        for (key, (offset, value)) in expected {
            match found.get(&key) {
                Some(last) if *last < offset => {
                    return Err(format!(
                        "key {key} is back at offset {last}, although offset {offset} set it to {value:?}"
                    ));
                }
                None if value.is_some() && !self.maybe_deleted.contains(&key) => {
                    return Err(format!("key {key} has lost its value at offset {offset}"));
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}

struct Client {
    clients: Clients,
    random: Random,
    /// The presumed leaders of the partition and of the transactional id.
    leader: usize,
    coordinator: usize,
    writes: u64,
    model: Model,
}

pub async fn run(clients: Clients, random: Random) {
    let mut client =
        Client { clients: clients.clone(), random, leader: 0, coordinator: 0, writes: 0, model: Model::default() };
    if let Err(violation) = client.run().await {
        clients.report(format!("{NAME}: {violation}"));
    }
}

impl Client {
    async fn run(&mut self) -> Result<(), String> {
        while !self.create().await {
            if self.clients.phase.get() != Phase::Load {
                return Ok(());
            }
        }
        while self.clients.phase.get() == Phase::Load {
            match self.random.one_in(4) {
                true => self.transact().await?,
                false => self.write().await?,
            }
            self.clients.rest(self.random.ms(0..200)).await;
            self.read().await?;
        }
        let (end, mut last) = (Instant::now() + RECOVERY, None);
        while Instant::now() < end {
            last = self.read().await?;
            // One record per key, and no tombstone except in the last record, which always stays.
            let is_compacted = last.as_ref().is_some_and(|records| {
                let keys: BTreeSet<_> = records.iter().map(|(_, (key, _))| key).collect();
                keys.len() == records.len() && records.iter().rev().skip(1).all(|(_, (_, value))| value.is_some())
            });
            if is_compacted {
                return Ok(());
            }
            sleep(10 * PAUSE).await;
        }
        Err(format!("the idle partition is not compacted after {RECOVERY:?}: {last:?}"))
    }

    /// Returns whether the topic exists.
    async fn create(&mut self) -> bool {
        let mut topic = new_topic(NAME, 1, "sync/sync".to_owned(), None);
        let configs = [
            ("cleanup.policy", "compact".to_owned()),
            ("min.cleanable.dirty.ratio", "0".to_owned()),
            ("segment.ms", self.random.within(1..1_000).to_string()),
            ("delete.retention.ms", (self.random.below(3) * 1_000).to_string()),
        ];
        topic.configs.extend(configs.map(|(key, value)| (key.to_owned(), Some(value))));
        self.clients.cluster.create_topic(topic).await
    }

    /// A batch of one to four records in any codec.
    fn batch(&mut self, builder: BatchBuilder) -> (Vec<Pair>, Bytes) {
        self.writes += 1;
        let mut builder = builder.compression(Compression::ALL[self.random.below(5) as usize]);
        let mut pairs = Vec::new();
        for _ in 0..self.random.within(1..5) {
            let key = self.writes / WRITES_PER_KEY + self.random.below(KEYS);
            let value = (!self.random.one_in(4)).then(|| self.clients.number());
            let bytes = value.map(u64::to_be_bytes);
            let pushed =
                builder.push(TimestampMs(-1), Some(&key.to_be_bytes()), bytes.as_ref().map(|bytes| &bytes[..]));
            pushed.expect("a small record");
            pairs.push((key, value));
        }
        (pairs, builder.build().expect("a small batch").into_bytes())
    }

    /// Sends a batch once.
    async fn write(&mut self) -> Result<(), String> {
        let (pairs, records) = self.batch(BatchBuilder::new());
        match self.clients.cluster.produce(self.leader, NAME, 0, records).await {
            Ok(base_offset) => self.model.written(&pairs, Some(base_offset.0)),
            Err(Failure::Rejected) => Ok(()),
            Err(_) => self.model.written(&pairs, None),
        }
    }

    /// Writes a batch in a transaction that stays open across checks for compaction. After a failure, the next
    /// transaction or the timeout aborts it.
    async fn transact(&mut self) -> Result<(), String> {
        let cluster = self.clients.cluster.clone();
        let init = async |node| cluster.init_transactions(node, NAME, 3_000, None).await;
        let Ok(producer) = cluster.retry_request(&mut self.coordinator, init).await else { return Ok(()) };
        let (pairs, records) = self.batch(producer.batch_builder(0));
        let values = || pairs.iter().filter_map(|(_, value)| *value);
        self.model.uncommitted.extend(values());
        let produce = async |node| producer.produce(node, NAME, 0, &records).await;
        let Ok(base_offset) = cluster.retry_request(&mut self.leader, produce).await else { return Ok(()) };
        sleep(self.random.ms(0..700)).await;
        self.read().await?;
        let outcome = if self.random.one_in(2) { TransactionOutcome::Commit } else { TransactionOutcome::Abort };
        let ended = cluster.retry_request(&mut self.coordinator, async |node| producer.end(node, outcome).await).await;
        if outcome == TransactionOutcome::Abort {
            return Ok(());
        }
        for value in values() {
            self.model.uncommitted.remove(&value);
        }
        self.model.written(&pairs, ended.ok().map(|_| base_offset.0))
    }

    /// Reads and checks the partition, and returns its records if no transaction is open. Only a single fetch is
    /// checked, because a slower reader may miss a tombstone.
    async fn read(&mut self) -> Result<Option<Vec<(i64, Pair)>>, String> {
        let cluster = &self.clients.cluster;
        let Ok(fetched) = cluster.read_committed(self.leader, NAME, 0, 0).await else {
            self.leader = cluster.after(self.leader);
            return Ok(None);
        };
        let number = |bytes: &Bytes| u64::from_be_bytes(bytes[..].try_into().expect("eight bytes"));
        let pair = |record: &Record| (number(record.key.as_ref().expect("a key")), record.value.as_ref().map(number));
        let records: Vec<_> = fetched.records.iter().map(|record| (record.offset.0, pair(record))).collect();
        // A corrupt batch ends a fetch early.
        if fetched.end_offset < fetched.last_stable_offset {
            return Ok(None);
        }
        self.model.check(&records, &fetched)?;
        Ok((fetched.end_offset == fetched.high_watermark).then_some(records))
    }
}
