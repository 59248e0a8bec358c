//! The codecs of record batches, as streams.
//!
//! A decoder holds one block or window of its codec, whatever the size of the records. zstd reserves its window (up to 128 MiB,
//! which Java's highest level uses) as address space, and touches only what it fills.

use std::fmt;
use std::io::{self, Read, Write};

use bytes::Bytes;
use zstd::stream::raw::CParameter;

use crate::BatchError;

/// The codec of a batch's records; the number is Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Compression {
    /// Uncompressed.
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Snappy blocks in the framing of snappy-java ("xerial"), or one raw block as librdkafka sends.
    Snappy = 2,
    /// The LZ4 frame format.
    Lz4 = 3,
    /// RFC 8878 (KIP-110).
    Zstd = 4,
}

/// The first eight bytes of snappy-java's stream; version and compatible version follow, four bytes each.
const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;
/// The block size of snappy-java.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// A snappy element of 3 bytes yields at most 64: no block grows more than this.
const SNAPPY_RATIO_MAX: usize = 22;

const LZ4_MAGIC: &[u8; 4] = b"\x04\x22\x4d\x18";
/// Bits of an LZ4 frame's FLG byte.
const LZ4_INDEPENDENT_BLOCKS: u8 = 1 << 5;
const LZ4_DICTIONARY_ID: u8 = 1;
/// The level at which Kafka uses the fast LZ4 compressor. Every other level selects the high-compression one.
const LZ4_FAST_LEVEL: i32 = 9;

/// Higher levels size their tables for a stream of any length, which takes up to hundreds of MiB.
const ZSTD_SMALL_LEVEL_MAX: i32 = 8;
/// These bound them to about 15 MiB. The window of 2 MiB still covers a batch of the default size.
const ZSTD_BOUNDS: [CParameter; 3] = [CParameter::WindowLog(21), CParameter::HashLog(20), CParameter::ChainLog(21)];

impl Compression {
    /// Every codec.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec with Kafka's number `id`.
    #[must_use]
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.get(usize::from(id)).copied()
    }

    /// The codec with this name in the topic config `compression.type`.
    #[must_use]
    pub fn from_config(name: &str) -> Option<Self> {
        match name {
            "uncompressed" => Some(Self::None),
            "gzip" => Some(Self::Gzip),
            "snappy" => Some(Self::Snappy),
            "lz4" => Some(Self::Lz4),
            "zstd" => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Kafka's number.
    #[must_use]
    pub fn id(self) -> u8 {
        self as u8
    }

    /// Decompresses into at most `limit` bytes. Uncompressed records are not copied.
    pub(crate) fn decompress(self, records: &Bytes, limit: usize) -> Result<Bytes, BatchError> {
        if self == Self::None {
            return Ok(records.clone());
        }
        let mut out = Vec::new();
        let one_more = (limit as u64).saturating_add(1);
        self.decoder(records)?.take(one_more).read_to_end(&mut out).map_err(|error| self.failure(&error))?;
        if out.len() > limit {
            return Err(BatchError::OutputTooLarge { limit });
        }
        Ok(out.into())
    }

    /// The decompressed records as a stream. It accepts only framing that Kafka's Java client can read.
    pub(crate) fn decoder<'a>(self, records: &'a [u8]) -> Result<Box<dyn Read + 'a>, BatchError> {
        let open = || -> io::Result<Box<dyn Read + 'a>> {
            Ok(match self {
                Self::None => Box::new(records),
                Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(records)),
                Self::Snappy => Box::new(SnappyDecoder::new(records)),
                Self::Lz4 => {
                    check_lz4_descriptor(records)?;
                    // The decoder would mistake the end of its input for the end of the frame.
                    Box::new(lz4::Decoder::new(records.chain(UnexpectedEnd))?)
                }
                Self::Zstd => Box::new(zstd::stream::read::Decoder::with_buffer(records)?),
            })
        };
        open().map_err(|error| self.failure(&error))
    }

    /// An error of [`Compression::decoder`] as an error of the batch.
    pub(crate) fn failure(self, error: &io::Error) -> BatchError {
        BatchError::Decompress { compression: self, what: error.to_string() }
    }

    /// Compresses a stream of records with the framing of Kafka's Java client.
    ///
    /// `level` is in the range of the topic config `compression.<codec>.level`; `None` is that config's default.
    pub(crate) fn compress(self, level: Option<i32>, mut records: impl Read, mut out: impl Write) -> io::Result<()> {
        match self {
            Self::None => io::copy(&mut records, &mut out).map(drop),
            Self::Gzip => {
                let level = level.and_then(|level| u32::try_from(level).ok()).map(flate2::Compression::new);
                let mut encoder = flate2::write::GzEncoder::new(out, level.unwrap_or_default());
                io::copy(&mut records, &mut encoder)?;
                encoder.finish().map(drop)
            }
            Self::Snappy => compress_xerial(records, out),
            Self::Lz4 => {
                let level = level.filter(|level| *level != LZ4_FAST_LEVEL).map_or(0, i32::unsigned_abs);
                let mut encoder =
                    lz4::EncoderBuilder::new().level(level).block_mode(lz4::BlockMode::Independent).build(out)?;
                io::copy(&mut records, &mut encoder)?;
                encoder.finish().1
            }
            Self::Zstd => {
                let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
                let mut encoder = zstd::Encoder::new(out, level)?;
                if level > ZSTD_SMALL_LEVEL_MAX {
                    ZSTD_BOUNDS.into_iter().try_for_each(|bound| encoder.set_parameter(bound))?;
                }
                io::copy(&mut records, &mut encoder)?;
                encoder.finish().map(drop)
            }
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        })
    }
}

