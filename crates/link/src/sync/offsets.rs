//! The copying of committed offsets.
//!
//! Invariant: a copy is beyond neither the source's offset nor the mirror's end, so no group skips a record.
//!
//! Deletions are not copied, because a lost permission looks the same. Such a copy is no longer refreshed, and expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_broker::api::{CommittedOffset, GroupId, OffsetCopy, StoredGroup};
use duolog_broker::{Broker, MirrorTopic};
use duolog_kafka_client::{ClientError, ClusterInfo, GroupOffset, ListedGroup};
use duolog_types::limits::OFFSETS_TOPIC;
use duolog_types::{Offset, TimestampMs, TopicId, TopicPartition};
use futures_util::future::join_all;
use kafka_protocol::ResponseError;

use super::problems::Problems;
use super::topics::has_topic;
use crate::LinkError;
use crate::source::Source;

pub(crate) const GROUPS_PER_BATCH: usize = 200;
/// How often a group is read while an open transaction or a concurrent pass changes its offsets.
const ATTEMPTS: usize = 5;
const BACKOFF: Duration = Duration::from_millis(70);

const ACTIVE_HERE: &str = "has members in this cluster, so the source's offsets are not copied";
const ACTIVE_AT_SOURCE: &str =
    "still has members at the source; what they consume after the promotion is delivered again here";
const COMMITTED_HERE: &str = "keeps the offsets that were committed in this cluster; to follow the source again, delete the group here before the promotion";
const IN_BOTH: &str = "runs at the source, and has also consumed here, so it would skip or repeat records after a promotion: give trial consumers another group id, and delete the group here";
const UNSTABLE: &str = "an open transaction at the source is committing offsets; wait until it ends";
const CONTENDED: &str = "the offsets in this cluster changed while they were copied; try again";

/// The outcome of a pass.
#[derive(Debug, Default)]
pub(crate) struct OffsetSync {
    /// The groups that follow the source in at least one partition.
    pub(crate) groups: usize,
    /// Why offsets may be missing or out of date.
    pub(crate) failures: Vec<String>,
    /// The groups that are left alone, or still run at the source.
    pub(crate) notes: Vec<String>,
}

/// Makes one pass. `ends` has the committed end of each partition, or `None` to leave it out. An unchanged copy is stored
/// again at the age `refresh`.
pub(crate) async fn sync(
    broker: &Broker,
    source: &Source,
    ends: &[(MirrorTopic, Vec<Option<Offset>>)],
    refresh: Duration,
) -> Result<OffsetSync, LinkError> {
    let mut topics = BTreeMap::new();
    for (topic, ends) in ends.iter().filter(|(topic, _)| !topic.mirror.is_fenced) {
        topics
            .insert(topic.name.clone(), Target { id: topic.id, source_id: topic.mirror.source_id, ends: ends.clone() });
    }
    if topics.is_empty() || source.link.groups.is_empty() {
        return Ok(OffsetSync::default());
    }
    let cluster = source.cluster(Some(&[OFFSETS_TOPIC.to_owned()])).await?;
    let mut failures = Vec::new();
    if let Some(Ok(topic)) = cluster.topics.get(OFFSETS_TOPIC)
        && topic.partitions.iter().any(|partition| partition.leader.is_none())
    {
        failures.push(format!(
            "some groups are not listed, because a partition of the source's {OFFSETS_TOPIC} has no leader"
        ));
    }
    let mut pass = Pass {
        broker,
        source,
        topics,
        refresh,
        followed: BTreeSet::new(),
        failures: Problems::default(),
        notes: Problems::default(),
    };
    for (node, groups) in selected_groups(source, &cluster).await {
        if let Err(error) = pass.copy_node(node, groups).await {
            failures.push(format!("cannot copy the offsets of the groups on the source's node {node}: {error}"));
        }
    }
    failures.extend(pass.failures.lines("group"));
    Ok(OffsetSync { groups: pass.followed.len(), failures, notes: pass.notes.lines("group") })
}

/// The groups of one node of the source.
type Listing = Result<Vec<ListedGroup>, ClientError>;

/// The groups that match the link's patterns, by the node that coordinates them.
pub(crate) async fn selected_groups(source: &Source, cluster: &ClusterInfo) -> Vec<(i32, Listing)> {
    let requests: Vec<_> = cluster.nodes.keys().map(|node| source.client.groups_at(*node)).collect();
    let mut listings = join_all(requests).await;
    for groups in listings.iter_mut().flatten() {
        groups.retain(|group| source.selects_group(&group.name));
    }
    cluster.nodes.keys().copied().zip(listings).collect()
}

