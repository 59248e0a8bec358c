//! The contents of `lost/index.json`. This module does no I/O.

use std::collections::VecDeque;

use duolog_types::TimestampMs;
use duolog_types::loss::Coverage;
use serde::{Deserialize, Serialize};

use super::Owner;
use crate::types::watermarks::Mark;

/// The limits of a node's files. The oldest are deleted first.
pub(super) const AGE_MS_MAX: i64 = 7 * 24 * 3_600_000;
const BYTES_MAX: u64 = 1 << 30;
const FILES_MAX: usize = 1_024;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Index {
    /// The last two replicas of each broker group, oldest first.
    witnesses: Vec<Witness>,
    /// Oldest first.
    files: VecDeque<SavedFile>,
    next_number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Witness {
    owner: Owner,
    /// The count of the power-loss guard when the replica was last opened.
    power_losses: u64,
    /// Unflushed entries up to this one may be missing.
    unflushed_missing: Option<Mark>,
    /// Any entry up to this one may be missing.
    missing: Option<Mark>,
    is_deleted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedFile {
    pub(super) number: u64,
    pub(super) size_bytes: u64,
    owner: Owner,
    last: Mark,
    /// CRC-32 of the whole file.
    checksum: u32,
    saved_at: TimestampMs,
}

impl SavedFile {
    pub(super) fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == self.size_bytes && crc32fast::hash(bytes) == self.checksum
    }
}

impl Index {
    /// Keeps only the files, so no replica proves anything.
    pub(super) fn without_witnesses(self) -> Self {
        Self { witnesses: Vec::new(), ..self }
    }

    /// Notes that a replica was opened. It has never had an entry beyond `newest`. `is_truncated` says that its recovery has
    /// dropped complete records. They may have been flushed and acknowledged, even if the node has lost power since.
    pub(super) fn register(&mut self, owner: Owner, newest: Option<Mark>, power_losses: u64, is_truncated: bool) {
        if let Some(witness) = self.witness_mut(owner) {
            witness.is_deleted = false;
            if std::mem::replace(&mut witness.power_losses, power_losses) != power_losses {
                witness.unflushed_missing = newest;
            }
            if is_truncated {
                witness.missing = witness.missing.max(newest);
            }
            return;
        }
        // A predecessor that has not saved its tail proves nothing.
        let predecessor = self.witnesses.extract_if(.., |witness| witness.owner.0 == owner.0).last();
        self.witnesses.extend(predecessor.filter(|witness| witness.is_deleted));
        self.witnesses.push(Witness {
            owner,
            power_losses,
            unflushed_missing: None,
            missing: newest,
            is_deleted: false,
        });
    }

    pub(super) fn note_missing(&mut self, owner: Owner, last: Mark) {
        if let Some(witness) = self.witness_mut(owner) {
            witness.missing = witness.missing.max(Some(last));
        }
    }

    pub(super) fn note_deleted(&mut self, owner: Owner) {
        if let Some(witness) = self.witness_mut(owner) {
            witness.is_deleted = true;
        }
    }

    pub(super) fn has_log(&self, owner: Owner) -> bool {
        self.witnesses.iter().any(|witness| witness.owner == owner && !witness.is_deleted)
    }

    /// The files with entries of `last`'s term after it, and their coverage.
    pub(super) fn after(&self, owner: Owner, last: Mark) -> (Vec<SavedFile>, Coverage) {
        let witness = self.witnesses.iter().find(|witness| witness.owner == owner && witness.missing <= Some(last));
        let coverage = match witness {
            None => Coverage::Partial,
            Some(witness) if witness.unflushed_missing > Some(last) => Coverage::Flushed,
            Some(_) => Coverage::Written,
        };
        let files = self.files().filter(|file| file.owner == owner && file.last.term == last.term && file.last > last);
        (files.cloned().collect(), coverage)
    }

    pub(super) fn next_file(&mut self, owner: Owner, last: Mark, bytes: &[u8], saved_at: TimestampMs) -> SavedFile {
        self.next_number += 1;
        let checksum = crc32fast::hash(bytes);
        SavedFile { number: self.next_number, size_bytes: bytes.len() as u64, owner, last, checksum, saved_at }
    }

    pub(super) fn add(&mut self, file: SavedFile) {
        self.files.push_back(file);
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &SavedFile> {
        self.files.iter()
    }

    /// Removes the files beyond the limits.
    pub(super) fn expire(&mut self, now: TimestampMs) {
        loop {
            let is_full =
                self.files.len() > FILES_MAX || self.files().map(|file| file.size_bytes).sum::<u64>() > BYTES_MAX;
            let Some(file) = self.files.pop_front_if(|file| is_full || now.0 - file.saved_at.0 > AGE_MS_MAX) else {
                return;
            };
            self.note_missing(file.owner, file.last);
        }
    }

    fn witness_mut(&mut self, owner: Owner) -> Option<&mut Witness> {
        self.witnesses.iter_mut().find(|witness| witness.owner == owner)
    }
}
