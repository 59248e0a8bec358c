//! The script's batches, and its commands on partitions and deferred messages.

use duolog_record::check_back::{IdHash, Step, Verdict};
use duolog_record::entry::{Address, BatchMeta, Close, Closing, Deferred, DeferredReason, Marker, NO_OFFSET, Slot};
use duolog_record::light::{LIGHT_QUEUES_HEADER, LITE_TOPIC_HEADER, LightQueue};
use duolog_record::{BatchBuilder, KEYS_HEADER, MESSAGE_ID_HEADER, RecordBatch, RecordHeader, TAG_HEADER, TagFilter};
use duolog_state::command::{
    CheckBack, CheckOutcome, DeferredCommand, LightAction, LightChange, PartitionCommand, Rewrite, TierCommand,
};
use duolog_state::rows::{CompactionRow, Horizon, LightCommit, TieredRunRow};
use duolog_state::{Command, reader};
use duolog_types::{
    Durability, LeaderEpoch, Offset, TimestampMs, TopicPartition, TransactionNumber, TransactionOutcome,
};

use super::script::{COMPACTED, OBJECT, PLAIN, PRODUCER, Script, TERM, TIERED, config, group};

/// One record with every header that apply reads.
fn batch(mut builder: BatchBuilder) -> RecordBatch {
    let headers = [
        (TAG_HEADER, "paid"),
        (KEYS_HEADER, "a b"),
        (MESSAGE_ID_HEADER, "01AB"),
        (LITE_TOPIC_HEADER, "chat"),
        (LIGHT_QUEUES_HEADER, "%LMQ%a,%LMQ%b"),
    ];
    let headers = headers.map(|(name, value)| RecordHeader::text(name, value.to_owned()));
    builder.push_with_headers(TimestampMs(61), Some(b"key"), Some(b"value"), &headers).unwrap();
    builder.build().unwrap()
}

fn at_end(script: &Script, partition: TopicPartition) -> BatchMeta {
    let base_offset = reader::partition_state(script.tables(), partition).unwrap().unwrap().log_end;
    BatchMeta { partition, base_offset, durability: Durability::ALL[0], flags: 0, log_append_time: None }
}

pub fn append(script: &mut Script) {
    for (tp, config) in [
        (PLAIN, config("message.type", "LITE")),
        (COMPACTED, config("cleanup.policy", "compact")),
        (TIERED, config("remote.storage.enable", "true")),
    ] {
        let upsert = PartitionCommand::UpsertTopic {
            topic_id: tp.topic,
            catalog_version: 2,
            partitions: vec![tp.partition],
            config,
        };
        script.command(Command::Partitions(upsert));
        for (durability, flags) in
            Durability::ALL.into_iter().zip([0, Slot::LIGHT_MESSAGE_QUEUES, Slot::LITE_TOPICS, Slot::LITE_TOPICS])
        {
            let log_append_time = (tp == TIERED).then_some(TimestampMs(62));
            let meta = BatchMeta { durability, flags, log_append_time, ..at_end(script, tp) };
            script.batches(|entry| entry.push(meta, &batch(BatchBuilder::new())));
        }
    }
}

/// Batches on both sides of each limit of the filters.
pub fn filters(script: &mut Script) {
    for (count, value_bytes) in [(16, 1), (17, 1), (64, 1), (65, 1), (1, (1 << 20) - 100), (1, 1 << 20)] {
        let mut builder = BatchBuilder::new();
        for _ in 0..count {
            builder.push(TimestampMs(64 + count), Some(b"key"), Some(&vec![0; value_bytes])).unwrap();
        }
        let meta = at_end(script, PLAIN);
        script.batches(|entry| entry.push(meta, &builder.build().unwrap()));
    }
}

pub fn producers(script: &mut Script) {
    for (outcome, sequences) in [(TransactionOutcome::Commit, 0..6_u8), (TransactionOutcome::Abort, 6..8)] {
        let marker =
            Marker { number: TransactionNumber(sequences.end.into()), outcome, coordinator_epoch: LeaderEpoch(4) };
        for sequence in sequences {
            let continues = if sequence == 7 { Slot::CONTINUES_BATCH } else { 0 };
            let meta = BatchMeta { flags: Slot::TRANSACTIONAL | continues, ..at_end(script, PLAIN) };
            let builder = BatchBuilder::new().producer(PRODUCER.id, PRODUCER.epoch, sequence.into()).transactional();
            script.batches(|entry| entry.push(meta, &batch(builder)));
        }
        let meta = at_end(script, PLAIN);
        script.batches(|entry| entry.push_marker(meta, marker, PRODUCER, TimestampMs(63)));
    }
    let seen = vec![(PRODUCER.id, at_end(script, PLAIN).base_offset.plus(-1))];
    script.command(Command::Partitions(PartitionCommand::ExpireProducers { partition: PLAIN, seen }));
}

fn defer(script: &mut Script, reason: DeferredReason) -> Address {
    let meta = BatchMeta { base_offset: NO_OFFSET, flags: Slot::LITE_TOPICS, ..at_end(script, PLAIN) };
    script.batches(|entry| {
        entry.push_deferred(meta, Deferred { reason, time: TimestampMs(71) }, &batch(BatchBuilder::new()))
    });
    Address { index: script.last_index(), slot: 0 }
}

fn publish(script: &mut Script, address: Address) {
    let payload = reader::deferred(script.tables(), PLAIN, address).unwrap().unwrap().payload(address);
    let meta = at_end(script, PLAIN);
    script.batches(|entry| entry.push_reference(meta, payload, TimestampMs(72)));
}

