//! Packs: the live batches of a range of committed entries, sorted by location, so that a partition's batches are adjacent.
//!
//! `<first index>-<end index>.pack`, little endian. A pack is synced under a temporary name before it is renamed, and never
//! changes afterwards. The summary and the block index are stored twice, because no batch can be found without them.
//!
//! ```text
//!  file     | summary | block | block | … | block index | block index | summary |
//!  summary  magic DLPK 4, CRC of bytes 8-48 4, version 4, CRC of the block index 4, first index 8, end index 8,
//!           end of the blocks 8, number of blocks 8
//!  block    batches of one partition, 32 KiB at most unless it is one batch; each batch follows its head
//!  head     log index 8, start in the entry 4, size 4, CRC of the batch 4, CRC of these 20 bytes 4
//!  index    per block: topic id 16, partition 4, log index 8 and start 4 of its first batch, position in the file 8
//! ```

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use duolog_checksum::crc32c;
use duolog_types::{BatchLocation, LogIndex, TopicId, TopicPartition};

use crate::disk::direct::DirectWriter;
use crate::disk::{DIRECT_ALIGNMENT_BYTES, Disk, DiskFile};
use crate::entry::Caching;
use crate::error::LogError;
use crate::files::atomic_file::{TEMPORARY_SUFFIX, remove_if_exists};
use crate::files::format::Invalid;
use crate::files::segment::{BatchRead, corrupt, range_path, read_error};

pub(crate) const SUFFIX: &str = ".pack";
const MAGIC: u32 = u32::from_le_bytes(*b"DLPK");
const VERSION: u32 = 1;
const SUMMARY_BYTES: usize = 48;
const HEAD_BYTES: usize = 24;
const INDEX_ROW_BYTES: usize = 40;
const BLOCK_BYTES: u64 = 32 << 10;
const BUFFER_BYTES: usize = 1 << 20;
/// The writer syncs after this many bytes. One large sync at the end would delay the flushes of the log.
const SYNC_BYTES: u64 = 2 << 20;
/// Blocks that a scan verifies at a time.
const SCAN_BLOCKS: usize = 8;
/// A range is read in pieces of about this size, so that the CPU cache still holds a piece when it is verified.
const PIECE_BYTES: u64 = 256 << 10;

/// A location without its size: the sort key.
type Key = (TopicPartition, LogIndex, u32);

fn key_of(location: &BatchLocation) -> Key {
    (location.partition, location.index, location.start)
}

/// The size of a pack, computed from the locations of its batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PackSize {
    /// The number of batches.
    pub batches: u64,
    /// Their bytes, without heads.
    pub batch_bytes: u64,
    /// The number of their partitions.
    pub partitions: u64,
    /// The number of their blocks.
    pub blocks: u64,
    /// The partition and the bytes of the last block.
    block: Option<(TopicPartition, u64)>,
}

impl PackSize {
    /// Adds the next batch in the order of locations. Returns whether it begins a block.
    pub fn add(&mut self, location: &BatchLocation) -> bool {
        let bytes = HEAD_BYTES as u64 + u64::from(location.size_bytes);
        let open = self.block.filter(|(partition, _)| *partition == location.partition).map(|(_, used)| used);
        let continued = open.filter(|used| used + bytes <= BLOCK_BYTES);
        self.batches += 1;
        self.batch_bytes += u64::from(location.size_bytes);
        self.partitions += u64::from(open.is_none());
        self.blocks += u64::from(continued.is_none());
        self.block = Some((location.partition, continued.unwrap_or(0) + bytes));
        continued.is_none()
    }

    /// The size of all batches of one partition.
    #[must_use]
    pub fn of_partition(batches: u64, batch_bytes: u64, blocks: u64) -> Self {
        Self { batches, batch_bytes, partitions: 1, blocks, block: None }
    }

    /// Adds the batches of other partitions.
    pub fn extend(&mut self, other: &Self) {
        self.batches += other.batches;
        self.batch_bytes += other.batch_bytes;
        self.partitions += other.partitions;
        self.blocks += other.blocks;
    }

    /// The size of the file; 0 without batches, because no file is written then.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        match self.batches {
            0 => 0,
            _ => self.data_end() + 2 * self.blocks * INDEX_ROW_BYTES as u64 + SUMMARY_BYTES as u64,
        }
    }

    fn data_end(&self) -> u64 {
        SUMMARY_BYTES as u64 + self.batches * HEAD_BYTES as u64 + self.batch_bytes
    }
}

