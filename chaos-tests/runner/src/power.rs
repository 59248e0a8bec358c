//! Power loss simulation: reverts a killed node's data to a state that the disk could have had.
//!
//! The preloaded library keeps a shadow copy of the durable data (see `chaos-tests/preload`). Each other page and
//! directory change is kept or lost independently. Names of the same file change together, so a rename is atomic.
//!
//! Not simulated: torn pages, and files that reappear after their directory was removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{DirEntryExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const PAGE_BYTES: u64 = 4_096;

/// The amount of data lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lost {
    /// Pages that were written and not flushed.
    pub pages: u64,
    /// Directory entries that were created, changed or removed, and not flushed.
    pub names: u64,
}

/// Applies a power loss to `data` and updates `shadow` to match. Neither may be in use.
pub fn cut(data: &Path, shadow: &Path, seed: u64) -> Result<Lost> {
    let mut cut = Cut { shadow, random: StdRng::seed_from_u64(seed), live: BTreeMap::new(), lost: Lost::default() };
    for dir in ["content", "names", "removed", "limbo"] {
        fs::create_dir_all(shadow.join(dir))?;
    }
    cut.collect(data)?;
    cut.dir(data).with_context(|| format!("cannot simulate a power loss in {}", data.display()))?;
    fs::remove_dir_all(shadow.join("removed"))?;
    fs::remove_dir_all(shadow.join("limbo"))?;
    fs::create_dir_all(shadow.join("removed"))?;
    Ok(cut.lost)
}

struct Cut<'a> {
    shadow: &'a Path,
    random: StdRng,
    /// A path of each file before the loss, by inode.
    live: BTreeMap<u64, PathBuf>,
    lost: Lost,
}

/// An inode and whether it is a directory. A file may reuse the inode of a removed directory.
type Id = (u64, bool);

type Names = BTreeMap<String, Id>;

impl Cut<'_> {
    fn collect(&mut self, dir: &Path) -> Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                self.collect(&entry.path())?;
            } else {
                self.live.insert(entry.ino(), entry.path());
            }
        }
        Ok(())
    }

    fn dir(&mut self, dir: &Path) -> Result<()> {
        let inode = fs::metadata(dir)?.ino();
        self.names(dir, inode)?;
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                self.dir(&entry.path())?;
            } else {
                self.content(&entry.path(), entry.ino())?;
            }
        }
        let left = names_in(dir)?.into_iter().fold(String::new(), |mut text, (name, (inode, is_dir))| {
            let _ = writeln!(text, "{inode} {} {name}", if is_dir { 'd' } else { 'f' });
            text
        });
        Ok(fs::write(self.names_file(inode), left)?)
    }

    fn names_file(&self, inode: u64) -> PathBuf {
        self.shadow.join(format!("names/{inode}"))
    }

    /// Keeps or loses each directory change since the directory's last flush.
    fn names(&mut self, dir: &Path, inode: u64) -> Result<()> {
        let text = fs::read_to_string(self.names_file(inode)).unwrap_or_default();
        let durable: Names = text.lines().filter_map(parse_name).collect();
        let live = names_in(dir)?;
        for group in groups(&durable, &live) {
            if self.random.random_ratio(1, 2) {
                continue;
            }
            let limbo = self.shadow.join("limbo");
            for (name, (inode, _)) in group.iter().filter_map(|name| live.get_key_value(name)) {
                fs::rename(dir.join(name), limbo.join(inode.to_string()))?;
            }
            for (name, id) in group.iter().filter_map(|name| durable.get_key_value(name)) {
                self.restore(*id, &dir.join(name))?;
            }
            self.lost.names += group.len() as u64;
        }
        Ok(())
    }

    /// Restores an inode's former name, unless it was removed with its directory.
    fn restore(&self, (inode, is_dir): Id, to: &Path) -> Result<()> {
        let limbo = self.shadow.join(format!("limbo/{inode}"));
        let removed = self.shadow.join(format!("removed/{inode}"));
        let elsewhere = self.live.get(&inode).cloned();
        let is_it = |path: &PathBuf| {
            fs::symlink_metadata(path).is_ok_and(|found| found.ino() == inode && found.is_dir() == is_dir)
        };
        match [Some(limbo), Some(removed), elsewhere].into_iter().flatten().find(is_it) {
            Some(from) if is_dir => Ok(fs::rename(from, to)?),
            Some(from) => Ok(fs::hard_link(from, to)?),
            None => Ok(()),
        }
    }

    /// Keeps or loses each unflushed page and the unflushed length change.
    fn content(&mut self, path: &Path, inode: u64) -> Result<()> {
        let live = OpenOptions::new().read(true).write(true).open(path)?;
        let durable = self.shadow.join(format!("content/{inode}"));
        let durable = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(durable)?;
        let (live_bytes, durable_bytes) = (live.metadata()?.len(), durable.metadata()?.len());
        let length = match self.random.random_range(0..3) {
            0 => durable_bytes,
            1 => live_bytes,
            _ => {
                let (least, most) = (live_bytes.min(durable_bytes), live_bytes.max(durable_bytes));
                self.random.random_range(least..=most).next_multiple_of(PAGE_BYTES).min(most)
            }
        };
        for at in (0..live_bytes.max(durable_bytes)).step_by(PAGE_BYTES as usize) {
            let (written, flushed) = (read_page(&live, at)?, read_page(&durable, at)?);
            if written == flushed {
                continue;
            }
            let bytes = length.saturating_sub(at).min(PAGE_BYTES) as usize;
            let is_lost = self.random.random_ratio(1, 2);
            self.lost.pages += u64::from(is_lost || bytes == 0);
            let kept = if is_lost { flushed } else { written };
            live.write_all_at(&kept[..bytes], at)?;
            durable.write_all_at(&kept[..bytes], at)?;
        }
        live.set_len(length)?;
        Ok(durable.set_len(length)?)
    }
}

