//! Uploads the packs and state files of one replica, except those that the previous backup has.
//!
//! A pack holds every batch of its entries that was live, and a dead batch stays dead. A pack is therefore valid for every later
//! state, on any replica. Nothing is written to the local disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use duolog_bucket::Objects;
use duolog_raft::storage::copy::{LiveBatches, page_bytes};
use duolog_raft::util::blocking::blocking;
use duolog_types::LogIndex;
use duolog_types::bucket::ObjectRef;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

use super::{FilePart, Pack, StateFile};

/// The size limit of a pack, and of a part of a state file.
const OBJECT_BYTES_MAX: u64 = 32 << 20;
/// This many adjacent packs are merged if each has less than this fraction of the size limit.
const MERGED_PACKS_MIN: usize = 8;

/// A change of the progress, in bytes.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Work {
    Found(u64),
    Done(u64),
}

pub(super) struct Uploader {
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
    pub(super) async fn reuse(&mut self, live: &LiveBatches, packs: Vec<Pack>) -> io::Result<()> {
        let mut useful = Vec::new();
        for pack in packs {
            if live.measure(pack.entries.clone(), u64::MAX).await?.batch_bytes > pack.batch_bytes / 2 {
                useful.push(pack);
            }
        }
        let is_small = |pack: &Pack| pack.object.size_bytes < pack_bytes_max(live) / MERGED_PACKS_MIN as u64;
        let runs = useful.chunk_by(|a, b| is_small(a) && is_small(b));
        self.packs = runs.filter(|run| run.len() < MERGED_PACKS_MIN).flatten().cloned().collect();
        Ok(())
    }

    /// Uploads the live batches below `end` that no pack has. `live` must have applied those entries.
    pub(super) async fn pack_below(&mut self, live: &LiveBatches, end: LogIndex) -> io::Result<()> {
        let (mut gaps, mut next) = (Vec::new(), self.packed_next);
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
        let (mut reader, mut pages, mut batch_bytes) = (live.read(entries.clone()), Vec::new(), 0);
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
            self.packs.push(Pack { entries, batch_bytes, object });
        }
        (self.report)(Work::Done(batch_bytes));
        Ok(())
    }

    /// Uploads the files of a closed checkpoint, except the parts that are `known`.
    pub(super) async fn state(&self, dir: &Path, known: Vec<FilePart>) -> io::Result<Vec<StateFile>> {
        let mut known: BTreeMap<_, ObjectRef> = known.into_iter().map(|part| (part.hash, part.object)).collect();
        let listed = dir.to_owned();
        let sizes = blocking(move || file_sizes(&listed)).await?;
        (self.report)(Work::Found(sizes.values().sum()));
        let mut files = Vec::new();
        for (name, size_bytes) in sizes {
            let mut parts = Vec::new();
            for start in (0..size_bytes).step_by(OBJECT_BYTES_MAX as usize) {
                let _turn = self.turns.acquire().await.map_err(io::Error::other)?;
                let path = dir.join(&name);
                let (hash, bytes) =
                    blocking(move || read_part(&path, start..size_bytes.min(start + OBJECT_BYTES_MAX))).await?;
                let object = match known.get(&hash) {
                    Some(object) => *object,
                    None => self.objects.upload(self.epoch, vec![bytes]).await?,
                };
                known.insert(hash, object);
                parts.push(FilePart { hash, object });
                (self.report)(Work::Done(object.size_bytes));
            }
            files.push(StateFile { name, parts });
        }
        Ok(files)
    }
}

/// The files of a directory, by name. Blocks.
pub(super) fn file_sizes(dir: &Path) -> io::Result<BTreeMap<String, u64>> {
    let describe =
        |entry: fs::DirEntry| Ok((entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len()));
    fs::read_dir(dir)?.map(|entry| entry.and_then(describe)).collect()
}

fn read_part(path: &Path, range: Range<u64>) -> io::Result<([u8; 32], Bytes)> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    File::open(path)?.read_exact_at(&mut bytes, range.start)?;
    Ok((digest(&SHA256, &bytes).as_ref().try_into().expect("SHA-256 has 32 bytes"), bytes.into()))
}
