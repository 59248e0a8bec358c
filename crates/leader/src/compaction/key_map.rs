//! The key map of a pass: the last offset of each key, in a fixed amount of memory.
//!
//! A key is stored as a 128-bit hash. With a secret hash key, producers cannot make two keys collide.

use std::hash::BuildHasher;

use duolog_types::Offset;

#[derive(Debug, Clone, Copy)]
struct Cell {
    hash: [u64; 2],
    offset: Offset,
}

const FREE: Cell = Cell { hash: [0; 2], offset: Offset(-1) };

/// A hash table with linear probing. A tenth of the cells stays free.
pub(super) struct KeyMap<S> {
    cells: Vec<Cell>,
    /// How many more keys fit.
    room: usize,
    hasher: S,
}

impl<S: BuildHasher> KeyMap<S> {
    /// A map for up to `keys` keys, within `bytes_max` bytes. It holds at least one key.
    pub(super) fn new(keys: usize, bytes_max: usize, hasher: S) -> Self {
        let count = keys.saturating_mul(2).min(bytes_max / size_of::<Cell>()).max(2);
        Self { cells: vec![FREE; count], room: capacity(count), hasher }
    }

    pub(super) fn clear(&mut self) {
        self.cells.fill(FREE);
        self.room = capacity(self.cells.len());
    }

    /// Sets the key's offset. Returns false if the key is new and the map is full.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let (at, hash) = self.find(key);
        if self.cells[at].offset == FREE.offset {
            let Some(room) = self.room.checked_sub(1) else { return false };
            self.room = room;
        }
        self.cells[at] = Cell { hash, offset };
        true
    }

    /// Whether the key has a record after `offset`.
    pub(super) fn supersedes(&self, key: &[u8], offset: Offset) -> bool {
        self.cells[self.find(key).0].offset > offset
    }

    /// The key's cell, or the free one that it would take, and its hash.
    fn find(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let hash = [0_u8, 1].map(|half| self.hasher.hash_one((half, key)));
        let mut at = (hash[0] % self.cells.len() as u64) as usize;
        while self.cells[at].offset != FREE.offset && self.cells[at].hash != hash {
            at = if at + 1 == self.cells.len() { 0 } else { at + 1 };
        }
        (at, hash)
    }
}

fn capacity(cells: usize) -> usize {
    cells - cells.div_ceil(10)
}
