//! Uploads the packs and state files of one replica, except those that an earlier backup has uploaded.
//!
//! A pack holds every batch of its entries that was live, and a dead batch stays dead. A pack is therefore valid for every later
//! state, on any replica. Nothing is written to the local disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use duolog_bucket::Objects;
use duolog_node::blocking;
use duolog_raft::storage::copy::{LiveBatches, page_bytes};
use duolog_types::bucket::ObjectRef;
use duolog_types::{LogIndex, NodeId, Term};
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

use super::draft::Base;
use super::{FilePart, Pack, StateFile};

/// The size limit of a pack, and of a part of a state file.
const OBJECT_BYTES_MAX: u64 = 32 << 20;
/// This many adjacent packs are merged if each has less than this fraction of the size limit.
const MERGED_PACKS_MIN: usize = 8;
/// Up to the size of this many full packs, a broker group is measured without regard to estimates.
const MEASURED_PACKS_MAX: u64 = 8;

/// A change of the progress, in bytes.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Work {
    Found(u64),
    Done(u64),
    /// A new object, for the draft.
    Stored(Base),
}

pub(super) struct Uploader {
    pub(super) node: NodeId,
    /// The term of an entry that was applied before the first upload.
    pub(super) term: Term,
    pub(super) objects: Objects,
    pub(super) epoch: u64,
    /// A permit of the node for each object in memory.
    pub(super) turns: Arc<Semaphore>,
    pub(super) report: Box<dyn Fn(Work) + Send + Sync>,
    /// Ascending and disjoint.
    pub(super) packs: Vec<Pack>,
    /// The live batches below this index are in `packs`.
    pub(super) packed_next: LogIndex,
    /// If set, it collects the entry of each batch that no replica has. Otherwise such a batch is an error.
    pub(super) lost: Option<Vec<LogIndex>>,
}

fn pack_bytes_max(live: &LiveBatches) -> u64 {
    live.sources.log.segment_size_bytes().min(OBJECT_BYTES_MAX)
}

impl Uploader {
    /// Takes over the packs that are more than half live, and need no merge. `live` must be at least as new as their backup.
    /// `estimates` are the live bytes by log file. They select the packs whose rows are read, so a wrong one costs only space or time.
    pub(super) async fn reuse(
        &mut self,
        live: &LiveBatches,
        estimates: &[(Range<LogIndex>, u64)],
        packs: Vec<Pack>,
    ) -> io::Result<()> {
        let is_large =
            packs.iter().map(|pack| pack.batch_bytes).sum::<u64>() > MEASURED_PACKS_MAX * pack_bytes_max(live);
        let mut useful = Vec::new();
        for pack in &packs {
            if (is_large && seems_live(pack, &packs, estimates))
                || live.measure(pack.entries.clone(), u64::MAX).await?.batch_bytes > pack.batch_bytes / 2
            {
                useful.push(pack.clone());
            }
        }
        let is_small = |pack: &Pack| pack.object.size_bytes < pack_bytes_max(live) / MERGED_PACKS_MIN as u64;
        let runs = useful.chunk_by(|a, b| is_small(a) && is_small(b));
        self.packs = runs.filter(|run| run.len() < MERGED_PACKS_MIN).flatten().cloned().collect();
        Ok(())
    }

    /// Uploads the live batches below `end` that no pack has. `live` must have applied those entries.
    pub(super) async fn pack_below(&mut self, live: &LiveBatches, end: LogIndex) -> io::Result<()> {
        let mut gaps = Vec::new();
        let mut next = self.packed_next;
        for pack in &self.packs {
            gaps.push(next..pack.entries.start);
            next = next.max(pack.entries.end);
        }
        gaps.push(next..end);
        gaps.retain(|gap| !gap.is_empty());
        for gap in &gaps {
            let size = live.measure(gap.clone(), u64::MAX).await?;
            (self.report)(Work::Found(size.batch_bytes));
        }
        for gap in gaps {
            self.pack_range(live, gap).await?;
        }
        self.packs.sort_by_key(|pack| pack.entries.start);
        // The entries between two packs are dead. A pack covers them, so that no later backup searches them again.
        let starts: Vec<_> = self.packs.iter().skip(1).map(|pack| pack.entries.start).collect();
        for (pack, next_start) in self.packs.iter_mut().zip(starts) {
            pack.entries.end = next_start;
        }
        self.packed_next = end;
        Ok(())
    }

