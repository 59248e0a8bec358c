//! The node that leads a backup. It drives one replica of each broker group through the steps of [`source`].
//!
//! The replicas take their checkpoints first, and then advance them to the [`cut`]. So all broker groups are from the same instant.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_bucket::{Bucket, Objects};
use duolog_raft::transport::codec::proto::BackupMessage;
use duolog_types::bucket::{BackupSummary, ObjectId, ObjectRef};
use duolog_types::topology::{BROKER_GROUPS_MAX, Member};
use duolog_types::{BrokerGroupId, LogIndex, NodeId, Term, TimestampMs};
use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status};

use super::draft::{Base, Draft};
use super::manifest::list_intact;
use super::published::{STANDALONE_PREFIX, delete_all};
use super::source::{self, Begin, Messages, Reply, Step, Uploaded};
use super::upload::Work;
use super::{
    BackupRequest, GroupManifest, Manifest, NO_BUCKET, Progress, WrittenBackup, copy_tiered, cut, describe_lost_tiered,
    quorum, read_manifest, size_bytes, to_json,
};
use crate::admin::recovery::rules;
use crate::control::Shared;

/// The cleaners pause after a round of uploads that was this small.
const LAST_ROUND_BYTES: u64 = 64 << 20;

/// See [`crate::Cluster::write_backup`].
pub(crate) async fn write(
    shared: &Arc<Shared>,
    request: BackupRequest,
    progress: &Progress,
) -> io::Result<WrittenBackup> {
    let BackupRequest { epoch, bases, draft, corrupt, with_uncommitted, urgent_after } = request;
    let bucket = shared.options.bucket.as_ref().ok_or_else(|| io::Error::other(NO_BUCKET))?;
    let cluster_id =
        shared.identity.get().cluster_id.ok_or_else(|| io::Error::other("this node has not joined a cluster yet"))?;
    let prefix =
        if with_uncommitted { format!("{STANDALONE_PREFIX}{}", uuid::Uuid::new_v4()) } else { cluster_id.clone() };
    let omitted = if with_uncommitted { Vec::new() } else { quorum::groups_without(shared).await };
    let mut manifests: Vec<(String, Manifest)> = Vec::new();
    for base in bases {
        if base.prefix == prefix {
            manifests.extend(read_base(bucket, &base).await?.map(|manifest| (base.id, manifest)));
        }
    }
    let objects = bucket.objects(&prefix);
    let reusable = manifests
        .iter()
        .flat_map(|(_, base)| base.states_and_packs())
        .chain(draft.objects())
        .map(|object| object.id)
        .collect();
    let backup = Backup {
        shared,
        bucket,
        objects,
        cluster_id,
        prefix,
        epoch,
        bases: manifests,
        draft,
        corrupt,
        reusable,
        omitted,
        with_uncommitted,
        urgent_after,
        progress,
    };
    let written = backup.write().await;
    if written.is_err() && with_uncommitted {
        // No garbage collection covers this prefix. The first error has the cause.
        let _ = delete_all(&backup.objects).await;
    }
    written
}

/// The manifest of the previous backup, unless the bucket has lost it.
async fn read_base(bucket: &Bucket, base: &BackupSummary) -> io::Result<Option<Manifest>> {
    match read_manifest(bucket, base).await {
        Err(error) if error.is_lost() => {
            tracing::warn!(backup = base.id, %error, "the previous backup is unreadable; uploading everything");
            Ok(None)
        }
        manifest => Ok(Some(manifest?)),
    }
}

struct Backup<'a> {
    shared: &'a Arc<Shared>,
    bucket: &'a Bucket,
    /// The objects under `prefix`.
    objects: Objects,
    cluster_id: String,
    prefix: String,
    epoch: u64,
    /// With their ids, newest first.
    bases: Vec<(String, Manifest)>,
    draft: Draft,
    corrupt: BTreeSet<ObjectId>,
    /// The objects of the bases, and those that the draft had at the start.
    reusable: BTreeSet<ObjectId>,
    /// The data groups without a quorum.
    omitted: Vec<BrokerGroupId>,
    with_uncommitted: bool,
    urgent_after: Option<Duration>,
    progress: &'a Progress,
}