/// A mirror that gets offsets.
struct Target {
    id: TopicId,
    source_id: Option<TopicId>,
    ends: Vec<Option<Offset>>,
}

struct Pass<'a> {
    broker: &'a Broker,
    source: &'a Source,
    topics: BTreeMap<String, Target>,
    refresh: Duration,
    followed: BTreeSet<String>,
    failures: Problems,
    notes: Problems,
}

/// One attempt at a batch of groups.
#[derive(Default)]
struct Attempt {
    copies: BTreeMap<GroupId, Vec<OffsetCopy>>,
    /// The names of the topics of `copies`.
    topics: BTreeSet<String>,
    /// The groups to read again, with the reason.
    unsettled: BTreeMap<String, &'static str>,
}

impl Pass<'_> {
    async fn copy_node(&mut self, node: i32, groups: Listing) -> Result<(), LinkError> {
        let mut groups = groups?;
        groups.retain(|group| group.protocol_type != "share");
        let mut unsettled = BTreeMap::new();
        for number in 0..ATTEMPTS {
            if number > 0 {
                tokio::time::sleep(BACKOFF).await;
            }
            unsettled.clear();
            for batch in groups.chunks(GROUPS_PER_BATCH) {
                let mut attempt = self.read(node, batch).await?;
                self.write(&mut attempt).await?;
                unsettled.append(&mut attempt.unsettled);
            }
            groups.retain(|group| unsettled.contains_key(&group.name));
            if groups.is_empty() {
                break;
            }
        }
        for (group, reason) in unsettled {
            self.failures.add(&group, reason);
        }
        Ok(())
    }

    async fn read(&mut self, node: i32, groups: &[ListedGroup]) -> Result<Attempt, LinkError> {
        let names: Vec<String> = groups.iter().map(|group| group.name.clone()).collect();
        let ids: Vec<GroupId> = names.iter().cloned().map(GroupId).collect();
        // This cluster is read first, so that the compare-and-set fails if a later pass overtakes this one.
        let stored = self.broker.groups().stored_groups(ids).await;
        let fetched = self.source.client.group_offsets_at(node, &names).await?;
        let mut attempt = Attempt::default();
        for (group, offsets) in groups.iter().zip(fetched) {
            let name = &group.name;
            match (offsets, &stored[&GroupId(name.clone())]) {
                (Ok(offsets), Ok(stored)) => self.plan(group, offsets, stored, &mut attempt),
                (Ok(_), Err(error)) => {
                    self.failures.add(name, format!("cannot read the offsets in this cluster: {error}"))
                }
                (Err(error), _) => {
                    if let Some(message) = unreadable_offsets(&error) {
                        self.failures.add(name, message);
                    }
                }
            }
        }
        Ok(attempt)
    }

    fn plan(&mut self, group: &ListedGroup, offsets: Vec<GroupOffset>, stored: &StoredGroup, attempt: &mut Attempt) {
        let (name, now) = (&group.name, self.broker.clock().now());
        for offset in offsets {
            let Some((partition, end)) = self.locate(&offset) else { continue };
            let end = if self.broker.mirrors().injected_bugs().uncapped_offsets() { Offset(i64::MAX) } else { end };
            let seen = stored.offsets.get(&partition);
            if group.has_members {
                self.notes.add(name, ACTIVE_AT_SOURCE);
            }
            let has_moved = stored.is_active || seen.is_some_and(|seen| !seen.is_copied());
            match offset.error {
                _ if has_moved && group.has_members => self.failures.add(name, IN_BOTH),
                _ if stored.is_active => self.notes.add(name, ACTIVE_HERE),
                _ if seen.is_some_and(|seen| !seen.is_copied()) => self.notes.add(name, COMMITTED_HERE),
                Some(ResponseError::UnstableOffsetCommit) => _ = attempt.unsettled.insert(name.clone(), UNSTABLE),
                Some(code) => self.failures.add(name, format!("cannot read an offset at the source: {code}")),
                None if offset.offset < 0 => {}
                None => {
                    self.followed.insert(name.clone());
                    if let Some((to, metadata)) = next_copy(&offset, end, seen, now, self.refresh) {
                        let copy = OffsetCopy { partition, seen: seen.cloned(), offset: to, metadata };
                        attempt.copies.entry(GroupId(name.clone())).or_default().push(copy);
                        attempt.topics.insert(offset.topic);
                    }
                }
            }
        }
    }

    /// The mirror's partition and its end.
    fn locate(&self, offset: &GroupOffset) -> Option<(TopicPartition, Offset)> {
        let (target, partition) = (self.topics.get(&offset.topic)?, u32::try_from(offset.partition).ok()?);
        Some((TopicPartition { topic: target.id, partition }, (*target.ends.get(partition as usize)?)?))
    }

    async fn write(&mut self, attempt: &mut Attempt) -> Result<(), LinkError> {
        if attempt.copies.is_empty() {
            return Ok(());
        }
        // Offsets are read by name, so they may be those of a recreated topic.
        let names = Vec::from_iter(std::mem::take(&mut attempt.topics));
        let cluster = self.source.cluster(Some(&names)).await?;
        let mut copies = Vec::from_iter(std::mem::take(&mut attempt.copies));
        for name in names.iter().filter(|name| !has_topic(&cluster, name, self.topics[*name].source_id)) {
            for (group, offsets) in &mut copies {
                let count = offsets.len();
                offsets.retain(|copy| copy.partition.topic != self.topics[name].id);
                if offsets.len() < count {
                    let message = format!(
                        "the offsets in {name:?} are not copied, because the source no longer lists the mirrored topic"
                    );
                    self.failures.add(&group.0, message);
                }
            }
        }
        for (GroupId(group), result) in self.broker.groups().copy_offsets(copies).await {
            match result {
                Ok(true) => {}
                Ok(false) => _ = attempt.unsettled.insert(group, CONTENDED),
                Err(error) => self.failures.add(&group, format!("cannot store the offsets: {error}")),
            }
        }
        Ok(())
    }
}