/// Kafka's `Lz4BlockInputStream` implements only part of the frame format.
fn check_lz4_descriptor(records: &[u8]) -> io::Result<()> {
    let flags = records.strip_prefix(LZ4_MAGIC).and_then(<[u8]>::first).ok_or_else(|| invalid("not an LZ4 frame"))?;
    if flags & LZ4_INDEPENDENT_BLOCKS == 0 {
        return Err(invalid(
            "the frame has linked blocks, which Java clients cannot read: compress with independent blocks",
        ));
    }
    if flags & LZ4_DICTIONARY_ID != 0 {
        return Err(invalid("the frame needs a dictionary, which consumers do not have: compress without one"));
    }
    Ok(())
}

/// A reader that fails.
struct UnexpectedEnd;

impl Read for UnexpectedEnd {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(invalid("truncated frame"))
    }
}

/// Reads a xerial stream of blocks, or one raw block.
struct SnappyDecoder<'a> {
    input: &'a [u8],
    is_xerial: bool,
    block: io::Cursor<Vec<u8>>,
}

impl<'a> SnappyDecoder<'a> {
    fn new(input: &'a [u8]) -> Self {
        Self { input, is_xerial: input.starts_with(XERIAL_MAGIC), block: io::Cursor::default() }
    }

    /// Consumes one block or one stream header.
    fn advance(&mut self) -> io::Result<()> {
        let (block, rest) = if !self.is_xerial {
            (self.input, &[][..])
        } else if let Some(versions) = self.input.strip_prefix(XERIAL_MAGIC) {
            // Streams may be concatenated, each with its header.
            self.input = self.input.get(XERIAL_HEADER_BYTES..).ok_or_else(|| invalid("truncated stream header"))?;
            let is_supported = versions.first_chunk().is_some_and(|version| i32::from_be_bytes(*version) >= 1);
            return if is_supported { Ok(()) } else { Err(invalid("stream version below 1")) };
        } else {
            let (length, rest) = self.input.split_first_chunk().ok_or_else(|| invalid("truncated block length"))?;
            rest.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(|| invalid("truncated block"))?
        };
        self.input = rest;
        if snap::raw::decompress_len(block)? > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
            return Err(invalid("block claims more bytes than it can hold"));
        }
        self.block = io::Cursor::new(snap::raw::Decoder::new().decompress_vec(block)?);
        Ok(())
    }
}

