//! Consumer group membership, with the classic protocol and the range assignor.
//!
//! ```text
//! join ─▶ sync ─▶ positions ─▶ poll, print, heartbeat, commit ─┬─ done or interrupted ─▶ commit, leave
//!  ▲                                                           │
//!  └──────────── commit ◀── the group rebalances ◀─────────────┘
//! ```
//! Offsets are committed only for records that were printed and flushed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use bytes::Bytes;
use duolog_kafka_client::{Client, ClientError, Joined, MemberState, OffsetSpec, OffsetToCommit};
use duolog_record::consumer_protocol::{decode_assignment, decode_topics, encode_assignment, encode_subscription};
use kafka_protocol::ResponseError;

use super::printer::Printer;
use super::reader::Reader;
use super::{assignor, known};
use crate::terminal::run;

/// Longer than a fetch round with an unresponsive leader, during which no heartbeat is sent.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(45);
/// If this process is killed, its partitions are not consumed for this long.
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(300);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(100);

struct Member<'a> {
    client: &'a Client,
    topic: &'a str,
    group: &'a str,
    from_beginning: bool,
    state: MemberState,
    /// The next offset after the printed and flushed records of this generation, by partition.
    printed: BTreeMap<i32, i64>,
    /// The last known committed offsets.
    committed: BTreeMap<i32, i64>,
    /// The start of the current series of failures.
    failing_since: Option<Instant>,
}

/// How a generation ended for this member.
enum GenerationEnd {
    Done,
    Rebalance,
}

/// Consumes until the printer is done or the user interrupts; then commits and leaves, also after an error.
pub(super) async fn consume(
    client: &Client,
    topic: &str,
    group: &str,
    from_beginning: bool,
    printer: &mut Printer,
) -> anyhow::Result<()> {
    // Fail on an unknown topic; the group would wait for it forever.
    client.topic(topic).await?;
    let state = MemberState { member_id: String::new(), generation: -1 };
    let printed = BTreeMap::new();
    let committed = BTreeMap::new();
    let mut member = Member { client, topic, group, from_beginning, state, printed, committed, failing_since: None };
    let result = tokio::select! {
        result = member.run(printer) => result,
        () = run::interrupted() => Ok(()),
    };
    let left = tokio::select! {
        left = member.leave() => left,
        () = run::interrupted() => Err(anyhow!("interrupted again: the last offsets may not be committed")),
    };
    result.and(left)
}