impl Backup<'_> {
    async fn write(&self) -> io::Result<WrittenBackup> {
        let before = self.shared.topology();
        let mut parts = self.begin().await?;
        self.upload_packs(&mut parts).await?;
        // Each part takes a lock. The order prevents a deadlock with another backup.
        for part in &mut parts {
            part.step(Step::PauseCleaner, self.progress).await?;
        }
        try_join_all(parts.iter_mut().map(|part| part.step(Step::Checkpoint, self.progress))).await?;
        let taken_at = self.shared.clock.now();
        let cut = self.cut(parts.iter().map(|part| part.group).collect()).await?;
        let finished = parts.iter_mut().zip(cut).map(|(part, last)| part.step(Step::Finish { last }, self.progress));
        let uploaded: Vec<Uploaded> = try_join_all(finished).await?.into_iter().flatten().collect();
        let after = self.shared.topology();
        if after.splits.intent != before.splits.intent || after.splits.children != before.splits.children {
            return Err(overlaps_split());
        }
        let (mut manifest, mut warnings) = self.assemble(uploaded)?;
        if self.with_uncommitted {
            let lost =
                copy_tiered(&manifest, &self.bucket.objects(&self.cluster_id), &self.objects, self.progress).await?;
            warnings.extend(describe_lost_tiered(&lost));
            manifest.groups.iter_mut().for_each(|group| group.tiered.retain(|object| !lost.0.contains_key(&object.id)));
        }
        // This also finds a node that has uploaded to another bucket.
        warnings.extend(describe_lost_tiered(&manifest.check_presence(&self.objects, &self.corrupt).await?));
        let object = self.objects.upload(self.epoch, vec![to_json(&manifest)]).await?;
        // Some of the expected batches may have died before their turn.
        self.progress.total_bytes.store(self.progress.done_bytes.load(Ordering::Relaxed), Ordering::Relaxed);
        let summary = self.summarize(&manifest, object, taken_at, warnings);
        Ok(WrittenBackup { summary, bases_before_rebuild: self.bases_before_rebuild(&manifest) })
    }

    fn bases_before_rebuild(&self, manifest: &Manifest) -> Vec<String> {
        let is_rebuilt = |old: &GroupManifest| {
            manifest.group(old.broker_group).is_some_and(|new| rules::is_between(Term(old.term), Term(new.term)))
        };
        self.bases.iter().filter(|(_, base)| base.groups.iter().any(is_rebuilt)).map(|(id, _)| id.clone()).collect()
    }

    /// Begins with a replica of each broker group that has one, ascending.
    async fn begin(&self) -> io::Result<Vec<Part>> {
        let Self { shared, epoch, with_uncommitted, .. } = *self;
        let listed = list_intact(&self.objects, &self.corrupt).await?;
        // A node that has restarted without a quorum may not know all groups.
        let count = if with_uncommitted { BROKER_GROUPS_MAX } else { shared.topology().groups.len().max(1) as u32 };
        let groups = (0..count).map(BrokerGroupId).filter(|group| !self.omitted.contains(group));
        let groups = Vec::from_iter(groups).into_iter();
        let sources = join_all(groups.clone().map(|group| self.choose_source(group))).await;
        let mut parts = Vec::new();
        for (group, source) in groups.zip(sources) {
            let begin = Begin {
                group,
                prefix: self.prefix.clone(),
                epoch,
                with_uncommitted,
                urgent_after: self.urgent_after,
                base: self.base_of(group, &listed),
            };
            match source {
                Some((node, member)) => {
                    parts.push(Part::begin(shared, node, &member, begin, self.draft.clone()).await?)
                }
                None if with_uncommitted && !group.is_system() => {}
                None => return Err(no_replica(group)),
            }
        }
        Ok(parts)
    }

    /// The part of a broker group in the newest base that has it.
    fn previous(&self, group: BrokerGroupId) -> Option<&GroupManifest> {
        self.bases.iter().find_map(|(_, base)| base.group(group))
    }

    fn base_of(&self, group: BrokerGroupId, listed: &BTreeMap<ObjectId, u64>) -> Base {
        let previous = self.previous(group).map(|base| {
            let parts = base.state.iter().flat_map(|file| &file.parts).copied().collect();
            Base { term: Term(base.term), applied_next: base.index + 1, packs: base.packs.clone(), parts }
        });
        let mut bases = previous.into_iter().chain(self.draft.of(group));
        let mut base = bases.next().unwrap_or_default();
        bases.for_each(|drafted| base.merge(drafted));
        base.retain_listed(listed);
        base
    }

    /// Prefers a replica that is in sync and does not move away. Among those it prefers the previous one, whose state files the bucket
    /// has, and then a follower. With `with_uncommitted`, the newest log comes first, because it has every committed entry that the
    /// others have (Raft §5.4.1).
    async fn choose_source(&self, group: BrokerGroupId) -> Option<(NodeId, Member)> {
        let Self { shared, with_uncommitted, .. } = *self;
        let members = shared.members();
        let in_sync = shared.route(group).in_sync;
        let topology = shared.topology();
        let statuses = join_all(members.iter().map(|(node, member)| shared.query_status(group, *node, member))).await;
        let target = topology.groups.get(&group).map(|placement| placement.target()).unwrap_or_default();
        let previous = self.previous(group).map(|base| base.node_id);
        let ranked = members.into_iter().zip(statuses).filter_map(|((node, member), status)| {
            let status = status?;
            let last = status.last?;
            let is_in_sync = in_sync.contains(&node);
            // The order of the replicas differs between the groups, which spreads the work.
            let position = target.iter().position(|replica| replica.node() == node);
            let log = (with_uncommitted || !is_in_sync).then_some((last.term, last.index));
            let is_preferred = if with_uncommitted { node == shared.node_id() } else { Some(node) == previous };
            let rank =
                (is_in_sync && !with_uncommitted, log, position.is_some(), is_preferred, !status.is_leader, position);
            Some((rank, node, member))
        });
        ranked.max().map(|(_, node, member)| (node, member))
    }

    /// Uploads batches while the cleaners run, until little is left or the producers nearly keep up.
    async fn upload_packs(&self, parts: &mut [Part]) -> io::Result<()> {
        let mut previous_bytes = u64::MAX;
        loop {
            let before = self.progress.done_bytes.load(Ordering::Relaxed);
            try_join_all(parts.iter_mut().map(|part| part.step(Step::Packs, self.progress))).await?;
            let bytes = self.progress.done_bytes.load(Ordering::Relaxed) - before;
            if bytes <= LAST_ROUND_BYTES || bytes > previous_bytes / 4 * 3 {
                return Ok(());
            }
            previous_bytes = bytes;
        }
    }

    /// The last entry of each group in the backup. Without a quorum there is no cut.
    async fn cut(&self, groups: Vec<BrokerGroupId>) -> io::Result<Vec<Option<LogIndex>>> {
        if self.with_uncommitted {
            return Ok(vec![None; groups.len()]);
        }
        let mut cut = cut::take(self.shared, &groups).await?;
        if self.shared.system().injected_bugs().uneven_cut() {
            cut.splice(..2, cut::take(self.shared, &groups[..2]).await?);
        }
        Ok(cut.into_iter().map(Some).collect())
    }

    /// Fails if a split may have left a partition in neither group. If the parent of a decided split is missing, so is its
    /// child, which this returns.
    fn check_splits(&self, uploaded: &[Uploaded]) -> io::Result<Option<BrokerGroupId>> {
        let Some(Uploaded { splits, new_child, .. }) = uploaded.first() else { return Ok(None) };
        for part in uploaded {
            let id = part.manifest.broker_group;
            // Without a cut, a data group can be ahead of the catalog.
            let is_ahead = new_child.is_some_and(|child| id > child)
                || self.with_uncommitted && part.last_child.is_some_and(|child| !splits.children.contains_key(&child));
            if is_ahead || splits.intent.as_ref().is_some_and(|intent| id == intent.parent || id == intent.child) {
                return Err(overlaps_split());
            }
        }
        Ok(splits.intent.as_ref().map(|intent| intent.child))
    }

    fn assemble(&self, uploaded: Vec<Uploaded>) -> io::Result<(Manifest, Vec<String>)> {
        let missing_child = self.check_splits(&uploaded)?;
        let counts = uploaded.iter().map(|part| part.broker_groups.max(part.manifest.broker_group.0 + 1));
        let broker_groups = counts.chain(missing_child.map(|child| child.0 + 1)).max().unwrap_or(0);
        let mut warnings: Vec<_> = uploaded.iter().flat_map(|part| &part.warnings).cloned().collect();
        let groups = uploaded.into_iter().map(|part| part.manifest).collect();
        let manifest = Manifest {
            feature_level: self.shared.identity.level(),
            cluster_id: self.cluster_id.clone(),
            replication_factor: Some(self.shared.topology().replication_factor).filter(|factor| *factor > 0),
            broker_groups,
            groups,
        };
        for id in manifest.missing_groups() {
            let cause = if self.omitted.contains(&id) {
                "it has no quorum"
            } else if Some(id) == missing_child {
                "it is splitting off a missing group"
            } else if self.with_uncommitted {
                "no replica responds"
            } else {
                return Err(io::Error::other(format!("broker group {id} was added during the backup; retry")));
            };
            warnings.push(format!(
                "broker group {id}: MISSING, because {cause}; a restore needs --accept-loss, and leaves it empty"
            ));
        }
        Ok((manifest, warnings))
    }

    fn summarize(
        &self,
        manifest: &Manifest,
        object: ObjectRef,
        taken_at: TimestampMs,
        warnings: Vec<String>,
    ) -> BackupSummary {
        let objects = manifest.states_and_packs();
        let time = jiff::Timestamp::from_millisecond(taken_at.0).unwrap_or_default();
        BackupSummary {
            id: format!("{}-{:06x}", time.strftime("%Y%m%d-%H%M%S"), object.id.random & 0xff_ffff),
            cluster_name: self.shared.options.cluster_name.clone(),
            prefix: self.prefix.clone(),
            taken_at,
            manifest: object,
            feature_level: manifest.feature_level,
            size_bytes: size_bytes(&objects),
            uploaded_bytes: objects
                .iter()
                .filter(|object| !self.reusable.contains(&object.id))
                .map(|object| object.size_bytes)
                .sum(),
            tiered_bytes: size_bytes(&manifest.tiered()),
            with_uncommitted: self.with_uncommitted,
            warnings,
            missing_groups: manifest.missing_groups(),
            is_adopted: false,
        }
    }
}

