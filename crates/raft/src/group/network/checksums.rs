//! The checksums of a leader's recent entries. The frames to all followers share them.

use std::collections::BTreeMap;

use crc32fast::Hasher;
use parking_lot::Mutex;

use crate::types::type_config::RaftLogId;

/// Combining two checksums has a fixed cost, so a smaller body is read again.
const BODY_BYTES_MIN: usize = 16 << 10;
/// The entries for a follower that is further behind are read again.
const ENTRIES_MAX: usize = 256;

/// The CRCs of the newest large bodies. A log id determines its entry (Raft §5.3).
#[derive(Default)]
pub(crate) struct EntryChecksums(Mutex<BTreeMap<RaftLogId, Hasher>>);

impl EntryChecksums {
    /// Continues `crc` with the body of an entry.
    pub(super) fn update(&self, crc: &mut Hasher, id: RaftLogId, body: &[u8]) {
        if body.len() < BODY_BYTES_MIN {
            crc.update(body);
            return;
        }
        let mut known = self.0.lock();
        crc.combine(known.entry(id).or_insert_with(|| {
            let mut of_body = Hasher::new();
            of_body.update(body);
            of_body
        }));
        if known.len() > ENTRIES_MAX {
            known.pop_first();
        }
    }

    /// Call it for each new lane. A corrupt checksum would otherwise fail every one.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::type_config::raft_log_id;

    #[test]
    fn a_recent_entry_is_read_once() {
        let checksums = EntryChecksums::default();
        let found = |term: u64, index: u64, byte: u8| {
            let mut crc = Hasher::new();
            crc.update(b"head");
            checksums.update(&mut crc, raft_log_id(term, index), &[byte; BODY_BYTES_MIN]);
            crc.update(b"tail");
            crc.finalize()
        };
        let expected = |byte: u8| crc32fast::hash(&[&b"head"[..], &[byte; BODY_BYTES_MIN][..], &b"tail"[..]].concat());
        assert_eq!(found(1, 1, 7), expected(7));
        assert_eq!(found(1, 1, 8), expected(7), "the body is not read again");
        for index in 1..=ENTRIES_MAX as u64 {
            assert_eq!(found(2, index, 9), expected(9), "another term has other entries");
        }
        assert_eq!(found(1, 1, 8), expected(8), "the oldest checksum was dropped");
    }
}
