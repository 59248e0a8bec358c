//! A round: the checks, one fetch and the appends for the partitions that one node of the source leads.

use std::time::Duration;

use duolog_broker::{MirrorAppend, MirrorPosition, MirrorTerm};
use duolog_kafka_client::{ClientError, FetchLimits, Fetched, IsolationLevel, OffsetSpec};
use duolog_types::{Offset, TimestampMs};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep_until};

use super::batches::{Continuation, inject_bugs};
use super::partition::{Partition, Step, failing};
use crate::links::{FetchResponse, Links};
use crate::progress::Problem;
use crate::source::Source;

/// The bytes that all rounds of a task fetch at a time.
const FETCHED_BYTES_MAX: usize = 24 << 20;
/// The limits for the share of one round.
const ROUND_BYTES: (usize, usize) = (16 << 10, 8 << 20);
/// The limit of a round without a backlog. It holds that memory while it waits for records.
const TAIL_BYTES: usize = 1 << 20;
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// The shortest round that fetches less than [`SMALL_BYTES`]. At the tail, it shares a request and a flush among many batches.
const SMALL_ROUND: Duration = Duration::from_millis(20);
const SMALL_BYTES: usize = 64 << 10;
/// Both apply per this many partitions, because each fetch makes the source visit all of them.
const SMALL_PARTITIONS: usize = 50;

pub(super) struct Round<'a> {
    pub(super) links: &'a Links,
    pub(super) term: &'a MirrorTerm,
    pub(super) source: &'a Source,
    pub(super) node: i32,
    /// How many rounds its task may run at a time.
    pub(super) rounds: usize,
}