/// Writes one pack. Its methods block.
pub struct PackWriter {
    pack: WrittenPack,
    file: Option<Arc<dyn DiskFile>>,
    direct: DirectWriter,
    size: PackSize,
    last: Option<Key>,
    index: Vec<u8>,
    buffer: Vec<u8>,
    written_bytes: u64,
    unsynced_bytes: u64,
}

/// A complete and synced pack under its temporary name. It is deleted on drop, unless it was published.
pub struct WrittenPack {
    disk: Arc<dyn Disk>,
    temporary: PathBuf,
    pub(crate) path: PathBuf,
    pub(crate) range: Range<LogIndex>,
    pub(crate) size_bytes: u64,
}

impl PackWriter {
    /// The path of the published pack of the entries in `range`.
    #[must_use]
    pub fn path(dir: &Path, range: &Range<LogIndex>) -> PathBuf {
        range_path(dir, range, SUFFIX)
    }

    /// Starts the pack of the entries in `range`. The first batches create its file in `dir`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, range: Range<LogIndex>) -> Self {
        let path = range_path(dir, &range, SUFFIX);
        let temporary = PathBuf::from(format!("{}.{:016x}{TEMPORARY_SUFFIX}", path.display(), disk.random_salt()));
        Self {
            pack: WrittenPack { disk, temporary, path, range, size_bytes: 0 },
            file: None,
            direct: DirectWriter::Unavailable,
            size: PackSize::default(),
            last: None,
            index: Vec::new(),
            buffer: vec![0; SUMMARY_BYTES],
            written_bytes: 0,
            unsynced_bytes: 0,
        }
    }

    /// Chooses whether the pack passes through the page cache, which is the default. Its last write always does.
    #[must_use]
    pub fn with_caching(self, caching: Caching) -> Self {
        let direct = if caching == Caching::Bypass { DirectWriter::Unopened } else { DirectWriter::Unavailable };
        Self { direct, ..self }
    }

    /// Adds a batch. An empty one records that the batch is lost on every replica.
    ///
    /// # Errors
    /// [`LogError::Unsorted`] unless the location is in the range and above the previous one; [`LogError::NoSpace`],
    /// [`LogError::Io`].
    pub fn append(&mut self, location: BatchLocation, batch: &[u8]) -> Result<(), LogError> {
        let key = key_of(&location);
        let size_bytes = u32::try_from(batch.len()).ok();
        let Some(size_bytes) =
            size_bytes.filter(|_| Some(key) > self.last && self.pack.range.contains(&location.index))
        else {
            return Err(LogError::Unsorted { file: self.pack.path.clone(), index: location.index });
        };
        self.last = Some(key);
        let position_bytes = self.size.data_end();
        if self.size.add(&BatchLocation { size_bytes, ..location }) {
            self.index.put_slice(&location.partition.topic.0);
            self.index.put_u32_le(location.partition.partition);
            self.index.put_u64_le(location.index.0);
            self.index.put_u32_le(location.start);
            self.index.put_u64_le(position_bytes);
        }
        let head = self.buffer.len();
        self.buffer.put_u64_le(location.index.0);
        self.buffer.put_u32_le(location.start);
        self.buffer.put_u32_le(size_bytes);
        self.buffer.put_u32_le(crc32c(batch));
        self.buffer.put_u32_le(crc32c(&self.buffer[head..]));
        self.buffer.put_slice(batch);
        if self.buffer.len() >= BUFFER_BYTES {
            self.write_buffer(self.buffer.len() - self.buffer.len() % DIRECT_ALIGNMENT_BYTES)?;
        }
        Ok(())
    }

    /// Writes the first bytes of the buffer.
    fn write_buffer(&mut self, length_bytes: usize) -> Result<Arc<dyn DiskFile>, LogError> {
        let path = &self.pack.temporary;
        let io = |action| move |error| LogError::io(action, path, error);
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(self.pack.disk.create(path).map_err(io("create"))?).clone(),
        };
        self.direct
            .write(&*file, &[IoSlice::new(&self.buffer[..length_bytes])], self.written_bytes)
            .map_err(io("write"))?;
        self.written_bytes += length_bytes as u64;
        self.unsynced_bytes += length_bytes as u64;
        self.buffer.drain(..length_bytes);
        if self.unsynced_bytes >= SYNC_BYTES {
            self.unsynced_bytes = 0;
            file.sync_data().map_err(io("flush"))?;
        }
        Ok(file)
    }

    /// Completes and syncs the file. `None` if there was no batch.
    ///
    /// # Errors
    /// [`LogError::NoSpace`], [`LogError::Io`].
    pub fn finish(mut self) -> Result<Option<WrittenPack>, LogError> {
        if self.size.batches == 0 {
            return Ok(None);
        }
        let range = self.pack.range.clone();
        let index_crc = crc32c(&self.index);
        let summary = Summary { range, data_end: self.size.data_end(), blocks: self.size.blocks, index_crc }.encode();
        self.buffer.extend([&self.index, &self.index, &summary].into_iter().flatten());
        self.direct = DirectWriter::Unavailable;
        let file = self.write_buffer(self.buffer.len())?;
        let written = file.write_all_at(&[IoSlice::new(&summary)], 0).and_then(|()| file.sync_data());
        written.map_err(|error| LogError::io("write", &self.pack.temporary, error))?;
        self.pack.size_bytes = self.written_bytes;
        Ok(Some(self.pack))
    }
}