    async fn pack_range(&mut self, live: &LiveBatches, mut rest: Range<LogIndex>) -> io::Result<()> {
        // The search for the end of a pack starts near the length of the previous one, so it reads few rows.
        let mut window = rest.clone();
        while !rest.is_empty() {
            let mut end = window.end;
            if let Some((entries, _)) = live.next_pack_within(window, pack_bytes_max(live)).await? {
                end = entries.end;
                self.upload_pack(live, entries).await?;
            }
            window = end..rest.end.min(LogIndex(end.0 + 2 * (end.0 - rest.start.0)));
            rest.start = end;
        }
        Ok(())
    }

    async fn upload_pack(&mut self, live: &LiveBatches, entries: Range<LogIndex>) -> io::Result<()> {
        let _turn = self.turns.acquire().await.map_err(io::Error::other)?;
        let mut reader = live.read(entries.clone());
        let mut pages = Vec::new();
        let mut batch_bytes = 0;
        reader.lost = self.lost.is_some().then(Vec::new);
        while let Some(page) = reader.next().await? {
            batch_bytes += page_bytes(&page);
            if !page.is_empty() {
                pages.push(blocking(move || Ok(Pack::encode(page))).await?);
            }
        }
        if let Some(lost) = &mut self.lost {
            lost.extend(reader.lost.iter().flatten().map(|location| location.index));
        }
        if !pages.is_empty() {
            let object = self.objects.upload(self.epoch, pages).await?;
            let term = self.term;
            let applied_next = entries.end.0;
            let pack = Pack { entries, batch_bytes, object };
            (self.report)(Work::Stored(Base { term, applied_next, packs: vec![pack.clone()], parts: Vec::new() }));
            self.packs.push(pack);
        }
        (self.report)(Work::Done(batch_bytes));
        Ok(())
    }

    /// Uploads the files of a closed checkpoint, except the parts that are `known`.
    pub(super) async fn state(&self, dir: &Path, known: Vec<FilePart>) -> io::Result<Vec<StateFile>> {
        let unchanged: BTreeMap<_, _> = known.iter().filter_map(|part| Some((part.origin?, *part))).collect();
        let mut known: BTreeMap<_, ObjectRef> = known.into_iter().map(|part| (part.hash, part.object)).collect();
        let listed = dir.to_owned();
        let sizes = blocking(move || file_sizes(&listed)).await?;
        (self.report)(Work::Found(sizes.values().sum()));
        let mut files = Vec::new();
        for (name, size_bytes) in sizes {
            let mut parts = Vec::new();
            for start in (0..size_bytes).step_by(OBJECT_BYTES_MAX as usize) {
                let node = self.node;
                let path = dir.join(&name);
                let (origin, path) = blocking(move || Ok((origin_of(node, &path, start)?, path))).await?;
                if let Some(part) = origin.and_then(|origin| unchanged.get(&origin)) {
                    parts.push(*part);
                    (self.report)(Work::Done(part.object.size_bytes));
                    continue;
                }
                let _turn = self.turns.acquire().await.map_err(io::Error::other)?;
                let (hash, bytes) =
                    blocking(move || read_part(&path, start..size_bytes.min(start + OBJECT_BYTES_MAX))).await?;
                let object = match known.get(&hash) {
                    Some(object) => *object,
                    None => self.objects.upload(self.epoch, vec![bytes]).await?,
                };
                let part = FilePart { hash, object, origin };
                if known.insert(hash, object).is_none() {
                    (self.report)(Work::Stored(Base { term: self.term, parts: vec![part], ..Base::default() }));
                }
                parts.push(part);
                (self.report)(Work::Done(object.size_bytes));
            }
            files.push(StateFile { name, parts });
        }
        Ok(files)
    }
}

