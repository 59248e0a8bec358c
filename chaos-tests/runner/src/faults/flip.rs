//! Flips a bit in a sealed segment, an archive or a pack of a running node. The scrubber must detect it and repair the file
//! from another node, unless the cleaner replaces the file first. No mode may lose data.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use duolog_checker::history::{Event, Fault};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::FaultContext;
use crate::cluster::SCRUB_BYTES_PER_SECOND;
use crate::observe;

/// A flip that is undetected after this time plus two full scrubber passes is assumed to be outside any entry.
const UNSEEN_LIMIT: Duration = Duration::from_secs(10);
/// The time limit for repairing a detected flip.
const LIMIT: Duration = Duration::from_secs(60);
/// This many consecutive undetected flips mean that the scrubber is not working.
const UNSEEN_MAX: u32 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The first byte after the segment header.
const FIRST_BYTE: u64 = 4_096;

pub fn flip(context: &mut FaultContext) -> Result<()> {
    let node = context.victim();
    let sealed = context.cluster.sealed_files(node)?;
    let Some((path, size_bytes)) = sealed.choose(&mut context.random).cloned() else { return Ok(()) };
    let (position, bit) = (context.random.random_range(FIRST_BYTE..size_bytes), context.random.random_range(0..8));
    let before = counts(context, node);
    context.begin(node, Fault::FlippedBit, &format!("bit {bit} at {position} of {}", path.display()));
    // The file may have been replaced in the meantime.
    if let Ok(file) = File::options().read(true).write(true).open(&path)
        && flip_bit(&file, position, bit).is_ok()
    {
        wait_repaired(context, node, &path, &file, position, bit, before)?;
    }
    context.end(node);
    Ok(())
}

fn wait_repaired(
    context: &mut FaultContext,
    node: u32,
    path: &Path,
    file: &File,
    position: u64,
    bit: u8,
    before: observe::Scrubbed,
) -> Result<()> {
    let begin = Instant::now();
    let sealed_bytes: u64 = context.cluster.sealed_files(node)?.iter().map(|(_, bytes)| bytes).sum();
    let unseen_limit = UNSEEN_LIMIT + 2 * Duration::from_secs(sealed_bytes / SCRUB_BYTES_PER_SECOND);
    loop {
        let now = counts(context, node);
        if now.repaired > before.repaired {
            context.unseen_flips = None;
            return Ok(());
        }
        // A new pack may have the name of the one that it replaces.
        if path.metadata().ok().map(|found| found.ino()) != Some(file.metadata()?.ino()) {
            return Ok(());
        }
        let is_seen = now.corrupt > before.corrupt;
        if begin.elapsed() < if is_seen { LIMIT } else { unseen_limit.min(LIMIT) } {
            context.wait(POLL_INTERVAL)?;
            continue;
        }
        // Few bytes of a file are outside an entry.
        context.unseen_flips = context.unseen_flips.map(|unseen| unseen + u32::from(!is_seen));
        if is_seen || context.unseen_flips.is_some_and(|unseen| unseen >= UNSEEN_MAX) {
            let (time_ms, file) = (context.shared.recorder.now_ms(), path.display().to_string());
            context.shared.recorder.record(Event::NotRepaired { time_ms, node, file });
            return Ok(());
        }
        context.note(&format!(
            "the flipped bit at {position} of {} was not detected: it is outside any entry",
            path.display()
        ));
        return flip_bit(file, position, bit).with_context(|| format!("cannot restore {}", path.display()));
    }
}

fn counts(context: &FaultContext, node: u32) -> observe::Scrubbed {
    observe::scrubbed(&context.cluster.nodes()[node as usize])
}

fn flip_bit(file: &File, position: u64, bit: u8) -> std::io::Result<()> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, position)?;
    byte[0] ^= 1 << bit;
    file.write_all_at(&byte, position)
}