pub fn half_and_delayed(script: &mut Script) {
    use DeferredReason::{Delayed, Half};
    let [address, delayed] = [Half, Delayed].map(|reason| defer(script, reason));
    let due = |next| vec![CheckBack { partition: PLAIN, address, checks: 0, next: TimestampMs(next) }];
    script
        .all(Command::Deferred, [DeferredCommand::Claim { due: due(73) }, DeferredCommand::CheckBack { due: due(74) }]);
    let park = |checks| DeferredCommand::Park { due: vec![CheckBack { checks, ..due(74)[0] }] };
    let resume = DeferredCommand::Resume { partition: PLAIN, address, now: TimestampMs(74) };
    script.all(Command::Deferred, [park(1), resume, park(0)]);
    publish(script, address);
    publish(script, delayed);
    for (reason, closing) in [(Half, Closing::RolledBack), (Delayed, Closing::Recalled)] {
        let close = Close { address: defer(script, reason), closing, keep_until: TimestampMs(75) };
        let meta = BatchMeta { base_offset: NO_OFFSET, ..at_end(script, PLAIN) };
        script.batches(|entry| entry.push_close(meta, close));
    }
    script.command(Command::Deferred(DeferredCommand::Expire { now: TimestampMs(75) }));
}

pub fn check_back(script: &mut Script) {
    let step = |script: &mut Script, id, step| defer(script, DeferredReason::CheckBack(IdHash([id; 16]), step));
    let [address, _] = [1, 2].map(|id| step(script, id, Step::Prepare { checksum: 76 }));
    for (checks, outcome) in [(0, CheckOutcome::Sent), (1, CheckOutcome::Failed), (1, CheckOutcome::Parked)] {
        let checks = vec![(CheckBack { partition: PLAIN, address, checks, next: TimestampMs(77) }, outcome)];
        script.command(Command::Deferred(DeferredCommand::RecordChecks { checks }));
    }
    for (id, verdict) in [(1, Verdict::Commit), (2, Verdict::Rollback), (2, Verdict::Commit), (3, Verdict::Commit)] {
        step(script, id, Step::Decide(verdict));
    }
    publish(script, address);
    script.command(Command::Deferred(DeferredCommand::ExpireIds { from: TimestampMs(1), now: TimestampMs(78) }));
}

pub fn light_queues(script: &mut Script) {
    let queue = LightQueue::lite(PLAIN, "chat");
    let seen = reader::light_queue(script.tables(), &queue).unwrap().unwrap();
    let commit = LightCommit { offset: Offset(2), at: TimestampMs(81), redirects: None };
    let change = |action| {
        Command::Partitions(PartitionCommand::LightQueues(vec![LightChange { queue: queue.clone(), seen, action }]))
    };
    script.all(
        change,
        [
            LightAction::Commit { group: group(), offset: commit.offset, now: commit.at, keep_from: TimestampMs(80) },
            LightAction::Replace {
                group: group(),
                expected: Some(commit),
                new: Some(LightCommit { redirects: Some(3), ..commit }),
            },
            LightAction::Trim(Offset(1)),
            LightAction::Expire,
        ],
    );
}

pub fn compaction(script: &mut Script) {
    let mut rewrite = Rewrite::new(COMPACTED, TERM, script.last_index());
    rewrite.delete(Offset(0));
    rewrite.replace(&batch(BatchBuilder::new().base_offset(Offset(1)).leader_epoch(TERM.leader_epoch())).emptied());
    let horizons = vec![Horizon { end: Offset(4), time: TimestampMs(82) }];
    rewrite.progress =
        Some(CompactionRow { clean_end: Offset(3), records_end: Offset(2), expired_end: Offset(1), horizons });
    script.command(Command::Rewrite(rewrite));
}

pub fn tiering(script: &mut Script) {
    let run = TieredRunRow {
        base_offset: Offset(0),
        end_offset: Offset(3),
        object: OBJECT,
        start: 83,
        index_bytes: 84,
        index_checksum: 85,
        batch_count: 3,
        batch_bytes: 86,
        position_bytes: 0,
        max_timestamp: TimestampMs(87),
        running_max_timestamp: TimestampMs(88),
        first_arrival: TimestampMs(89),
        last_arrival: TimestampMs(90),
        last_time: TimestampMs(91),
        tags: TagFilter::ANY,
    };
    script.all(
        Command::Tier,
        [
            TierCommand::RaiseEpoch { epoch: OBJECT.id.epoch },
            TierCommand::CommitUpload { runs: vec![(TIERED, run)] },
            TierCommand::AdvanceLocalStart { partition: TIERED, offset: Offset(2) },
        ],
    );
    let mut run = TieredRunRow { base_offset: Offset(2), ..run };
    run.object.id.random += 1;
    script.command(Command::Tier(TierCommand::ReplaceRuns { lost: OBJECT.id, runs: vec![(TIERED, run)] }));
}

pub fn deletions(script: &mut Script) {
    let advance = |partition| PartitionCommand::AdvanceLogStart { partition, offset: Offset(3) };
    script.all(
        Command::Partitions,
        [advance(PLAIN), PartitionCommand::DeleteTopic { topic_id: PLAIN.topic, catalog_version: 3 }],
    );
    script.command(Command::PartitionsBatch(vec![advance(COMPACTED), advance(TIERED)]));
}
