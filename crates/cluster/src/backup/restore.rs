//! Fills an empty data directory with the node's replicas of a restored cluster.
//!
//! ```text
//!  restoring.json ─▶ replicas ─▶ replicas.json ─▶ the node's object in the bucket ─▶ rename to node.json
//! ```
//!
//! Invariant: only one data directory runs with an incarnation of the plan. A second one would have forgotten its votes.
//!
//! A restored replica looks as if it had just installed a snapshot. The batches are in packs, and the Raft log starts above them with a
//! membership entry. In the system group, a new topology, a new bucket state, a skip of producer ids and a pause of expiry follow. In a data group, an
//! entry follows that aborts ongoing Kafka transactions and fences their producers. These entries depend only on the plan and the backup,
//! so all replicas get the same. The restore applies them, so no node ever sees the old topology.
//!
//! An interrupted restore of the same plan keeps its published packs and the intact parts of its state files. It repeats all else.
//!
//! A group that the backup lacks starts empty, like one that was rebuilt without a survivor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fs, io};

use duolog_bucket::Objects;
use duolog_commit_log::{CommitLog, PackWriter};
use duolog_node::files;
use duolog_node::identity::NodeFile;
use duolog_raft::storage::copy::{finish_pack, write_page};
use duolog_raft::storage::log_store::{ProgressObserver, encode_vote, flushed};
use duolog_raft::storage::state_dir::{ReplicatedState, write_current};
use duolog_raft::storage::state_machine::applied_entry;
use duolog_raft::transport::codec::proto::ProbeReply;
use duolog_raft::transport::codec::to_log_entry;
use duolog_raft::transport::dialer::Dialer;
use duolog_raft::types::type_config::{Proposal, RaftEntry, RaftMembership, RaftPayload, RaftVote, raft_log_id};
use duolog_state::command::{CatalogCommand, Command, LossCommand, SplitCommand, TransactionCommand};
use duolog_types::bucket::BucketState;
use duolog_types::topology::{BROKER_GROUPS_MAX, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, Incarnation, LogIndex, ProducerId, Term, TimestampMs};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use crate::backup::plan::Plan;
use crate::backup::upload::file_sizes;
use crate::backup::{GroupManifest, Manifest, NO_BUCKET, Pack, TRANSFERS_MAX, get_optional, read_manifest};
use crate::control::peers::discovery::probe_members;
use crate::options::{ClusterOptions, PrepareReplica};
use crate::replica_list::{self, ReplicaList, remove_files};

/// The future `node.json`.
const PENDING: &str = NodeFile::RESTORING;
const FIRST_STATE: &str = "db-1";
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// In a backup without a quorum, the catalog's bucket epoch may be behind that of a data group.
const SKIPPED_EPOCHS: u64 = 1 << 20;