/// The message for a group whose offsets cannot be read; `None` if it was just deleted.
pub(crate) fn unreadable_offsets(error: &ClientError) -> Option<String> {
    match error.code() {
        Some(ResponseError::GroupIdNotFound) => None,
        Some(ResponseError::GroupAuthorizationFailed) => Some(
            "the link's user may not read the offsets: grant it DESCRIBE on the group at the source, or use --exclude-groups".to_owned(),
        ),
        _ => Some(format!("cannot read the offsets at the source: {error}")),
    }
}

/// The offset and the metadata to store; `None` if the copy `seen` stays.
fn next_copy(
    source: &GroupOffset,
    end: Offset,
    seen: Option<&CommittedOffset>,
    now: TimestampMs,
    refresh: Duration,
) -> Option<(Offset, String)> {
    let offset = Offset(source.offset).min(end);
    // Metadata describes its own offset. At an earlier one, it could make a consumer drop records.
    let metadata = if offset.0 == source.offset { source.metadata.as_str() } else { "" };
    let stays = seen.is_some_and(|seen| {
        let is_current = seen.offset == offset && seen.metadata == metadata && now < seen.commit_timestamp + refresh;
        let knew_later_end = end < seen.offset && seen.offset.0 <= source.offset;
        is_current || knew_later_end
    });
    (!stays).then(|| (offset, metadata.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mirror ends at 10. A copy is refreshed after 100 ms.
    #[test]
    fn a_copy_is_capped_and_written_only_when_needed() {
        for (case, offset, seen, age_ms, expected) in [
            ("first", 7, None, 0, Some((7, "m"))),
            ("at the end", 10, Some((10, "")), 0, Some((10, "m"))),
            ("beyond the end", 15, None, 0, Some((10, ""))),
            ("still beyond the end", 16, Some((10, "")), 0, None),
            ("unchanged", 7, Some((7, "m")), 99, None),
            ("refreshed", 7, Some((7, "m")), 100, Some((7, "m"))),
            ("reset", 2, Some((7, "m")), 0, Some((2, "m"))),
            ("stale end", 15, Some((15, "m")), 0, None),
            ("reset with a stale end", 12, Some((15, "m")), 0, Some((10, ""))),
        ] {
            let source =
                GroupOffset { topic: "t".to_owned(), partition: 0, offset, metadata: "m".to_owned(), error: None };
            let seen =
                seen.map(|(at, metadata)| CommittedOffset::copied(Offset(at), metadata.to_owned(), TimestampMs(0)));
            let copy = next_copy(&source, Offset(10), seen.as_ref(), TimestampMs(age_ms), Duration::from_millis(100));
            assert_eq!(copy.as_ref().map(|(at, metadata)| (at.0, metadata.as_str())), expected, "{case}");
        }
    }
}
