//! Commits that wait for their records.
//!
//! An application writes its output, and then commits its input. So a commit is stored only when the mirrors have everything that
//! the source had when the commit was read. Otherwise an input could count as processed after a fail-over, and have no output.
//!
//! ```text
//!  read the commits ─▶ list the topics ─▶ read their high watermarks ─▶ every mirror reaches them ─▶ released
//! ```
//!
//! Last stable offsets would miss the output behind an open transaction.

use std::collections::BTreeMap;

use duolog_admin_api::MirrorState;
use duolog_broker::Broker;
use duolog_types::TopicId;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::commits::{CommitMap, Commits};
use super::late_writes::LateWrites;
use super::topics;
use crate::LinkError;
use crate::copy::status::Mirrors;
use crate::problems::Problems;
use crate::source::Source;

const BLOCKS: &str = "no newer commit of any group is copied while its mirror is missing or stopped, or was promoted and may have late writes, because it may hold their output: repair the mirror, or add it to the pattern of `duolog link alter --exclude-topics`";

pub(crate) struct Candidate {
    commits: Released,
    /// When the ends were read.
    read_at: Instant,
    /// By topic.
    ends: BTreeMap<String, Ends>,
    /// The promoted topics of which the source may have further records. Those are never copied.
    late: Vec<String>,
}

/// The high watermarks of a topic at the source.
struct Ends {
    id: Option<TopicId>,
    /// By partition; `None` if the source has lost the topic of a mirror.
    offsets: Option<Vec<i64>>,
}

/// Commits that may be stored. Only a [`Candidate`] has any.
#[derive(Default)]
pub(crate) struct Released {
    advances: CommitMap,
    /// When they were read, if the read had all groups.
    pub(super) complete_at: Option<Instant>,
}

impl Released {
    pub(super) fn advances(&self) -> &CommitMap {
        &self.advances
    }
}

/// The topics that a candidate waits for, by name.
#[derive(Default)]
pub(crate) struct Awaited {
    pub(crate) lagging: Vec<String>,
    /// Their mirrors are missing or stopped, so their ends may never be reached.
    pub(super) blocked: Vec<String>,
    /// Whether the source has lost offsets below the ends before they were copied.
    is_truncated: bool,
}

impl Awaited {
    /// Whether the candidate is released if the link continues.
    pub(super) fn is_reachable(&self) -> bool {
        self.blocked.is_empty() && !self.is_truncated
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Problems::default();
        self.blocked.iter().for_each(|name| problems.add(name, BLOCKS));
        problems.lines("topic")
    }
}

impl Candidate {
    /// `late` must not have been read before `commits`.
    pub(crate) async fn read(
        broker: &Broker,
        source: &Source,
        commits: &Commits,
        late: &mut LateWrites,
    ) -> Result<Self, LinkError> {
        let advances = commits.advances();
        let bugs = broker.mirrors().injected_bugs();
        let is_free = advances.is_empty() || bugs.early_offset_copies() || bugs.uncapped_offsets();
        let ends = if is_free { BTreeMap::new() } else { read_ends(broker, source).await? };
        let late = if is_free { Vec::new() } else { read_late(broker, source, late).await? };
        let complete_at = commits.failures.is_empty().then_some(commits.read_at);
        Ok(Self { commits: Released { advances, complete_at }, read_at: Instant::now(), ends, late })
    }

    /// Drops the commits that a group has rewound since, and the topics whose promotion has begun.
    pub(super) fn update(&mut self, commits: &Commits, is_promoted: impl Fn(&str) -> bool) {
        self.ends.retain(|name, _| !is_promoted(name));
        self.commits.advances.retain(|key, commit| {
            let current = commits.entries.get(key).and_then(|entry| entry.source.as_ref());
            current.is_none_or(|current| current.offset >= commit.offset)
        });
    }

    /// Takes the commits, if the mirrors have reached all ends.
    pub(crate) fn release(&mut self, mirrors: &Mirrors) -> Result<Released, Awaited> {
        let mut awaited = Awaited { blocked: self.late.clone(), ..Awaited::default() };
        for (name, ends) in &self.ends {
            let followed = mirrors.by_name.get(name).filter(|(topic, partitions)| {
                topic.mirror.source_id.is_none_or(|id| ends.id == Some(id))
                    && partitions.iter().all(|status| status.state != MirrorState::Stopped)
            });
            let (Some((_, partitions)), Some(offsets)) = (followed, &ends.offsets) else {
                awaited.blocked.push(name.clone());
                continue;
            };
            let copied = |number: usize| mirrors.confirmed_end(partitions.get(number)?, self.read_at);
            let is_lost =
                |(number, end): (usize, &i64)| copied(number).is_some() && partitions[number].source_end < Some(*end);
            awaited.is_truncated |= offsets.iter().enumerate().any(is_lost);
            if offsets.iter().enumerate().any(|(number, end)| copied(number) < Some(*end)) {
                awaited.lagging.push(name.clone());
            }
        }
        match awaited.lagging.is_empty() && awaited.blocked.is_empty() {
            true => Ok(std::mem::take(&mut self.commits)),
            false => Err(awaited),
        }
    }
}

async fn read_late(broker: &Broker, source: &Source, late: &mut LateWrites) -> Result<Vec<String>, LinkError> {
    let mut names = Vec::new();
    for (name, count) in late.get(broker, source).await? {
        if source.selects_name(name) && count.as_ref().map_err(LinkError::clone)?.offsets != Some(0) {
            names.push(name.clone());
        }
    }
    Ok(names)
}

async fn read_ends(broker: &Broker, source: &Source) -> Result<BTreeMap<String, Ends>, LinkError> {
    let mut names = topics::selected(broker, source).await?;
    // The listing of one node may be stale.
    let mirrors = broker.mirrors().topics(&source.link.name).into_iter();
    names.extend(
        mirrors.filter(|topic| !topic.mirror.is_fenced && source.selects_name(&topic.name)).map(|topic| topic.name),
    );
    let mut all = BTreeMap::new();
    for (name, bounds) in source.client.bounds(&Vec::from_iter(names)).await? {
        let ends = match bounds {
            Ok(bounds) => {
                Ends { id: bounds.id, offsets: Some(bounds.partitions.iter().map(|of| of.high_watermark).collect()) }
            }
            Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => {
                Ends { id: None, offsets: None }
            }
            Err(error) => return Err(error.into()),
        };
        all.insert(name, ends);
    }
    Ok(all)
}
