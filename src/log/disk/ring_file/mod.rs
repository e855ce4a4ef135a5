//! An append-only stream of records, stored in one file whose space is reused like a ring buffer.
//!
//! Each byte of the stream has a position that is never reused. The stream is split into chunks,
//! and the file into fixed-size slots that hold one chunk each. A slot whose records have been
//! released is reused for the next chunk, so most syncs only overwrite allocated blocks. Free slots
//! at the end of the file are truncated.
//!
//! ```text
//! file     "hlgr" | format u8 = 1 | 0 u24                                one block, then the slots
//! slot     "hlgs" | checksum u32 | chunk u64 | first u64 | next u64      one block, then the chunk
//! record   position u64 | length u32 | checksum u32 | payload
//! ```
//!
//! Integers are little-endian, and each checksum is a CRC-32C of the other fields. `first` is the
//! oldest chunk that is still needed; only the newest slot's value counts. `next` is the position
//! of the first record that starts in the chunk or after it. Each record contains its own position,
//! so stale data in a reused slot is never mistaken for a new record. The last record is followed
//! by zeroes. Only whole blocks are written, because disks write nothing smaller, so each append
//! rewrites the last block.
//!
//! The last block and the newest slot header are overwritten in place, so the format assumes that
//! power loss leaves each sector with either its old or its new content. `recovery` detects other
//! corruption where it can.

mod recovery;
mod salvage;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::StorageBackend;

use super::BLOCK_BYTES;

const MAGIC: [u8; 8] = *b"hlgr\x01\0\0\0";
const SLOT_MAGIC: [u8; 4] = *b"hlgs";
const SLOT_HEADER_BYTES: usize = 32;
const RECORD_HEADER_BYTES: usize = 16;
const BLOCK: u64 = BLOCK_BYTES as u64;
/// The file is divided into fixed-size slots. This many free ones are kept for reuse before the
/// file is truncated.
const SPARE_SLOTS: usize = 2;
/// Maximum size of the write buffer that is kept between appends. Reusing it avoids a costly
/// allocation.
const MAX_RETAINED_BUFFER_BYTES: usize = 1 << 20;

/// The header of a slot, a fixed-size region of the ring file. It records which chunk of the record
/// stream the slot holds.
#[derive(Clone, Copy, Debug, Default)]
struct SlotHeader {
    chunk: u64,
    first: u64,
    next: u64,
}

impl SlotHeader {
    fn encode(self) -> [u8; SLOT_HEADER_BYTES] {
        let mut bytes = [0; SLOT_HEADER_BYTES];
        bytes[..4].copy_from_slice(&SLOT_MAGIC);
        let numbers = [self.chunk, self.first, self.next].map(u64::to_le_bytes);
        bytes[8..].copy_from_slice(numbers.as_flattened());
        let checksum = crc32c::crc32c(&bytes);
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; SLOT_HEADER_BYTES]) -> Option<SlotHeader> {
        let number = |at: usize| Some(u64::from_le_bytes(bytes[at..at + 8].try_into().ok()?));
        let header = SlotHeader {
            chunk: number(8)?,
            first: number(16)?,
            next: number(24)?,
        };
        (header.encode() == *bytes).then_some(header)
    }
}

/// Maps each live chunk of the record stream to the fixed-size file region (slot) that stores it,
/// and lists the free slots.
#[derive(Debug, Default)]
struct SlotTable {
    by_chunk: BTreeMap<u64, u64>,
    free: BTreeSet<u64>,
    total: u64,
}

/// A ring file of records. Supports one writer and concurrent readers.
#[derive(Debug)]
pub struct RingFile {
    backend: Box<dyn StorageBackend>,
    slot_bytes: u64,
    slots: Mutex<SlotTable>,
    writer: Mutex<AppendState>,
}

#[derive(Debug, Default)]
struct AppendState {
    /// The header of the most recently assigned slot (fixed-size region of the file).
    newest: SlotHeader,
    /// The position after the last record.
    end: u64,
    /// The write buffer. Starts with the existing content of the last partial block; the next
    /// append overwrites the rest.
    buffer: Vec<u8>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn corruption_error(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn encode_record_header(position: u64, bytes: &[u8]) -> [u8; RECORD_HEADER_BYTES] {
    let mut header = [0; RECORD_HEADER_BYTES];
    header[..8].copy_from_slice(&position.to_le_bytes());
    header[8..12].copy_from_slice(&(bytes.len() as u32).to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&header[..12]), bytes);
    header[12..].copy_from_slice(&checksum.to_le_bytes());
    header
}

impl RingFile {
    /// Size of a record header, in bytes.
    pub const HEADER_BYTES: u64 = RECORD_HEADER_BYTES as u64;

