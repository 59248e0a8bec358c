//! The codecs with which RocketMQ clients compress the body of a single message.

use std::io::{self, Read};

use bytes::Bytes;

use crate::Compression;

/// The codec of a message body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyCodec {
    /// RFC 1952.
    Gzip,
    /// RFC 1950.
    Zlib,
    /// The LZ4 frame format, with independent blocks.
    Lz4,
    /// RFC 8878.
    Zstd,
}

impl BodyCodec {
    /// Decompresses a body into at most `limit` bytes.
    ///
    /// # Errors
    /// The body is corrupt or truncated, or it exceeds the limit.
    pub fn decompress(self, body: &[u8], limit: usize) -> io::Result<Bytes> {
        let decoder: Box<dyn Read + '_> = match self {
            Self::Zlib => Box::new(flate2::bufread::ZlibDecoder::new(body)),
            Self::Gzip => Compression::Gzip.decoder(body).map_err(io::Error::other)?,
            Self::Lz4 => Compression::Lz4.decoder(body).map_err(io::Error::other)?,
            Self::Zstd => Compression::Zstd.decoder(body).map_err(io::Error::other)?,
        };
        let mut out = Vec::new();
        decoder.take((limit as u64).saturating_add(1)).read_to_end(&mut out)?;
        if out.len() > limit {
            return Err(io::Error::other(format!("the result exceeds {limit} bytes")));
        }
        Ok(out.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_body_within_limit_is_decompressed() {
        let plain: Vec<u8> = (0..2_000_u32).flat_map(|n| (n * n).to_le_bytes()).collect();
        let compressed = |codec: Compression| {
            let mut out = Vec::new();
            codec.compress(None, &plain[..], &mut out).unwrap();
            out
        };
        let mut zlib = Vec::new();
        flate2::read::ZlibEncoder::new(&plain[..], flate2::Compression::fast()).read_to_end(&mut zlib).unwrap();
        for (codec, body) in [
            (BodyCodec::Gzip, compressed(Compression::Gzip)),
            (BodyCodec::Zlib, zlib),
            (BodyCodec::Lz4, compressed(Compression::Lz4)),
            (BodyCodec::Zstd, compressed(Compression::Zstd)),
        ] {
            assert_eq!(codec.decompress(&body, plain.len()).unwrap(), plain, "{codec:?}");
            assert!(codec.decompress(&body, plain.len() - 1).is_err(), "{codec:?} beyond the limit");
            assert!(codec.decompress(&body[..body.len() / 2], plain.len()).is_err(), "{codec:?} truncated");
            assert!(codec.decompress(b"not compressed", plain.len()).is_err(), "{codec:?} with plain text");
        }
    }
}
