//! Zig-zag varints of records, as Protocol Buffers' sint32 and sint64: least significant group of 7 bits first.

/// Reads a 32-bit varint (at most five bytes) from a source of bytes; `None` when it is truncated or too long.
pub(crate) fn decode_i32(next_byte: impl FnMut() -> Option<u8>) -> Option<i32> {
    let raw = u32::try_from(decode_u64(next_byte, 5)?).ok()?;
    Some((raw >> 1) as i32 ^ -((raw & 1) as i32))
}

/// Reads a 64-bit varint (at most ten bytes) from a source of bytes; `None` when it is truncated or too long.
pub(crate) fn decode_i64(next_byte: impl FnMut() -> Option<u8>) -> Option<i64> {
    let raw = decode_u64(next_byte, 10)?;
    Some((raw >> 1) as i64 ^ -((raw & 1) as i64))
}

/// Decodes a varint of at most three bytes at the start of a slice, and returns its size too. `None` for any other input.
#[inline(always)]
pub(crate) fn decode_short(bytes: &[u8]) -> Option<(i32, usize)> {
    let group = |byte: u8, at: u32| i32::from(byte & 0x7f) << (7 * at);
    let (raw, size_bytes) = match *bytes {
        [first, ..] if first < 0x80 => (group(first, 0), 1),
        [first, second, ..] if second < 0x80 => (group(first, 0) | group(second, 1), 2),
        [first, second, third, ..] if third < 0x80 => (group(first, 0) | group(second, 1) | group(third, 2), 3),
        _ => return None,
    };
    Some(((raw >> 1) ^ -(raw & 1), size_bytes))
}

/// [`decode_i32`] from the start of a slice, which is advanced.
pub(crate) fn read_i32(bytes: &mut &[u8]) -> Option<i32> {
    decode_i32(|| bytes.split_off_first().copied())
}

/// [`decode_i64`] from the start of a slice, which is advanced.
pub(crate) fn read_i64(bytes: &mut &[u8]) -> Option<i64> {
    decode_i64(|| bytes.split_off_first().copied())
}

fn decode_u64(mut next_byte: impl FnMut() -> Option<u8>, bytes_max: u32) -> Option<u64> {
    let mut value = 0u64;
    for at in 0..bytes_max {
        let byte = next_byte()?;
        let group = u64::from(byte & 0x7f);
        let shift = 7 * at;
        // The tenth byte holds one bit only.
        if group.leading_zeros() < shift {
            return None;
        }
        value |= group << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

pub(crate) fn write_i32(out: &mut Vec<u8>, value: i32) {
    write_i64(out, i64::from(value));
}

/// The number of bytes that [`write_i64`] writes.
pub(crate) fn size_bytes(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(crate) fn write_i64(out: &mut Vec<u8>, value: i64) {
    let mut raw = zigzag(value);
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn encoding_matches_protocol_buffers() {
        for (value, expected) in [(0, &[0][..]), (-1, &[1]), (1, &[2]), (63, &[126]), (64, &[128, 1]), (-65, &[129, 1])]
        {
            let mut out = Vec::new();
            write_i32(&mut out, value);
            assert_eq!(out, expected, "{value}");
        }
    }

    #[test]
    fn size_matches_encoding() {
        let powers = (0..63).map(|shift| 1_i64 << shift);
        for value in powers.flat_map(|power| [power - 1, power, -power, -power - 1]).chain([i64::MIN, i64::MAX]) {
            let mut out = Vec::new();
            write_i64(&mut out, value);
            assert_eq!(size_bytes(value), out.len(), "{value}");
        }
    }

    #[test]
    fn overlong_and_truncated_varints_are_rejected() {
        for mut bytes in [&[][..], &[0x80], &[0xff, 0xff, 0xff, 0xff, 0xff, 0x01], &[0xff, 0xff, 0xff, 0xff, 0x1f]] {
            assert_eq!(read_i32(&mut bytes), None);
        }
        assert_eq!(read_i64(&mut &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02][..]), None);
    }

    proptest! {
        #[test]
        fn short_varints_decode_like_any_other(bytes in prop::collection::vec(any::<u8>(), 0..6)) {
            let mut rest = &bytes[..];
            let expected = read_i32(&mut rest).map(|value| (value, bytes.len() - rest.len()));
            prop_assert_eq!(decode_short(&bytes), expected.filter(|(_, size_bytes)| *size_bytes <= 3));
        }

        #[test]
        fn round_trip(wide: i64, narrow: i32) {
            let mut out = Vec::new();
            write_i64(&mut out, wide);
            write_i32(&mut out, narrow);
            let mut rest = &out[..];
            prop_assert_eq!(read_i64(&mut rest), Some(wide));
            prop_assert_eq!(read_i32(&mut rest), Some(narrow));
            prop_assert!(rest.is_empty());
        }
    }
}