impl WrittenPack {
    /// Its entries.
    #[must_use]
    pub fn range(&self) -> &Range<LogIndex> {
        &self.range
    }

    /// The size of its file.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Gives the file its name, which is durable after the next sync of its directory. For the directory of an open log, use
    /// [`crate::CommitLog::add_packs`].
    ///
    /// # Errors
    /// [`LogError::Io`].
    pub fn publish(&self) -> Result<(), LogError> {
        self.disk.rename(&self.temporary, &self.path).map_err(|error| LogError::io("rename", &self.temporary, error))
    }
}

impl Drop for WrittenPack {
    fn drop(&mut self) {
        if let Err(error) = remove_if_exists(&*self.disk, &self.temporary) {
            tracing::warn!(%error, "failed to delete an unused pack; the next start deletes it");
        }
    }
}

struct Summary {
    range: Range<LogIndex>,
    data_end: u64,
    blocks: u64,
    index_crc: u32,
}

impl Summary {
    fn encode(&self) -> Vec<u8> {
        let mut rest = [VERSION, self.index_crc].map(u32::to_le_bytes).concat();
        rest.extend([self.range.start.0, self.range.end.0, self.data_end, self.blocks].map(u64::to_le_bytes).concat());
        [&MAGIC.to_le_bytes()[..], &crc32c(&rest).to_le_bytes(), &rest].concat()
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, Invalid> {
        let magic = bytes.get_u32_le();
        let crc = bytes.get_u32_le();
        check_crc(bytes, crc)?;
        if (magic, bytes.get_u32_le()) != (MAGIC, VERSION) {
            return Err(Invalid::Magic);
        }
        let index_crc = bytes.get_u32_le();
        let range = LogIndex(bytes.get_u64_le())..LogIndex(bytes.get_u64_le());
        Ok(Self { range, data_end: bytes.get_u64_le(), blocks: bytes.get_u64_le(), index_crc })
    }
}

fn check_crc(bytes: &[u8], expected: u32) -> Result<(), Invalid> {
    let found = crc32c(bytes);
    if found == expected { Ok(()) } else { Err(Invalid::Checksum { expected, found }) }
}

/// The head of a batch.
struct Head {
    index: LogIndex,
    start: u32,
    size_bytes: usize,
    crc: u32,
}

impl Head {
    /// Decodes the head at the beginning of `block`, and checks that its batch is within it.
    fn decode(block: &[u8]) -> Result<Self, Invalid> {
        let (mut fields, mut rest) = block.split_at_checked(HEAD_BYTES - 4).ok_or(Invalid::EndOfFile)?;
        check_crc(fields, rest.try_get_u32_le().map_err(|_| Invalid::EndOfFile)?)?;
        let index = LogIndex(fields.get_u64_le());
        let start = fields.get_u32_le();
        let head = Self { index, start, size_bytes: fields.get_u32_le() as usize, crc: fields.get_u32_le() };
        if head.size_bytes <= rest.len() { Ok(head) } else { Err(Invalid::EndOfFile) }
    }
}

/// An open pack with its block index.
pub(crate) struct Pack {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    /// The first key and the position of each block.
    blocks: Vec<(Key, u64)>,
    data_end: u64,
}

/// How many intact copies of the summary and the block index a reader requires.
#[derive(Clone, Copy)]
pub(crate) enum Copies {
    Any,
    Both,
}

impl Copies {
    fn select<T>(self, read: impl Fn(u64) -> Result<T, LogError>) -> Result<T, LogError> {
        match self {
            Self::Any => read(0).or_else(|_| read(1)),
            Self::Both => read(0).and_then(|_| read(1)),
        }
    }
}

impl Pack {
    pub(crate) fn open(disk: &dyn Disk, path: &Path, copies: Copies) -> Result<Self, LogError> {
        let file = disk.open(path).map_err(|error| LogError::io("open", path, error))?;
        let length = file.len().map_err(|error| LogError::io("measure", path, error))?;
        let mut pack = Self { file, path: path.to_owned(), blocks: Vec::new(), data_end: 0 };
        let summary = copies.select(|copy| {
            let at = copy * length.saturating_sub(SUMMARY_BYTES as u64);
            let summary = Summary::decode(&pack.read_bytes(at..at + SUMMARY_BYTES as u64)?);
            let is_own = |summary: &Summary| {
                range_path(Path::new(""), &summary.range, SUFFIX).file_name() == path.file_name()
                    && summary.data_end <= length
                    && summary.blocks <= length / HEAD_BYTES as u64
            };
            let summary = summary.and_then(|summary| if is_own(&summary) { Ok(summary) } else { Err(Invalid::Field) });
            summary.map_err(|invalid| corrupt(path, at, invalid))
        })?;
        let index = copies.select(|copy| {
            let index_bytes = summary.blocks * INDEX_ROW_BYTES as u64;
            let at = summary.data_end + copy * index_bytes;
            let index = pack.read_bytes(at..at + index_bytes)?;
            check_crc(&index, summary.index_crc).map_err(|invalid| corrupt(path, at, invalid))?;
            Ok(index)
        })?;
        let block = |row: &[u8; INDEX_ROW_BYTES]| {
            let (topic, mut rest) = row.split_first_chunk().expect("a row begins with a topic id");
            let partition = TopicPartition { topic: TopicId(*topic), partition: rest.get_u32_le() };
            ((partition, LogIndex(rest.get_u64_le()), rest.get_u32_le()), rest.get_u64_le())
        };
        pack.blocks = index.as_chunks().0.iter().map(block).collect();
        pack.data_end = summary.data_end;
        Ok(pack)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&self.blocks[..])
    }

