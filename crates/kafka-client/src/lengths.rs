//! A limit on the array lengths in a response.
//!
//! kafka-protocol limits an array's length only by the remaining bytes, so a large response could take gigabytes. It therefore reads
//! from a buffer that hides every length above [`ELEMENTS_MAX`]: the decoder sees an empty field. If it then reads bytes, which needs
//! no allocation, it gets all of them. Otherwise the response is rejected. This needs no schema.
//!
//! Before an API's flexible versions, a length looks like any other INT32. The limit applies to all of them there.

use std::ops::Range;

use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};
use kafka_protocol::protocol::{Decodable, HeaderVersion};

const ELEMENTS_MAX: usize = 1 << 20;
const VARINT_BYTES_MAX: usize = 5;
const INVALID: TryGetError = TryGetError { requested: 1, available: 0 };

/// Decodes the body of a response.
pub(super) fn decode<T: Decodable + HeaderVersion>(bytes: Bytes, version: i16) -> Result<T, String> {
    let mut buffer = Limited { bytes, is_flexible: T::header_version(version) > 0, hidden: 0 };
    match T::decode(&mut buffer, version) {
        _ if buffer.hidden > 0 => Err(format!("a count of {} exceeds the limit of {ELEMENTS_MAX}", buffer.hidden)),
        Ok(_) if buffer.has_remaining() => Err(format!("{} trailing bytes", buffer.remaining())),
        result => result.map_err(|error| error.to_string()),
    }
}

struct Limited {
    bytes: Bytes,
    is_flexible: bool,
    /// The length that the last read hid, or 0. Only bytes can be read while there is one.
    hidden: usize,
}

impl Buf for Limited {
    fn remaining(&self) -> usize {
        self.chunk().len()
    }

    fn chunk(&self) -> &[u8] {
        if self.hidden > 0 { &[] } else { &self.bytes[..] }
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }

    /// The decoder reads varints and booleans with it. The rest of a small varint is a small varint too.
    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        let last = self.chunk().iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80).ok_or(INVALID)?;
        let value = self.bytes[..=last].iter().rfold(0_usize, |value, byte| (value << 7) | usize::from(byte & 0x7f));
        if value <= ELEMENTS_MAX {
            return self.bytes.try_get_u8();
        }
        self.advance(last + 1);
        // A compact length is encoded as length + 1.
        self.hidden = value - 1;
        Ok(1)
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        let value = self.try_get_u32()? as i32;
        if self.is_flexible || value <= ELEMENTS_MAX as i32 {
            return Ok(value);
        }
        self.hidden = value as usize;
        Ok(0)
    }
}

impl ByteBuf for Limited {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.split_to(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        let hidden = std::mem::take(&mut self.hidden);
        self.bytes.try_get_bytes(size + hidden)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::protocol::Encodable;

    use super::*;

    #[test]
    fn records_may_exceed_the_limit() {
        for size in [300, ELEMENTS_MAX - 1, ELEMENTS_MAX, ELEMENTS_MAX + 1] {
            let data = PartitionData::default().with_records(Some(vec![0xff_u8; size].into()));
            let topic = FetchableTopicResponse::default().with_partitions(vec![data; 2]);
            let response = FetchResponse::default().with_responses(vec![topic]);
            for version in [11, 13] {
                let mut bytes = Vec::<u8>::new();
                response.encode(&mut bytes, version).unwrap();
                assert!(decode::<FetchResponse>(bytes.into(), version).unwrap() == response, "{size} in v{version}");
            }
        }
    }

    #[test]
    fn arrays_may_not_exceed_the_limit() {
        for (version, topic_count) in [(11, &b"\x00\x10\x00\x01"[..]), (13, &b"\x82\x80\x40"[..])] {
            let bytes = [&[0_u8; 10][..], topic_count, &[0_u8][..]].concat();
            let error = decode::<FetchResponse>(bytes.into(), version).unwrap_err();
            assert_eq!(error, "a count of 1048577 exceeds the limit of 1048576");
        }
    }
}