impl Member<'_> {
    async fn run(&mut self, printer: &mut Printer) -> anyhow::Result<()> {
        while !printer.is_done() {
            match self.generation(printer).await {
                Ok(GenerationEnd::Done) => break,
                Ok(GenerationEnd::Rebalance) => self.failing_since = None,
                Err(error) => {
                    let is_retriable =
                        error.downcast_ref::<ClientError>().is_some_and(|error| self.may_join_again(error));
                    let since = *self.failing_since.get_or_insert_with(Instant::now);
                    if !is_retriable || since.elapsed() > self.client.timeout() {
                        return Err(error);
                    }
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
        Ok(())
    }

    /// Whether rejoining can help. Resets a member id that the coordinator no longer knows.
    fn may_join_again(&mut self, error: &ClientError) -> bool {
        match error.code() {
            Some(ResponseError::UnknownMemberId) => {
                self.state = MemberState { member_id: String::new(), generation: -1 };
                true
            }
            Some(ResponseError::RebalanceInProgress | ResponseError::IllegalGeneration) => true,
            _ => error.is_retriable(),
        }
    }

    /// Runs one generation.
    async fn generation(&mut self, printer: &mut Printer) -> anyhow::Result<GenerationEnd> {
        (self.printed, self.committed) = (BTreeMap::new(), BTreeMap::new());
        let subscription = encode_subscription(&[self.topic]);
        let session_timeout = self.client.timeout().clamp(SESSION_TIMEOUT_MIN, SESSION_TIMEOUT_MAX);
        let joined =
            self.client.join(self.group, &mut self.state, &subscription, session_timeout, REBALANCE_TIMEOUT).await?;
        let assignments = if joined.leads { self.assign(&joined).await? } else { Vec::new() };
        let assignment = self.client.sync(self.group, &self.state, &assignments, REBALANCE_TIMEOUT).await?;
        let mut partitions = Vec::new();
        let on_partition =
            |topic: &str, partition: u32| partitions.extend((topic == self.topic).then_some(partition.cast_signed()));
        decode_assignment(&assignment, on_partition).context("the group's leader sent a malformed assignment")?;
        let committed = self.client.committed(self.group).await?;
        let positions = self.positions(&partitions, &committed).await?;
        self.printed.clone_from(&positions);
        // For partitions without a committed offset, the first commit records the start position.
        self.committed =
            committed.into_iter().filter(|((topic, _), _)| topic == self.topic).map(|((_, p), o)| (p, o)).collect();
        let mut reader = Reader::new(self.client, self.topic, positions);
        let mut last_heartbeat = Instant::now();
        let mut last_commit = Instant::now();
        while !printer.is_done() {
            let polled = reader.poll(printer).await;
            self.printed.clone_from(reader.positions());
            if let Err(error) = polled {
                // Commit the records already printed from other partitions, to avoid duplicates.
                let _ = self.commit().await;
                return Err(error);
            }
            if last_commit.elapsed() >= COMMIT_INTERVAL {
                self.commit().await?;
                last_commit = Instant::now();
            }
            if last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
                last_heartbeat = Instant::now();
                match self.client.heartbeat(self.group, &self.state).await {
                    Err(error) if error.code() == Some(ResponseError::RebalanceInProgress) => {
                        self.commit().await?;
                        return Ok(GenerationEnd::Rebalance);
                    }
                    other => other?,
                }
                if !reader.is_failing() {
                    self.failing_since = None;
                }
            }
        }
        Ok(GenerationEnd::Done)
    }

    /// Computes the assignments of all members. Runs on the group leader.
    async fn assign(&self, joined: &Joined) -> anyhow::Result<Vec<(String, Bytes)>> {
        let mut subscriptions = BTreeMap::new();
        for (member, metadata) in &joined.members {
            // A member with a malformed subscription gets no partitions, so that the others can proceed.
            subscriptions.insert(member.clone(), Vec::from_iter(decode_topics(metadata).unwrap_or_default()));
        }
        let mut counts = BTreeMap::new();
        for topic in self.client.all_topics().await? {
            counts.insert(topic.name, topic.partitions.len());
        }
        let assigned = assignor::range(&subscriptions, &counts);
        Ok(assigned.into_iter().map(|(member, topics)| (member, encode_assignment(&topics))).collect())
    }

    async fn positions(
        &self,
        partitions: &[i32],
        committed: &BTreeMap<(String, i32), i64>,
    ) -> anyhow::Result<BTreeMap<i32, i64>> {
        let requested = if self.from_beginning { OffsetSpec::Earliest } else { OffsetSpec::Latest };
        let start = known(self.client.offsets(self.topic, requested).await?);
        let position = |partition: &i32| {
            let of_group = committed.get(&(self.topic.to_owned(), *partition)).copied();
            (*partition, of_group.or_else(|| start.get(partition).copied()).unwrap_or(0))
        };
        Ok(partitions.iter().map(position).collect())
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        let is_new = |(partition, offset): &(&i32, &i64)| self.committed.get(partition) != Some(offset);
        let offsets: Vec<OffsetToCommit> = self
            .printed
            .iter()
            .filter(is_new)
            .map(|(partition, offset)| OffsetToCommit {
                topic: self.topic.to_owned(),
                partition: *partition,
                offset: *offset,
            })
            .collect();
        if !offsets.is_empty() {
            self.client.commit(self.group, &self.state, &offsets).await?;
            self.committed.clone_from(&self.printed);
        }
        Ok(())
    }

    async fn leave(&mut self) -> anyhow::Result<()> {
        if self.state.member_id.is_empty() {
            return Ok(());
        }
        let committed = self.commit().await;
        // If this fails, the session expires.
        let _ = self.client.leave(self.group, &self.state).await;
        match committed {
            // The group rebalanced without this member. The new owner of the partitions consumes the records again.
            Err(error) if error.code().is_some() => {
                crate::note!("duolog: failed to commit the last offsets: {error}\n");
                Ok(())
            }
            other => Ok(other?),
        }
    }
}