    fn read_bytes(&self, range: Range<u64>) -> Result<Bytes, LogError> {
        let length_bytes = usize::try_from(range.end - range.start).expect("a few blocks fit the memory");
        self.file.read_bytes_at(range.start, length_bytes).map_err(|error| read_error(&self.path, range.start, error))
    }

    /// The position of a block, or the end of the last one.
    fn position(&self, block: usize) -> u64 {
        self.blocks.get(block).map_or(self.data_end, |(_, position)| *position)
    }

    /// Reads batches and checks their CRCs, so that a corrupt copy does not hide another one. Ascending locations in adjacent blocks take one read.
    pub(crate) fn read(&self, locations: &[BatchLocation]) -> Vec<BatchRead> {
        let block_of = |key: Key| self.blocks.partition_point(|(first, _)| *first <= key).saturating_sub(1);
        let lookups: Vec<(usize, Key)> = locations.iter().map(key_of).map(|key| (block_of(key), key)).collect();
        let mut reads = Vec::with_capacity(lookups.len());
        for chunk in lookups.chunk_by(|before, next| before.1 < next.1 && next.0 <= before.0 + 1) {
            let begin = self.position(chunk[0].0);
            let bytes = self.read_bytes(begin..self.position(chunk[chunk.len() - 1].0 + 1));
            for in_block in chunk.chunk_by(|before, next| before.0 == next.0) {
                let block = in_block[0].0;
                let keys = in_block.iter().map(|(_, key)| *key);
                let range = self.position(block)..self.position(block + 1);
                let own = match &bytes {
                    Ok(bytes) => Ok(bytes.slice((range.start - begin) as usize..(range.end - begin) as usize)),
                    // An unreadable sector must not hide the other blocks.
                    Err(_) => self.read_bytes(range),
                };
                let mut at = 0;
                reads.extend(keys.map(|key| self.find(block, own.as_ref().map_err(Clone::clone)?, &mut at, key)));
            }
        }
        reads
    }