    /// Size of each slot (fixed-size region of the file), including its header. It is part of the
    /// file format; only tests use another size.
    pub const SLOT_BYTES: u64 = 4 << 20;

    /// Creates a `RingFile` that has not yet read which parts of the file hold which records.
    fn new(backend: Box<dyn StorageBackend>, slot_bytes: u64) -> RingFile {
        RingFile {
            backend,
            slot_bytes,
            slots: Mutex::default(),
            writer: Mutex::default(),
        }
    }

    /// Reads the header of a slot. Returns `None` if it is not intact.
    fn read_slot_header(&self, slot: u64) -> io::Result<Option<SlotHeader>> {
        let mut header = [0; SLOT_HEADER_BYTES];
        self.backend.read(self.slot_offset(slot), &mut header)?;
        Ok(SlotHeader::decode(&header))
    }

    /// Returns how many bytes of records fit in one slot (fixed-size region of the file), after its
    /// header.
    fn chunk_bytes(&self) -> u64 {
        self.slot_bytes - BLOCK
    }

    /// Returns the file offset of a slot.
    fn slot_offset(&self, slot: u64) -> u64 {
        BLOCK + slot * self.slot_bytes
    }

    /// Returns whether the range `position..position + length` of the record stream is entirely
    /// stored in the file.
    fn contains_range(&self, position: u64, length: u64) -> bool {
        let last = position.saturating_add(length - 1) / self.chunk_bytes();
        let slots = lock(&self.slots);
        (position / self.chunk_bytes()..=last).all(|chunk| slots.by_chunk.contains_key(&chunk))
    }

    /// Reads the record at `position`. Returns `None` if there is no intact record.
    fn read_record(&self, position: u64) -> io::Result<Option<Vec<u8>>> {
        if !self.contains_range(position, RingFile::HEADER_BYTES) {
            return Ok(None);
        }
        let mut header = [0; RECORD_HEADER_BYTES];
        self.read(position, &mut header)?;
        let length = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
        if header[..8] != position.to_le_bytes()
            || !self.contains_range(position, RingFile::HEADER_BYTES + u64::from(length))
        {
            return Ok(None);
        }
        let mut bytes = vec![0; length as usize];
        self.read(position + RECORD_HEADER_BYTES as u64, &mut bytes)?;
        Ok((header == encode_record_header(position, &bytes)).then_some(bytes))
    }

    /// Converts a position in the record stream to a file offset. Also returns how many bytes can
    /// be accessed there before the stream continues elsewhere in the file.
    fn locate(&self, position: u64) -> io::Result<(u64, usize)> {
        let chunk = position / self.chunk_bytes();
        let from = position % self.chunk_bytes();
        let slot = lock(&self.slots).by_chunk.get(&chunk).copied();
        let slot = slot
            .ok_or_else(|| corruption_error(format!("chunk {chunk} is no longer in the file")))?;
        Ok((
            self.slot_offset(slot) + BLOCK + from,
            (self.chunk_bytes() - from) as usize,
        ))
    }

    /// Reads bytes from the record stream. If [`RingFile::release`] frees the range concurrently,
    /// its space may be reused and the bytes read are unspecified.
    ///
    /// # Errors
    /// The read fails, or the position is not in the file.
    pub fn read(&self, mut position: u64, mut out: &mut [u8]) -> io::Result<()> {
        while !out.is_empty() {
            let (offset, left) = self.locate(position)?;
            let length = out.len().min(left);
            let (now, later) = out.split_at_mut(length);
            self.backend.read(offset, now)?;
            position += length as u64;
            out = later;
        }
        Ok(())
    }

