//! The passes of a verification.
//!
//! 1. It compares both sides up to the mirror's end.
//! 2. If suspects remain, it reads what both sides have appended since. A later record of a key explains a compacted one.
//! 3. It reads the remaining suspects again, because their own side may have removed them meanwhile.

use std::sync::Arc;

use duolog_admin_api::{DifferenceKind, RecordDifference, Verified, VerifyCursor, VerifyPartition};
use duolog_broker::api::{TopicRef, TopicView};
use duolog_types::TopicId;
use parking_lot::Mutex;

use super::comparison::{Comparison, KEYS_MAX, add_difference};
use super::reader::{Reader, Side, SourcePartition};
use crate::{LinkError, Links};

/// Compaction continues during the second pass, so it is repeated for what was appended meanwhile.
const TAIL_ROUNDS: usize = 3;

/// The verification of a partition.
pub(super) struct Scan {
    /// What no response has carried yet. It changes only together with its cursor, so that a lost response is detected.
    pub(super) report: Arc<Mutex<Verified>>,
    cursor: VerifyCursor,
    source: Reader,
    mirror: Reader,
    /// The source's last stable offset at the start.
    source_end: i64,
    comparison: Comparison,
    /// Whether an earlier scan had state that is lost.
    has_lost_keys: bool,
}

impl Scan {
    pub(super) async fn open(links: &Arc<Links>, name: &str, request: &VerifyPartition) -> Result<Self, LinkError> {
        let source = links.connect(links.find(name)?)?;
        let topic = links.broker.metadata().topic(&TopicRef::Name(request.topic.clone()))?;
        let (source_id, copied_end) = origin(links, name, &topic, request.partition)?;
        let policy = source.client.topic_config(&topic.name, "cleanup.policy").await?;
        let compacts = topic.config.compacts() || policy.is_some_and(|policy| policy.contains("compact"));
        let partition = request.partition as i32;
        let mut mirror = Reader::new(links.clone(), Side::Mirror(topic.id, partition));
        let source = SourcePartition { source, topic: topic.name, topic_id: source_id, partition, leader: None };
        let mut source = Reader::new(links.clone(), Side::Source(Box::new(source)));
        // The mirror's end is read first, so that the source's is not below it.
        let end = mirror.refresh_bounds().await?.min(copied_end);
        // A partition that was added after the promotion has no source.
        let source_end = if copied_end == 0 { 0 } else { source.refresh_bounds().await? };
        let lower = source.log_start.min(mirror.log_start);
        let start = source.log_start.max(mirror.log_start).min(end);
        let (cursor, deleted_offsets) = match request.cursor {
            None => (VerifyCursor { start, offset: start, end }, start.abs_diff(lower.min(start))),
            Some(cursor) if (0..=cursor.end).contains(&cursor.offset) && cursor.end <= end => (cursor, 0),
            Some(_) => {
                return Err(LinkError::Invalid("the cursor is not within the mirror: verify it again".to_owned()));
            }
        };
        let is_left_behind = links.find(name)?.is_paused && topic.config.mirror().is_some() && end < source_end;
        let missing =
            || format!("the mirror lacks {} offsets, because the link is paused: resume it", source_end - end);
        let incomplete = Vec::from_iter(is_left_behind.then(missing));
        Ok(Self {
            report: Arc::new(Mutex::new(Verified {
                cursor: Some(cursor),
                deleted_offsets,
                incomplete,
                ..Verified::default()
            })),
            cursor,
            source,
            mirror,
            source_end,
            comparison: Comparison::new(compacts, KEYS_MAX),
            has_lost_keys: compacts && cursor.offset > cursor.start,
        })
    }

    pub(super) async fn run(mut self) -> Result<(), LinkError> {
        self.compare(self.cursor.end.min(self.source_end)).await?;
        for _ in 0..TAIL_ROUNDS {
            read_tail(&mut self.source, &mut self.comparison).await?;
            read_tail(&mut self.mirror, &mut self.comparison).await?;
        }
        let mut differences = self.confirm().await?;
        if self.source_end < self.cursor.end {
            differences.push(RecordDifference { offset: self.source_end, kind: DifferenceKind::SourceEnd });
        }
        let mut report = self.report.lock();
        for difference in differences {
            add_difference(&mut report, difference);
        }
        let unchecked = "some records that only one side has were not checked";
        if self.comparison.is_incomplete {
            report.incomplete.push(format!("{unchecked}, because the partition has more than {KEYS_MAX} keys"));
        }
        if self.has_lost_keys {
            report.incomplete.push(format!("{unchecked}, because the comparison was interrupted: verify it again"));
        }
        report.cursor = None;
        Ok(())
    }

    async fn compare(&mut self, end: i64) -> Result<(), LinkError> {
        self.source.seek(self.cursor.offset);
        self.mirror.seek(self.cursor.offset);
        while self.cursor.offset < end {
            self.source.read_through(self.cursor.offset).await?;
            self.mirror.read_through(self.cursor.offset).await?;
            let log_start = self.source.log_start.max(self.mirror.log_start).min(end);
            let mut report = self.report.lock();
            if log_start > self.cursor.offset {
                report.deleted_offsets += log_start.abs_diff(self.cursor.offset);
                self.cursor.offset = log_start;
            } else {
                let until = self.source.next.min(self.mirror.next).min(end);
                self.comparison.merge(self.source.take(until), self.mirror.take(until), &mut report);
                self.cursor.offset = until;
            }
            report.cursor = Some(self.cursor);
        }
        Ok(())
    }

    async fn confirm(&mut self) -> Result<Vec<RecordDifference>, LinkError> {
        self.source.seek(0);
        self.mirror.seek(0);
        let suspects = self.comparison.suspects();
        let mut confirmed = Vec::new();
        for suspect in suspects {
            if suspect.offset < self.source.log_start.max(self.mirror.log_start) {
                continue;
            }
            let holder = if suspect.kind == DifferenceKind::Missing { &mut self.source } else { &mut self.mirror };
            holder.read_through(suspect.offset).await?;
            if !holder.take(suspect.offset + 1).is_empty() {
                confirmed.push(suspect);
            }
        }
        Ok(confirmed)
    }
}

async fn read_tail(reader: &mut Reader, comparison: &mut Comparison) -> Result<(), LinkError> {
    if !comparison.has_suspects() {
        return Ok(());
    }
    let end = reader.refresh_bounds().await?;
    loop {
        comparison.supersede(&reader.take(i64::MAX));
        if reader.next >= end || !comparison.has_suspects() {
            return Ok(());
        }
        reader.read_through(reader.next).await?;
    }
}

/// The topic's id at the source, and the offset at which the link has stopped copying, or `i64::MAX`.
fn origin(links: &Links, name: &str, topic: &TopicView, partition: u32) -> Result<(Option<TopicId>, i64), LinkError> {
    if let Some(mirror) = topic.config.mirror().filter(|mirror| mirror.link == name) {
        return Ok((mirror.source_id, i64::MAX));
    }
    match links.broker.mirrors().promotions(name)?.remove(&topic.name) {
        Some(promotion) => Ok((promotion.source_id, promotion.ends.get(partition as usize).map_or(0, |end| end.0))),
        None => {
            Err(LinkError::NotFound(format!("link {name:?} has neither mirrored nor promoted topic {:?}", topic.name)))
        }
    }
}