fn overlaps_split() -> io::Error {
    io::Error::other(
        "the backup overlaps the split of a broker group; retry when it has ended. If it lacks a quorum, see duolog cluster recover",
    )
}

fn no_replica(group: BrokerGroupId) -> io::Error {
    io::Error::other(format!(
        "no replica of broker group {group} has responded; check duolog cluster status, and retry. If they are lost, use --with-uncommitted"
    ))
}

/// The replica that provides a broker group. It stops when this is dropped.
struct Part {
    group: BrokerGroupId,
    node: NodeId,
    steps: mpsc::UnboundedSender<BackupMessage>,
    replies: Messages,
    draft: Draft,
}

fn failed(group: BrokerGroupId, node: NodeId) -> impl Fn(Status) -> io::Error {
    move |status| io::Error::other(format!("broker group {group} from node {node}: {}", status.message()))
}

impl Part {
    async fn begin(shared: &Shared, node: NodeId, member: &Member, begin: Begin, draft: Draft) -> io::Result<Self> {
        let group = begin.group;
        let (steps, later) = mpsc::unbounded_channel();
        let messages = futures_util::stream::iter([source::encode(&begin)]).chain(UnboundedReceiverStream::new(later));
        let replies = if node == shared.node_id() {
            source::serve(shared, messages.map(Ok).boxed()).await
        } else {
            let mut request = Request::new(messages);
            shared.identity.sign(&mut request, node, &member.incarnation);
            // A long list of objects must not delay the votes on the shared connection.
            let mut client = shared.dialer.open(shared.dialer.address(node, member));
            client.back_up(request).await.map(|response| response.into_inner().boxed())
        };
        Ok(Self { group, node, steps, replies: replies.map_err(failed(group, node))?, draft })
    }

    async fn step(&mut self, step: Step, progress: &Progress) -> io::Result<Option<Uploaded>> {
        // If the source has failed, its stream has the cause.
        let _ = self.steps.send(source::encode(&step));
        loop {
            match source::receive(&mut self.replies).await.map_err(failed(self.group, self.node))? {
                Reply::Progress(Work::Found(bytes)) => progress.expect(bytes),
                Reply::Progress(Work::Done(bytes)) => progress.advance(bytes),
                Reply::Progress(Work::Stored(uploaded)) => self.draft.record(self.group, uploaded),
                Reply::Done(uploaded) => return Ok(uploaded.map(|uploaded| *uploaded)),
            }
        }
    }
}