/// Restores the locked data directory if it is empty and [`ClusterOptions::restore`] is set. Blocks, because nothing else runs yet.
pub(crate) async fn run(options: &ClusterOptions, prepare: &PrepareReplica, dialer: &Dialer) -> io::Result<()> {
    let [pending, node_file, list] = [PENDING, "node.json", replica_list::FILE].map(|name| options.data_dir.join(name));
    let interrupted = files::read_json::<NodeFile>(&pending)?;
    let Some(cluster_id) = &options.restore else {
        let unfinished = "data_dir holds an unfinished restore: set bucket.restore again, or empty the directory";
        return interrupted.map_or(Ok(()), |_| Err(io::Error::other(unfinished)));
    };
    if let Some(file) = files::read_json::<NodeFile>(&node_file)? {
        return file.cluster_id.filter(|own| own != cluster_id).map_or(Ok(()), |own| {
            let reason = format!("data_dir belongs to cluster {own}, not to {cluster_id}: use an empty directory, or remove bucket.restore");
            Err(io::Error::other(reason))
        });
    }
    if interrupted.is_none() && (list.exists() || options.group_dir(BrokerGroupId::SYSTEM).exists()) {
        return Err(io::Error::other("data_dir has replicas but no node.json: use an empty directory"));
    }
    let members = || async {
        let replies = probe_members(options, dialer).await.into_iter();
        replies.filter(|reply| reply.cluster_id == *cluster_id)
    };
    if members().await.any(|member| rules_out_restore(&member, options)) {
        tracing::info!(
            "the restored cluster runs, and does not wait for this node's restore; it joins as an empty node"
        );
        return discard(options);
    }
    let bucket = options.bucket.as_ref().ok_or_else(|| io::Error::other(NO_BUCKET))?;
    let used = Plan::node_key(cluster_id, options.node_id);
    let is_same = interrupted.is_some_and(|file| file.cluster_id == options.restore && file.node_id == options.node_id);
    if !(is_same && list.exists()) {
        if !is_same {
            discard(options)?;
        }
        let plan = match Plan::read(bucket, cluster_id).await {
            // Not every member remembers this node. A group without a leader may still need its restored replica.
            Err(error) if members().await.any(|member| member.knows_all_leaders) => {
                tracing::warn!(%error, "the plan of the restore is unreadable; this node refills from the running cluster");
                return discard(options);
            }
            plan => plan?,
        };
        let bucket = &bucket.patient();
        let is_unused = get_optional(bucket, &used).await?.is_none();
        let Some(node) = plan.topology.nodes.get(&options.node_id).filter(|_| is_unused) else {
            tracing::info!(
                "this node was restored before, or is not in the plan of the restore; it joins as an empty node"
            );
            return discard(options);
        };
        if plan.feature_level.is_legacy() {
            // Another node may have followed it with the earlier build, which writes other entries.
            return Err(io::Error::other(
                "an earlier version has prepared this restore: run `duolog backup restore` again, and start all nodes empty with \
                 the new bucket.restore",
            ));
        }
        let manifest = read_manifest(bucket, &plan.backup).await?;
        let file = NodeFile {
            feature_level: plan.feature_level,
            cluster_id: Some(cluster_id.clone()),
            restored_from: Some(manifest.cluster_id.clone()),
            ..NodeFile::new(&options.cluster_name, options.node_id, Incarnation(node.member.incarnation.clone()))
        };
        files::write_json(&pending, &file)?;
        Restore { options, prepare, objects: bucket.objects(&plan.backup.prefix), plan }
            .write_replicas(&manifest)
            .await?;
    }
    bucket.patient().put(&used, vec!["restored\n".into()]).await?;
    fs::rename(pending, node_file)?;
    tracing::info!(cluster_id, "restored this node's replicas");
    files::sync_dir(&options.data_dir)
}

/// Whether a member has seen this node run, or knows that it is not a member.
fn rules_out_restore(reply: &ProbeReply, options: &ClusterOptions) -> bool {
    let Some(own) = reply.members.iter().find(|member| member.node_id == options.node_id.0) else {
        // A member that is being refilled may not know the others yet.
        return !reply.members.is_empty();
    };
    reply.directories.as_ref().is_some_and(|known| {
        known.peers.iter().any(|peer| peer.incarnation == own.incarnation)
            || known.flushed.iter().any(|peer| peer.incarnation == own.incarnation)
    })
}

/// Deletes what an interrupted restore has left, in the reverse order.
fn discard(options: &ClusterOptions) -> io::Result<()> {
    let remove = |name: &str| match fs::remove_file(options.data_dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| files::sync_dir(&options.data_dir)),
    };
    if options.data_dir.join(PENDING).exists() {
        remove(replica_list::FILE)?;
        (0..BROKER_GROUPS_MAX).try_for_each(|id| remove_files(options, BrokerGroupId(id)))?;
    }
    remove(PENDING)
}

struct Restore<'a> {
    options: &'a ClusterOptions,
    prepare: &'a PrepareReplica,
    objects: Objects,
    plan: Plan,
}