/// Parses a line of a directory listing: inode, kind, name.
fn parse_name(line: &str) -> Option<(String, Id)> {
    let mut parts = line.splitn(3, ' ');
    let (inode, kind, name) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
    Some((name.to_string(), (inode, kind == "d")))
}

fn names_in(dir: &Path) -> Result<Names> {
    let mut names = Names::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        names.insert(entry.file_name().to_string_lossy().into_owned(), (entry.ino(), entry.file_type()?.is_dir()));
    }
    Ok(names)
}

/// Returns the changed names, grouped by shared old or new inode.
fn groups(durable: &Names, live: &Names) -> Vec<BTreeSet<String>> {
    let changed = durable.iter().filter(|(name, id)| live.get(*name) != Some(id));
    let changed = changed.chain(live.iter().filter(|(name, id)| durable.get(*name) != Some(id)));
    let mut groups: Vec<(BTreeSet<String>, BTreeSet<Id>)> = Vec::new();
    for (name, _) in changed {
        let inodes: BTreeSet<Id> = [durable, live].iter().filter_map(|names| names.get(name)).copied().collect();
        let mut joined = (BTreeSet::from([name.clone()]), inodes);
        let (together, apart): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|(names, of)| names.contains(name) || !of.is_disjoint(&joined.1));
        for (names, inodes) in together {
            joined.0.extend(names);
            joined.1.extend(inodes);
        }
        groups = apart;
        groups.push(joined);
    }
    groups.into_iter().map(|(names, _)| names).collect()
}

fn read_page(file: &File, at: u64) -> Result<[u8; PAGE_BYTES as usize]> {
    let mut page = [0; PAGE_BYTES as usize];
    let mut length = 0;
    while length < page.len() {
        match file.read_at(&mut page[length..], at + length as u64)? {
            0 => break,
            n => length += n,
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(of: &[(&str, u64)]) -> Names {
        of.iter().map(|(name, inode)| (name.to_string(), (*inode, false))).collect()
    }

    #[test]
    fn rename_is_journaled_as_one_change() {
        let durable = names(&[("a.new", 1), ("a", 2), ("gone", 3), ("same", 4)]);
        let mut live = names(&[("a", 1), ("come", 5), ("same", 4)]);
        // A directory that reuses a removed file's inode is not grouped with that file.
        live.insert("dir".to_string(), (3, true));
        let groups: BTreeSet<Vec<String>> =
            groups(&durable, &live).into_iter().map(|group| group.into_iter().collect()).collect();
        let expected = [vec!["a", "a.new"], vec!["come"], vec!["dir"], vec!["gone"]];
        assert_eq!(groups, expected.into_iter().map(|group| group.into_iter().map(String::from).collect()).collect());
    }
}