    /// Advances `at` within the bytes of a block to the batch with this key.
    fn find(&self, block: usize, bytes: &Bytes, at: &mut usize, (partition, index, start): Key) -> BatchRead {
        while *at < bytes.len() && self.blocks[block].0.0 == partition {
            let position_bytes = self.position(block) + *at as u64;
            let corrupt = |invalid| corrupt(&self.path, position_bytes, invalid);
            let head = Head::decode(&bytes[*at..]).map_err(corrupt)?;
            if (head.index, head.start) > (index, start) {
                break;
            }
            *at += HEAD_BYTES + head.size_bytes;
            if (head.index, head.start) == (index, start) {
                let batch = bytes.slice(*at - head.size_bytes..*at);
                return check_crc(&batch, head.crc).map(|()| Some(batch)).map_err(corrupt);
            }
        }
        Ok(None)
    }
}

/// The batches of one partition in a pack, from a location on. They may be dead, and the caller **must verify** them. Blocks.
///
/// It ends early at an unreadable block or a corrupt head. [`crate::CommitLog::read_batches`] reports the cause.
/// It gives no prefetch advice, because the kernel's own read-ahead is cheaper.
pub struct PackRange {
    pack: Arc<Pack>,
    first: BatchLocation,
    /// The unread blocks of the partition.
    blocks: Range<usize>,
    /// The rest of the last read.
    piece: Bytes,
    expected_bytes: u64,
    returned_bytes: u64,
}

impl PackRange {
    pub(crate) fn new(pack: Arc<Pack>, first: BatchLocation, expected_bytes: u64) -> Option<Self> {
        let start = pack.blocks.partition_point(|(key, _)| *key <= key_of(&first)).checked_sub(1)?;
        if pack.blocks[start].0.0 != first.partition {
            return None;
        }
        let end = pack.blocks.partition_point(|(key, _)| key.0 <= first.partition);
        Some(Self { pack, first, blocks: start..end, piece: Bytes::new(), expected_bytes, returned_bytes: 0 })
    }

    /// Whether it has returned the partition's last batch in the pack.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.blocks.is_empty() && self.piece.is_empty()
    }

    /// Reads the next blocks. The first read takes only one, because the caller may stop at once.
    fn read_piece(&mut self) -> Option<Bytes> {
        let from = self.pack.position(self.blocks.start);
        let (_, later) = self.pack.blocks[self.blocks.clone()].split_first()?;
        let wanted_bytes = match self.returned_bytes {
            0 => 0,
            returned => self.expected_bytes.saturating_sub(returned).min(PIECE_BYTES),
        };
        let end = self.blocks.start + 1 + later.partition_point(|(_, position)| *position < from + wanted_bytes);
        let piece = self.pack.read_bytes(from..self.pack.position(end)).ok()?;
        self.blocks.start = end;
        Some(piece)
    }
}

impl Iterator for PackRange {
    type Item = (BatchLocation, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.piece.is_empty() {
                self.piece = self.read_piece()?;
            }
            let Head { index, start, size_bytes, .. } = Head::decode(&self.piece).ok()?;
            self.piece.advance(HEAD_BYTES);
            let batch = self.piece.split_to(size_bytes);
            if (index, start) >= (self.first.index, self.first.start) {
                self.returned_bytes += size_bytes as u64;
                return Some((BatchLocation { index, start, size_bytes: size_bytes as u32, ..self.first }, batch));
            }
        }
    }
}

/// Verifies a pack a few blocks at a time. Each item is the number of bytes that were found intact. Blocks.
pub struct PackScan {
    pack: Pack,
    next_block: usize,
}

impl PackScan {
    /// Opens a pack, and verifies its summaries and block indexes.
    ///
    /// # Errors
    /// [`LogError::Corrupt`], [`LogError::Io`].
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Self, LogError> {
        Ok(Self { pack: Pack::open(disk, path, Copies::Both)?, next_block: 0 })
    }

    fn verify(&self, range: Range<u64>) -> Result<u64, LogError> {
        let bytes = self.pack.read_bytes(range.clone())?;
        let mut at = 0;
        while at < bytes.len() {
            let end = Head::decode(&bytes[at..]).and_then(|head| {
                let batch = at + HEAD_BYTES..at + HEAD_BYTES + head.size_bytes;
                check_crc(&bytes[batch.clone()], head.crc).map(|()| batch.end)
            });
            at = end.map_err(|invalid| corrupt(&self.pack.path, range.start + at as u64, invalid))?;
        }
        Ok(range.end - range.start)
    }
}

impl Iterator for PackScan {
    type Item = Result<u64, LogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let range = self.pack.position(self.next_block)..self.pack.position(self.next_block + SCAN_BLOCKS);
        self.next_block += SCAN_BLOCKS;
        (!range.is_empty()).then(|| self.verify(range))
    }
}