impl Restore<'_> {
    async fn write_replicas(&self, manifest: &Manifest) -> io::Result<()> {
        let ClusterOptions { data_dir, disk, node_id, .. } = self.options;
        let replica_of = |id| Some((id, self.plan.topology.replica_on(id, *node_id)?));
        let replicas: BTreeMap<_, _> = self.plan.topology.groups.keys().copied().filter_map(replica_of).collect();
        let mut missing = BTreeMap::new();
        let mut bytes = 0_u64;
        for &id in replicas.keys() {
            let Some(group) = manifest.group(id) else {
                remove_files(self.options, id)?;
                continue;
            };
            let packs = self.reset_log(group)?;
            bytes += packs.iter().map(|pack| pack.object.size_bytes).sum::<u64>() + self.reset_state(group)?;
            missing.insert(id, packs);
        }
        let free_bytes = disk.usage(data_dir)?.free_bytes;
        if bytes > free_bytes {
            let reason = format!(
                "data_dir has too little free space: {bytes} bytes are needed, and {free_bytes} are free; use a larger disk or more nodes"
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        tracing::info!(backup = self.plan.backup.id, replicas = missing.len(), bytes, "restoring from the bucket");
        for id in replicas.keys() {
            self.write_replica(*id, manifest.group(*id), missing.remove(id).unwrap_or_default()).await?;
        }
        ReplicaList::create(data_dir, &replicas).map(drop)
    }

    /// Deletes the log files of an interrupted restore, except its complete packs. Returns the packs to download.
    fn reset_log(&self, group: &GroupManifest) -> io::Result<Vec<Pack>> {
        let disk = &self.options.disk;
        let dir = self.options.group_dir(group.broker_group).join("log");
        let names = match disk.list(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut others: BTreeSet<_> = names.iter().map(|name| dir.join(name)).collect();
        let mut packs = group.packs.clone();
        // A pack gets its name only after its sync.
        packs.retain(|pack| !others.remove(&PackWriter::path(&dir, &pack.entries)));
        others.iter().try_for_each(|path| disk.remove(path))?;
        Ok(packs)
    }

    /// Deletes the state files that the backup lacks, because an interrupted restore may have opened the state. Returns the bytes
    /// by which the others will grow.
    fn reset_state(&self, group: &GroupManifest) -> io::Result<u64> {
        let dir = self.options.group_dir(group.broker_group).join("state").join(FIRST_STATE);
        let mut others = if dir.try_exists()? { file_sizes(&dir)? } else { BTreeMap::new() };
        let mut bytes = 0;
        for file in &group.state {
            let size_bytes: u64 = file.parts.iter().map(|part| part.object.size_bytes).sum();
            bytes += size_bytes.saturating_sub(others.remove(&file.name).unwrap_or(0));
        }
        others.keys().try_for_each(|name| fs::remove_file(dir.join(name)))?;
        Ok(bytes)
    }

    async fn write_replica(
        &self,
        id: BrokerGroupId,
        saved: Option<&GroupManifest>,
        packs: Vec<Pack>,
    ) -> io::Result<()> {
        let dir = self.options.group_dir(id);
        let state_dir = dir.join("state");
        let first = state_dir.join(FIRST_STATE);
        if let Some(group) = saved {
            group.download_state(&self.objects, &first).await?;
            self.write_packs(group, packs).await?;
        } else {
            fs::create_dir_all(&first)?;
        }
        write_current(&state_dir, &first)?;
        let mut state = (self.prepare)(id).factory.open_copy(id, &first)?;
        if let Some(group) = saved
            && state.applied().map(|mark| (mark.term, mark.index)) != Some((group.term, group.index))
        {
            let reason =
                format!("the backup is corrupt: the state of broker group {id} is not at log index {}", group.index);
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        // The term must exceed any that the old cluster reached after the backup, because running clients reject an older
        // leader epoch. Unix time in minutes is about 30 million, far below Kafka's maximum leader epoch.
        let term = (self.plan.planned_at_ms / 60_000).max(saved.map_or(0, |group| group.term + 1));
        let entries = self.entries(id, saved, term, &*state)?;
        state.apply(&entries.iter().map(applied_entry).collect::<Vec<_>>())?;
        state.files().make_durable()?;

        let (observer, _) = ProgressObserver::new();
        let (log, _) = CommitLog::open(self.options.disk.clone(), &dir.join("log"), self.options.log.clone(), observer)
            .map_err(io::Error::other)?;
        if let Some(group) = saved {
            log.purge(LogIndex(group.index), Term(group.term));
        }
        log.append(entries.iter().map(to_log_entry).collect::<Vec<_>>(), None).map_err(io::Error::other)?;
        // The log orders this write, and the final flush makes it durable.
        log.save_vote(
            encode_vote(&RaftVote::new(term, self.plan.topology.groups[&id].replicas[0].0)),
            Box::new(|_| {}),
        );
        flushed(&log).await?;
        log.close().map_err(io::Error::other)?;
        files::sync_dir(&dir)
    }

    async fn write_packs(&self, group: &GroupManifest, packs: Vec<Pack>) -> io::Result<()> {
        let disk = &self.options.disk;
        let dir = &self.options.group_dir(group.broker_group).join("log");
        disk.create_dir_all(dir)?;
        let write = |pack: Pack| async move {
            let batches = pack.download(&self.objects).await?;
            let writer = write_page(PackWriter::new(disk.clone(), dir, pack.entries), batches).await?;
            finish_pack(writer).await?.map_or(Ok(()), |written| written.publish()).map_err(io::Error::other)
        };
        let mut done = group.packs.len() - packs.len();
        let mut logged_at = Instant::now();
        let mut writes = stream::iter(packs).map(write).buffered(TRANSFERS_MAX);
        while writes.try_next().await?.is_some() {
            done += 1;
            if logged_at.elapsed() >= LOG_INTERVAL {
                tracing::info!(broker_group = %group.broker_group, done, total = group.packs.len(), "downloading packs");
                logged_at = Instant::now();
            }
        }
        disk.sync_dir(dir)
    }

    /// The entries that follow the backup.
    fn entries(
        &self,
        id: BrokerGroupId,
        saved: Option<&GroupManifest>,
        term: u64,
        state: &dyn ReplicatedState,
    ) -> io::Result<Vec<RaftEntry>> {
        let topology = &self.plan.topology;
        let voters = topology.groups[&id].replicas.iter().map(|replica| replica.0).collect();
        let member = |replica: ReplicaId| (replica.0, topology.nodes[&replica.node()].member.clone().into());
        let members: BTreeMap<_, _> =
            topology.nodes.keys().filter_map(|node| topology.replica_on(id, *node)).map(member).collect();
        let membership = RaftMembership::new(vec![voters], members).map_err(io::Error::other)?;
        let commands: Vec<Command> = if id.is_system() {
            let pause = CatalogCommand::SetExpiry { is_paused: true };
            self.catalog_commands(state)?.into_iter().chain([pause]).map(Command::Catalog).collect()
        } else if saved.is_none() {
            // Other groups have offsets and transactions that name its records.
            vec![
                Command::Rebuild(TimestampMs(self.plan.planned_at_ms.cast_signed())),
                Command::Loss(LossCommand::Clear),
            ]
        } else {
            vec![Command::Transactions(TransactionCommand::Restore), Command::Loss(LossCommand::Clear)]
        };
        let commands = commands
            .into_iter()
            .map(|command| RaftPayload::Normal(Proposal::command(command.encode(self.plan.feature_level))));
        let first_index = saved.map_or(0, |group| group.index + 1);
        let payloads = [RaftPayload::Membership(membership)].into_iter().chain(commands).zip(first_index..);
        Ok(payloads.map(|(payload, index)| RaftEntry { log_id: raft_log_id(term, index), payload }).collect())
    }

    fn catalog_commands(&self, state: &dyn ReplicatedState) -> io::Result<Vec<CatalogCommand>> {
        let saved = state.topology();
        let Topology { version, replication_factor, balancer, .. } = Topology::clone(&saved);
        // A backup has a decided split only without its parent, so both halves start empty.
        let switch =
            saved.splits.intent.as_ref().map(|intent| SplitCommand::Switch { child: intent.child, index: LogIndex(0) });
        let version = version + 1 + u64::from(switch.is_some());
        let topology = Topology { version, replication_factor, balancer, ..self.plan.topology.clone() };
        // The backups and the marker belong to the old cluster.
        let BucketState { version, epoch, policy, .. } = state.bucket_state()?;
        let bucket =
            BucketState { version: version + 1, epoch: epoch + SKIPPED_EPOCHS, policy, ..BucketState::default() };
        // The old cluster may have assigned further producer ids, and those producers may still run.
        let next = ProducerId(i64::try_from(self.plan.planned_at_ms).unwrap_or(i64::MAX / 2));
        let commands = [
            CatalogCommand::PutTopology(Box::new(topology)),
            CatalogCommand::PutBucketState(Box::new(bucket)),
            CatalogCommand::SkipProducerIds { next },
        ];
        Ok(switch.map(CatalogCommand::Split).into_iter().chain(commands).collect())
    }
}
