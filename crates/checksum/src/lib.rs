//! CRC-32C, the checksum of record batches and log files.
//!
//! The loops of crc-fast are compiled in the crate that calls them. This crate is separate so that the quick build can optimize
//! them. For the same reason, its functions are never inlined.

use crc_fast::{CrcAlgorithm, Digest};

/// The CRC-32C of `bytes`.
#[inline(never)]
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Continues a CRC-32C with more bytes.
#[inline(never)]
#[must_use]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    // A finished checksum is the inverted state.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bit_by_bit(bytes: &[u8]) -> u32 {
        let shift = |state: u32| (state >> 1) ^ ((state & 1) * 0x82f6_3b78);
        !bytes.iter().fold(u32::MAX, |state, byte| (0..8).fold(state ^ u32::from(*byte), |state, _| shift(state)))
    }

    /// The library selects its code by length and alignment.
    #[test]
    fn checksums_match_the_definition() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let data: Vec<u8> = (0..70_000_u32).map(|number| (number.wrapping_mul(0x9e37_79b9) >> 24) as u8).collect();
        for length in (0..2_000).chain([65_537]) {
            let bytes = &data[length % 67..][..length];
            let (head, rest) = bytes.split_at(length / 3);
            assert_eq!([crc32c(bytes), crc32c_append(crc32c(head), rest)], [bit_by_bit(bytes); 2], "{length} bytes");
        }
    }
}