impl Round<'_> {
    pub(super) async fn run(self, mut partitions: Vec<Partition>) -> Vec<Partition> {
        let started_at = Instant::now();
        partitions.sort_by_key(|partition| partition.served_at);
        self.check_stops(&mut partitions);
        self.load(due(&mut partitions, Step::Load)).await;
        self.check_epochs(due(&mut partitions, Step::CheckEpoch)).await;
        self.check_starts(due(&mut partitions, Step::CheckStart)).await;
        let scale = partitions.len().div_ceil(SMALL_PARTITIONS);
        let size_bytes = self.copy(due(&mut partitions, Step::Fetch)).await;
        self.store_stops(&partitions).await;
        if size_bytes < scale * SMALL_BYTES {
            sleep_until(started_at + FETCH_WAIT.min(scale as u32 * SMALL_ROUND)).await;
        }
        partitions
    }

    /// Each round reads the rows, because a verification also stores stops.
    fn check_stops(&self, partitions: &mut [Partition]) {
        for partition in partitions {
            match self.term.stop_of(partition.id) {
                Ok(stored) => {
                    let skips_deleted = stored.is_some() && self.source.skips_deleted(&partition.topic.name);
                    partition.check_stop(stored, skips_deleted);
                }
                Err(error) => partition.fail(Problem::Failing(format!("the mirror cannot be read: {error}"))),
            }
        }
    }

    async fn store_stops(&self, partitions: &[Partition]) {
        let stops: Vec<_> = partitions.iter().filter_map(|of| Some((of.id, of.unstored_stop.clone()?))).collect();
        if !stops.is_empty() {
            // After a failure, the next round tries again.
            drop(self.term.stop(stops).await);
        }
    }

    async fn load(&self, partitions: Vec<&mut Partition>) {
        let ids = partitions.iter().map(|partition| partition.id).collect();
        let mut positions = self.term.positions(ids).await.unwrap_or_default().into_iter();
        for partition in partitions {
            match positions.next().flatten() {
                Some(stored) => {
                    partition.progress.skipped = stored.row.as_ref().map_or(0, |row| row.skipped);
                    (partition.stored, partition.step) = (stored, Step::CheckEpoch);
                }
                None => partition.fail(Problem::Failing("the mirror's broker group is not ready".to_owned())),
            }
        }
    }

    async fn check_epochs(&self, mut partitions: Vec<&mut Partition>) {
        let mut request = Vec::new();
        partitions.retain_mut(|partition| {
            partition.step = Step::CheckStart;
            partition.last_epoch().map(|epoch| request.push((partition.position(), epoch.0))).is_some()
        });
        if partitions.is_empty() {
            return;
        }
        let response = self.source.client.epoch_ends_at(self.node, &request).await;
        for (partition, found) in succeeded(partitions, response) {
            let requested = partition.last_epoch().expect("it was in the request");
            partition.check_epoch(requested.0, found).unwrap_or_else(|problem| partition.fail(problem));
        }
    }

    async fn check_starts(&self, partitions: Vec<&mut Partition>) {
        for (partition, start) in self.offsets(partitions, OffsetSpec::Earliest).await {
            partition.step = Step::Fetch;
            let skips_deleted = self.source.skips_deleted(&partition.topic.name);
            partition.check_start(start, skips_deleted).unwrap_or_else(|problem| partition.fail(problem));
        }
    }

    /// Finds out whether positions that are out of range lie beyond the source's end. The next round checks its start.
    async fn check_ends(&self, partitions: Vec<&mut Partition>) {
        for (partition, source_end) in self.offsets(partitions, OffsetSpec::Latest).await {
            let end = partition.stored.end;
            partition.fail(match source_end < end {
                true => partition
                    .diverged(format!("the source was truncated to offset {source_end}, and the mirror ends at {end}")),
                false => Problem::Failing(format!("the source has no offset {}", partition.position().offset)),
            });
        }
    }

    async fn offsets<'p>(
        &self,
        partitions: Vec<&'p mut Partition>,
        spec: OffsetSpec,
    ) -> Vec<(&'p mut Partition, Offset)> {
        if partitions.is_empty() {
            return Vec::new();
        }
        let request: Vec<_> = partitions.iter().map(|partition| partition.position()).collect();
        let response = self.source.client.offsets_at(self.node, &request, spec, IsolationLevel::ReadUncommitted).await;
        let mut offsets = Vec::new();
        for (partition, found) in succeeded(partitions, response) {
            match found {
                Some(offset) => offsets.push((partition, Offset(offset))),
                None => partition.fail(Problem::Failing("the source has returned no offset".to_owned())),
            }
        }
        offsets
    }

    fn limits(&self, has_backlog: bool) -> FetchLimits {
        let per_second = Some(self.source.link.throttle_bytes_per_second as usize).filter(|rate| *rate > 0);
        let share = FETCHED_BYTES_MAX.min(per_second.unwrap_or(usize::MAX)) / self.rounds.max(1);
        let bytes_max = share.clamp(ROUND_BYTES.0, if has_backlog { ROUND_BYTES.1 } else { TAIL_BYTES }) as i32;
        FetchLimits { bytes_max, partition_bytes_max: bytes_max, wait: FETCH_WAIT }
    }

    /// Returns the bytes that it has fetched.
    async fn copy(&self, partitions: Vec<&mut Partition>) -> usize {
        if partitions.is_empty() {
            return 0;
        }
        let request: Vec<_> = partitions.iter().map(|partition| partition.position()).collect();
        let sent_at = Instant::now();
        let has_backlog = partitions.iter().any(|of| of.progress.source.is_some_and(|(_, end)| end > of.stored.end));
        let FetchResponse { results, memory } =
            self.links.fetch(self.source, self.node, &request, self.limits(has_backlog)).await;
        let size_bytes = memory.bytes();
        let mut all = Vec::new();
        let mut out_of_range = Vec::new();
        for (partition, result) in paired(partitions, results) {
            match result.map_err(|error| (error.code(), error)) {
                Ok(fetched) => all.push((partition, fetched)),
                Err((Some(ResponseError::OffsetOutOfRange), _)) => out_of_range.push(partition),
                Err((Some(ResponseError::InvalidRecord), error)) => partition.fail(Problem::Blocked(format!(
                    "the source's offset {} is unreadable: {error}. If the topic has records in the formats before Kafka 0.11, \
                     exclude it and copy it with MirrorMaker. Otherwise repair the source",
                    partition.position().offset
                ))),
                Err((_, error)) => partition.fail(failing(&error)),
            }
        }
        self.links.throttle(&self.source.link, size_bytes).await;
        self.store(all, sent_at).await;
        drop(memory);
        self.check_ends(out_of_range).await;
        size_bytes
    }

    /// Appends the batches of a response, and follows its log starts.
    async fn store(&self, mut all: Vec<(&mut Partition, Fetched)>, sent_at: Instant) {
        let mut changed = Vec::new();
        let now = self.links.broker.clock().now();
        for (partition, fetched) in &mut all {
            inject_bugs(self.links.broker.mirrors().injected_bugs(), &mut fetched.batches);
            match self.continuation(partition, fetched, now) {
                Ok(next) => changed.extend(next.map(|next| (&mut **partition, next))),
                Err(problem) => partition.fail(problem),
            }
        }
        self.append(changed).await;
        let mut log_starts = Vec::new();
        for (partition, fetched) in all {
            partition.progress.source = Some((Offset(fetched.log_start), Offset(fetched.high_watermark)));
            if !partition.has_failed {
                partition.succeed(fetched.high_watermark, sent_at);
                log_starts.push((partition.id, partition.stored.end.min(Offset(fetched.log_start))));
            }
        }
        self.term.advance_log_starts(log_starts).await;
    }

    /// Takes the batches of a response. `None` if there is nothing to store.
    fn continuation(
        &self,
        partition: &Partition,
        fetched: &mut Fetched,
        now: TimestampMs,
    ) -> Result<Option<Continuation>, Problem> {
        let position = Offset(partition.position().offset);
        let stored = &partition.stored;
        // The first batch may begin below the log start. So only an empty source shows where the gap before it ends.
        let is_at_end = fetched.high_watermark == position.0;
        let has_news = || {
            stored.end < position
                || stored.row.as_ref().is_none_or(|row| row.stop.is_some())
                || partition.next_complete_at(now).is_some()
        };
        if fetched.batches.is_empty() && !(is_at_end && has_news()) {
            return Ok(None);
        }
        let batches = std::mem::take(&mut fetched.batches);
        let diverged = |cause| partition.diverged(cause);
        let mut next = Continuation::new(stored.end, partition.next_row(now), batches).map_err(diverged)?;
        next.fill_gap(position, TimestampMs(-1)).map_err(diverged)?;
        next.row.has_caught_up |= next.end.0 >= fetched.last_stable;
        if next.is_compacted && !self.source.skips_deleted(&partition.topic.name) {
            partition.check_tombstones(&next.row, now)?;
        }
        Ok(Some(next))
    }

    async fn append(&self, mut changed: Vec<(&mut Partition, Continuation)>) {
        let mut appends = Vec::new();
        let mut volumes = Vec::new();
        for (partition, next) in &mut changed {
            let row = (partition.stored.row.as_ref() != Some(&next.row)).then(|| next.row.clone());
            let batches = std::mem::take(&mut next.batches);
            let records: u64 = batches.iter().map(|batch| batch.view().record_count() as u64).sum();
            volumes.push((records, batches.iter().map(|batch| batch.size_bytes() as u64).sum()));
            appends.push(MirrorAppend { partition: partition.id, row, batches });
        }
        let results = self.term.append(appends).await;
        let link = &self.source.link.name;
        let now = Instant::now();
        let local = self.links.local(link);
        for (((partition, next), (records, bytes)), result) in changed.into_iter().zip(volumes).zip(results) {
            if let Err(error) = result {
                partition.step = Step::Load;
                partition.fail(Problem::Failing(format!("the mirror cannot be written: {error}")));
                continue;
            }
            let offsets = next.row.skipped - std::mem::replace(&mut partition.progress.skipped, next.row.skipped);
            if offsets > 0 {
                let topic = &partition.topic.name;
                let partition = partition.id.partition;
                tracing::warn!(%link, %topic, partition, offsets, "skipped offsets that the source has deleted");
            }
            local.copied_records.inc_by(records);
            local.copied_bytes.inc_by(bytes);
            partition.stored = MirrorPosition { end: next.end, row: Some(next.row) };
            partition.served_at = now;
        }
    }
}

fn due(partitions: &mut [Partition], step: Step) -> Vec<&mut Partition> {
    partitions.iter_mut().filter(|partition| partition.step == step && !partition.has_failed).collect()
}

/// Pairs partitions with their results, or fails all of them.
fn paired<T>(partitions: Vec<&mut Partition>, response: Result<Vec<T>, ClientError>) -> Vec<(&mut Partition, T)> {
    match response {
        Ok(results) => partitions.into_iter().zip(results).collect(),
        Err(error) => {
            partitions.into_iter().for_each(|partition| partition.fail(failing(&error)));
            Vec::new()
        }
    }
}

/// As [`paired`], and fails each partition whose result is an error.
fn succeeded<T>(
    partitions: Vec<&mut Partition>,
    response: Result<Vec<Result<T, ClientError>>, ClientError>,
) -> Vec<(&mut Partition, T)> {
    let mut succeeded = Vec::new();
    for (partition, result) in paired(partitions, response) {
        match result {
            Ok(found) => succeeded.push((partition, found)),
            Err(error) => partition.fail(failing(&error)),
        }
    }
    succeeded
}
