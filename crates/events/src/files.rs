//! The files in `events/` of a data directory.
//!
//! ```text
//!  CATEGORY.log   a line per record: the CRC-32C of the JSON as 8 hex digits, a space, the JSON
//!  CATEGORY.old   the previous CATEGORY.log
//!  run.json       see `RunFile`; its modification time is when the node was last known to run
//! ```
//!
//! Each append starts with a line feed, which ends a torn line. A reader skips every line that it cannot verify or decode.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use duolog_checksum::crc32c;
use duolog_types::events::{Category, EventRecord};
use duolog_types::{LogIndex, TimestampMs};
use serde::{Deserialize, Serialize};

pub(crate) const DIR: &str = "events";
/// A category has two files.
pub(crate) const FILE_BYTES_MAX: usize = 2 << 20;
const RUN_FILE: &str = "run.json";

/// What the next process of the node must know about this one.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct RunFile {
    /// The start time in milliseconds, or more if the clock has gone back.
    pub(crate) run: i64,
    /// The machine's boot id; `None` before the first start.
    pub(crate) boot: Option<String>,
    /// `None` while the process runs, and after a crash.
    pub(crate) exit: Option<Exit>,
    /// The files have the events of the catalog's entries below this index, or a hole for them.
    pub(crate) catalog_next: LogIndex,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Exit {
    Stopped,
    Failed,
}

impl RunFile {
    /// An unreadable file counts as missing, which only declares a hole.
    pub(crate) fn read(dir: &Path) -> Self {
        let bytes = fs::read(dir.join(RUN_FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let temporary = dir.join("run.tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_data()?;
        fs::rename(temporary, dir.join(RUN_FILE))?;
        sync_dir(dir)
    }
}

/// Notes that the node runs. This needs no free space, and is not flushed.
pub(crate) fn write_last_seen(dir: &Path, now: TimestampMs) -> io::Result<()> {
    let time = UNIX_EPOCH + Duration::from_millis(now.0.try_into().unwrap_or_default());
    File::options().write(true).open(dir.join(RUN_FILE))?.set_modified(time)
}

pub(crate) fn read_last_seen(dir: &Path) -> Option<TimestampMs> {
    let time = fs::metadata(dir.join(RUN_FILE)).ok()?.modified().ok()?;
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok().map(TimestampMs)
}

pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    fs::create_dir(dir)?;
    sync_dir(&dir.join(".."))
}

/// Appends records durably.
pub(crate) fn append(dir: &Path, category: Category, records: &[&EventRecord]) -> io::Result<()> {
    let [current, old] = paths(dir, category);
    let mut stored_bytes = fs::metadata(&current).map_or(0, |file| file.len() as usize);
    let mut text = String::from("\n");
    for record in records {
        let json = serde_json::to_string(record)?;
        let line = format!("{:08x} {json}\n", crc32c(json.as_bytes()));
        if stored_bytes + text.len() + line.len() >= FILE_BYTES_MAX {
            append_text(&current, &text)?;
            fs::rename(&current, &old)?;
            text.clear();
            stored_bytes = 0;
        }
        text.push_str(&line);
    }
    append_text(&current, &text)?;
    if stored_bytes == 0 { sync_dir(dir) } else { Ok(()) }
}

fn append_text(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(path)?;
    let length = file.metadata()?.len();
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_data());
    if written.is_err() {
        // Otherwise repeated attempts would evict older events.
        file.set_len(length)?;
    }
    written
}

/// The records of a category, in no order. The newer file is read first, so a concurrent rotation only repeats records.
pub(crate) fn read(dir: &Path, category: Category) -> io::Result<Vec<EventRecord>> {
    let mut records = Vec::new();
    for path in paths(dir, category) {
        match fs::read(&path) {
            Ok(bytes) => records.extend(String::from_utf8_lossy(&bytes).lines().filter_map(decode)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
        }
    }
    Ok(records)
}

fn decode(line: &str) -> Option<EventRecord> {
    let (checksum, json) = line.split_once(' ')?;
    let is_intact = u32::from_str_radix(checksum, 16).ok()? == crc32c(json.as_bytes());
    if is_intact { serde_json::from_str(json).ok() } else { None }
}

fn paths(dir: &Path, category: Category) -> [PathBuf; 2] {
    ["log", "old"].map(|extension| dir.join(category.name()).with_extension(extension))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