impl Read for SnappyDecoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.block.position() == self.block.get_ref().len() as u64 && !self.input.is_empty() {
            self.advance()?;
        }
        self.block.read(out)
    }
}

fn compress_xerial(mut records: impl Read, mut out: impl Write) -> io::Result<()> {
    out.write_all(XERIAL_MAGIC)?;
    out.write_all(&[1_u32.to_be_bytes(); 2].concat())?;
    let mut encoder = snap::raw::Encoder::new();
    let mut plain = Vec::new();
    while records.by_ref().take(XERIAL_BLOCK_BYTES as u64).read_to_end(&mut plain)? > 0 {
        let block = encoder.compress_vec(&plain)?;
        out.write_all(&(block.len() as u32).to_be_bytes())?;
        out.write_all(&block)?;
        plain.clear();
    }
    Ok(())
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: usize = 1 << 20;

    fn compressed(codec: Compression, records: &[u8]) -> Bytes {
        let mut out = Vec::new();
        codec.compress(None, records, &mut out).expect("memory does not fail");
        out.into()
    }

    #[test]
    fn decompression_bomb_stops_at_limit() {
        let zeros = vec![0; 1 << 20];
        for codec in Compression::ALL {
            let bomb = compressed(codec, &zeros);
            assert_eq!(codec.decompress(&bomb, LIMIT).unwrap(), zeros, "{codec}");
            let expected = match codec {
                // Uncompressed input does not expand.
                Compression::None => Ok(zeros.clone().into()),
                _ => Err(BatchError::OutputTooLarge { limit: LIMIT - 1 }),
            };
            assert_eq!(codec.decompress(&bomb, LIMIT - 1), expected, "{codec}");
        }
    }

    #[test]
    fn truncated_stream_is_rejected() {
        let records: Vec<u8> = (0..2000u32).flat_map(|n| (n * n).to_le_bytes()).collect();
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let whole = compressed(codec, &records);
            for end in 0..whole.len() {
                let out = codec.decompress(&whole.slice(..end), LIMIT);
                assert!(out.as_ref() != Ok(&Bytes::from(records.clone())), "{codec} cut at {end}");
            }
        }
    }

    #[test]
    fn snappy_is_read_raw_and_concatenated() {
        let raw = snap::raw::Encoder::new().compress_vec(b"hello hello hello").unwrap();
        assert_eq!(Compression::Snappy.decompress(&raw.into(), LIMIT).unwrap(), &b"hello hello hello"[..]);
        let twice = [compressed(Compression::Snappy, b"one "), compressed(Compression::Snappy, b"two")].concat();
        assert_eq!(Compression::Snappy.decompress(&twice.into(), LIMIT).unwrap(), &b"one two"[..]);
    }

    #[test]
    fn snappy_block_with_impossible_length_is_rejected() {
        let claims_a_megabyte = Bytes::from_static(&[0x80, 0x80, 0x40, 0x00, 0x61]);
        assert!(matches!(
            Compression::Snappy.decompress(&claims_a_megabyte, LIMIT),
            Err(BatchError::Decompress { .. })
        ));
    }

    proptest! {
        #[test]
        fn round_trip(seed: u64, length in 0..100_000_usize) {
            // A strategy for each byte would take longer than all codecs.
            let mut random = duolog_types::SplitMix64(seed);
            let words: Vec<_> = (0..length.div_ceil(8)).map(|_| random.next_u64().to_le_bytes()).collect();
            let records = words.as_flattened()[..length].to_vec();
            for codec in Compression::ALL {
                prop_assert_eq!(&codec.decompress(&compressed(codec, &records), LIMIT).unwrap()[..], &records[..]);
            }
        }

        #[test]
        fn garbage_never_panics(garbage in proptest::collection::vec(any::<u8>(), 0..300), xerial: bool) {
            let mut bytes = if xerial { XERIAL_MAGIC.to_vec() } else { Vec::new() };
            bytes.extend(garbage);
            let bytes = Bytes::from(bytes);
            for codec in Compression::ALL {
                let _ = codec.decompress(&bytes, 10_000);
            }
        }
    }
}
