//! A hash of a whole state, to compare replicas at the same applied index.

use duolog_types::{fnv1a, fnv1a_extend};

use crate::StateError;
use crate::reader::for_each;
use crate::tables::{TableId, TableReader};

/// FNV-1a, 64 bits, over all tables in the order of [`TableId::ALL`] and all rows in key order. Each row is hashed as
/// table id, key length (u32, big endian), key, value length, value. Equal states give equal hashes on every machine.
///
/// Read it from a snapshot: the hash of live tables mixes several states.
///
/// # Errors
/// When the tables fail.
pub fn state_hash(tables: &dyn TableReader) -> Result<u64, StateError> {
    let mut hash = fnv1a(&[]);
    for table in TableId::ALL {
        for_each(tables, table, Vec::new(), None, |key, value| {
            hash = fnv1a_extend(hash, &[table as u8]);
            for bytes in [key, value] {
                hash = fnv1a_extend(hash, &(bytes.len() as u32).to_be_bytes());
                hash = fnv1a_extend(hash, bytes);
            }
            Ok(())
        })?;
    }
    Ok(hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::{MemoryTables, TableWriter, WriteSet};

    fn hash_of(rows: &[(TableId, &str, &str)]) -> u64 {
        let mut tables = MemoryTables::new();
        let mut changes = WriteSet::default();
        for (table, key, value) in rows {
            changes.put(*table, key.as_bytes().to_vec(), value.as_bytes().to_vec());
        }
        tables.write(&changes).unwrap();
        state_hash(&tables).unwrap()
    }

    #[test]
    fn hash_covers_table_key_value_and_boundaries() {
        let reference = hash_of(&[(TableId::Topics, "ab", "c")]);
        assert_eq!(reference, hash_of(&[(TableId::Topics, "ab", "c")]));
        for other in [hash_of(&[]), hash_of(&[(TableId::Topics, "a", "bc")]), hash_of(&[(TableId::Groups, "ab", "c")])]
        {
            assert_ne!(reference, other);
        }
    }

    #[test]
    fn empty_state_hashes_to_offset_basis() {
        assert_eq!(hash_of(&[]), 0xcbf2_9ce4_8422_2325);
    }
}