/// Whether the log files of a pack's entries have more than half as many live bytes as `packs` have for those files.
fn seems_live(pack: &Pack, packs: &[Pack], estimates: &[(Range<LogIndex>, u64)]) -> bool {
    let mut span = pack.entries.clone();
    let mut live_bytes = 0;
    let first = estimates.partition_point(|(file, _)| file.end <= pack.entries.start);
    for (file, bytes) in estimates[first..].iter().take_while(|(file, _)| file.start < pack.entries.end) {
        span = span.start.min(file.start)..span.end.max(file.end);
        live_bytes += u128::from(*bytes);
    }
    let bytes_in_span = |Pack { entries, batch_bytes, .. }: &Pack| {
        let shared = entries.end.min(span.end).0 - entries.start.max(span.start).0;
        u128::from(*batch_bytes) * u128::from(shared) / u128::from(entries.end.0 - entries.start.0)
    };
    let later = &packs[packs.partition_point(|other| other.entries.end <= span.start)..];
    live_bytes > later.iter().take_while(|other| other.entries.start < span.end).map(bytes_in_span).sum::<u128>() / 2
}

/// See [`FilePart::origin`]. A checkpoint has hard links to RocksDB's table files, which never change. Blocks.
fn origin_of(node: NodeId, path: &Path, start: u64) -> io::Result<Option<[u8; 32]>> {
    if path.extension().is_none_or(|extension| extension != "sst") {
        return Ok(None);
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let file = fs::metadata(path)?;
    let identity =
        format!("{node} {name} {start} {} {} {} {}", file.len(), file.ino(), file.mtime(), file.mtime_nsec());
    Ok(Some(sha256(identity.as_bytes())))
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The files of a directory, by name. Blocks.
pub(super) fn file_sizes(dir: &Path) -> io::Result<BTreeMap<String, u64>> {
    let describe =
        |entry: fs::DirEntry| Ok((entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len()));
    fs::read_dir(dir)?.map(|entry| entry.and_then(describe)).collect()
}

/// The hash and the bytes of a part of a file. Blocks.
pub(super) fn read_part(path: &Path, range: Range<u64>) -> io::Result<([u8; 32], Bytes)> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    File::open(path)?.read_exact_at(&mut bytes, range.start)?;
    Ok((sha256(&bytes), bytes.into()))
}

#[cfg(test)]
mod tests {
    use duolog_bucket::Bucket;

    use super::*;

    /// The files change while their metadata stays, so a new hash shows that a file was read.
    #[tokio::test]
    async fn a_table_file_of_the_previous_backup_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let bucket = tempfile::tempdir().unwrap();
        let uploader = Uploader {
            node: NodeId(1),
            term: Term(1),
            objects: Bucket::directory(bucket.path()).unwrap().objects("cluster"),
            epoch: 1,
            turns: Arc::new(Semaphore::new(1)),
            report: Box::new(|_| {}),
            packs: Vec::new(),
            packed_next: LogIndex(0),
            lost: None,
        };
        let write = |names: &[&str], bytes: &[u8]| {
            for name in names {
                let file = File::create(dir.path().join(name)).unwrap();
                file.write_all_at(bytes, 0).unwrap();
                file.set_modified(std::time::UNIX_EPOCH).unwrap();
            }
        };
        write(&["1.sst", "2.sst", "CURRENT"], b"old");
        let first = uploader.state(dir.path(), Vec::new()).await.unwrap();
        write(&["1.sst", "2.sst", "3.sst", "CURRENT"], b"new");
        let second = uploader.state(dir.path(), first.into_iter().flat_map(|file| file.parts).collect()).await.unwrap();
        let read = second.iter().filter(|file| file.parts[0].hash == sha256(b"new"));
        assert_eq!(read.map(|file| file.name.as_str()).collect::<Vec<_>>(), ["3.sst", "CURRENT"]);
    }
}