    /// Appends a record of `length` bytes, all of which `fill` must write. Returns the record's
    /// position; its payload starts [`RingFile::HEADER_BYTES`] later. The record is durable on
    /// return if `sync` is set.
    ///
    /// # Errors
    /// A write or sync fails. The contents of the file are then unknown, and the ring must not be
    /// used again.
    pub fn append(
        &self,
        length: usize,
        sync: bool,
        fill: impl FnOnce(&mut [u8]),
    ) -> io::Result<u64> {
        let mut writer = lock(&self.writer);
        u32::try_from(length).map_err(io::Error::other)?;
        let position = writer.end;
        let partial_bytes = (writer.end % BLOCK) as usize;
        let end = position + (RECORD_HEADER_BYTES + length) as u64;
        let from = position - partial_bytes as u64;
        // Write zeroes where the next record's header would go, to mark the end of the stream. Stop
        // at the end of the chunk in which this record ends.
        let upto = (end + RECORD_HEADER_BYTES as u64).next_multiple_of(BLOCK);
        let upto = upto.min(end.next_multiple_of(self.chunk_bytes()));
        let mut bytes = std::mem::take(&mut writer.buffer);
        bytes.resize((upto - from) as usize, 0);
        let (record, terminator) =
            bytes[partial_bytes..].split_at_mut(RECORD_HEADER_BYTES + length);
        let (header, content) = record.split_at_mut(RECORD_HEADER_BYTES);
        terminator.fill(0);
        fill(content);
        header.copy_from_slice(&encode_record_header(position, content));

        let mut at = from;
        let mut left = &bytes[..];
        while !left.is_empty() {
            let chunk = at / self.chunk_bytes();
            if chunk * self.chunk_bytes() >= position {
                let next = if chunk * self.chunk_bytes() == position {
                    position
                } else {
                    end
                };
                self.assign_slot(&mut writer, chunk, next)?;
            }
            let (offset, available) = self.locate(at)?;
            let length = left.len().min(available);
            self.backend.write(offset, &left[..length])?;
            at += length as u64;
            left = &left[length..];
        }
        if sync {
            self.backend.sync_data()?;
        }
        writer.end = end;
        let tail_bytes = (end % BLOCK) as usize;
        let block = (end - tail_bytes as u64 - from) as usize;
        bytes.copy_within(block..block + tail_bytes, 0);
        if bytes.len() > MAX_RETAINED_BUFFER_BYTES {
            bytes.truncate(tail_bytes);
            bytes.shrink_to_fit();
        }
        writer.buffer = bytes;
        Ok(position)
    }

    /// Assigns a slot (fixed-size region of the file) to hold the given chunk of the record stream.
    /// Syncs the slot's header before any data is written to the slot.
    fn assign_slot(&self, writer: &mut AppendState, chunk: u64, next: u64) -> io::Result<()> {
        let existing = lock(&self.slots).by_chunk.get(&chunk).copied();
        let free = || lock(&self.slots).free.pop_first();
        let slot = match existing.or_else(free) {
            Some(slot) => slot,
            None => self.grow()?,
        };
        let header = SlotHeader {
            chunk,
            first: writer.newest.first,
            next,
        };
        self.write_slot_header(slot, header)?;
        lock(&self.slots).by_chunk.insert(chunk, slot);
        if chunk >= writer.newest.chunk {
            writer.newest = header;
        }
        Ok(())
    }

    fn write_slot_header(&self, slot: u64, header: SlotHeader) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        block[..SLOT_HEADER_BYTES].copy_from_slice(&header.encode());
        self.backend.write(self.slot_offset(slot), &block)?;
        self.backend.sync_data()
    }

    /// Extends the file by one slot (fixed-size region) and fills it with zeroes. That allocates
    /// its disk blocks now, so later syncs need no file system metadata updates.
    fn grow(&self) -> io::Result<u64> {
        let slot = lock(&self.slots).total;
        self.backend.set_len(self.slot_offset(slot + 1))?;
        self.backend
            .write(self.slot_offset(slot), &vec![0; self.slot_bytes as usize])?;
        lock(&self.slots).total = slot + 1;
        Ok(slot)
    }

    /// Discards the records before position `before`, so that their space in the file can be
    /// reused.
    ///
    /// # Errors
    /// Same as [`RingFile::append`].
    pub fn release(&self, before: u64) -> io::Result<()> {
        let mut writer = lock(&self.writer);
        let first = before / self.chunk_bytes();
        if first <= writer.newest.first {
            return Ok(());
        }
        writer.newest.first = first;
        let newest_slot = lock(&self.slots)
            .by_chunk
            .get(&writer.newest.chunk)
            .copied();
        self.write_slot_header(newest_slot.unwrap_or_default(), writer.newest)?;
        // Reuse the released space only after the header that records the new start of the stream
        // is durable. Until then, recovery after a crash would still read it.
        let mut slots = lock(&self.slots);
        let needed = slots.by_chunk.split_off(&first);
        let released = std::mem::replace(&mut slots.by_chunk, needed);
        slots.free.extend(released.into_values());
        let total = slots.total;
        while slots.free.len() > SPARE_SLOTS && slots.free.last() == Some(&(slots.total - 1)) {
            slots.free.pop_last();
            slots.total -= 1;
        }
        if slots.total < total {
            self.backend.set_len(self.slot_offset(slots.total))
        } else {
            Ok(())
        }
    }

    /// Returns how many bytes of the file are free for reuse.
    pub fn bytes_free(&self) -> u64 {
        lock(&self.slots).free.len() as u64 * self.slot_bytes
    }

    pub fn bytes(&self) -> u64 {
        self.backend.len().unwrap_or(0)
    }
}

impl Drop for RingFile {
    fn drop(&mut self) {
        // Closing releases the file locks.
        let _ = self.backend.close();
    }
}
