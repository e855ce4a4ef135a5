//! A stream of records in one file that is written over from its beginning.
//!
//! The stream never ends, and each byte of it has a number for ever. The file has slots of one size, each
//! with a piece of the stream. A slot whose records nobody needs takes the next piece, so that most syncs
//! have nothing to do but to write bytes over others; and slots at the end of the file are cut off.
//!
//! ```text
//! file     "hlgr" | format u8 = 1 | 0 u24            a block, then slots
//! slot     "hlgs" | sum u32 | piece u64 | first u64 | next u64       a block, then its piece
//! record   place u64 | length u32 | sum u32 | its bytes
//! ```
//!
//! All is little-endian, and sums are CRC-32C over everything else. `first` is the first piece that is
//! needed, as of the last slot. `next` is the first record that begins in a piece or behind it. A record
//! names its place, so nothing that a slot held before is taken for new, and zeroes follow upon the last
//! record. Whole blocks are written, the last one again and again: the disk writes nothing smaller.
//!
//! The last block and the newest slot head are overwritten in place, so the format assumes that a power
//! cut leaves each sector with its old or its new content. `recovery` detects what else it can.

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
const SLOT_HEAD: usize = 32;
const RECORD_HEAD: usize = 16;
const BLOCK: u64 = BLOCK_BYTES as u64;
/// Slots that are kept to be written over, if they lie at the end of the file.
const SPARE: usize = 2;
/// Room that is kept from one record to the next: fresh memory costs more than the bytes.
const ROOM_KEPT: usize = 1 << 20;

/// What stands before a piece.
#[derive(Clone, Copy, Debug, Default)]
struct Head {
    piece: u64,
    first: u64,
    next: u64,
}

impl Head {
    fn encode(self) -> [u8; SLOT_HEAD] {
        let mut bytes = [0; SLOT_HEAD];
        bytes[..4].copy_from_slice(&SLOT_MAGIC);
        let numbers = [self.piece, self.first, self.next].map(u64::to_le_bytes);
        bytes[8..].copy_from_slice(numbers.as_flattened());
        let sum = crc32c::crc32c(&bytes);
        bytes[4..8].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; SLOT_HEAD]) -> Option<Head> {
        let number = |at: usize| Some(u64::from_le_bytes(bytes[at..at + 8].try_into().ok()?));
        let head = Head {
            piece: number(8)?,
            first: number(16)?,
            next: number(24)?,
        };
        (head.encode() == *bytes).then_some(head)
    }
}

/// Which slot has which piece.
#[derive(Debug, Default)]
struct Slots {
    held: BTreeMap<u64, u64>,
    free: BTreeSet<u64>,
    total: u64,
}

/// See the module. One writes; others read beside it.
#[derive(Debug)]
pub struct Ring {
    backend: Box<dyn StorageBackend>,
    slot_bytes: u64,
    slots: Mutex<Slots>,
    writer: Mutex<Writer>,
}

#[derive(Debug, Default)]
struct Writer {
    /// Of the highest piece that has a slot.
    top: Head,
    /// Behind the last record.
    end: u64,
    /// Begins with what stands before the end in its block. The rest is of no use any more, and is written
    /// over by the next record.
    bytes: Vec<u8>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn damaged(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn record_head(place: u64, bytes: &[u8]) -> [u8; RECORD_HEAD] {
    let mut head = [0; RECORD_HEAD];
    head[..8].copy_from_slice(&place.to_le_bytes());
    head[8..12].copy_from_slice(&(bytes.len() as u32).to_le_bytes());
    let sum = crc32c::crc32c_append(crc32c::crc32c(&head[..12]), bytes);
    head[12..].copy_from_slice(&sum.to_le_bytes());
    head
}

impl Ring {
    /// What stands before the bytes of a record.
    pub const HEAD: u64 = RECORD_HEAD as u64;

    /// Size of a slot, including its head, in format 1. Only tests use another size.
    pub const SLOT_BYTES: u64 = 4 << 20;

    /// A ring whose slot table is not loaded yet.
    fn new(backend: Box<dyn StorageBackend>, slot_bytes: u64) -> Ring {
        Ring {
            backend,
            slot_bytes,
            slots: Mutex::default(),
            writer: Mutex::default(),
        }
    }

    /// The head of a slot, if it is intact.
    fn read_head(&self, slot: u64) -> io::Result<Option<Head>> {
        let mut head = [0; SLOT_HEAD];
        self.backend.read(self.offset(slot), &mut head)?;
        Ok(Head::decode(&head))
    }

    /// Bytes of the stream in one slot.
    fn piece_bytes(&self) -> u64 {
        self.slot_bytes - BLOCK
    }

    /// File offset of a slot.
    fn offset(&self, slot: u64) -> u64 {
        BLOCK + slot * self.slot_bytes
    }

    /// Whether every piece of `place..place + length` has a slot.
    fn holds(&self, place: u64, length: u64) -> bool {
        let last = place.saturating_add(length - 1) / self.piece_bytes();
        let slots = lock(&self.slots);
        (place / self.piece_bytes()..=last).all(|piece| slots.held.contains_key(&piece))
    }

    /// The record at a place, if there is a whole one.
    fn record(&self, place: u64) -> io::Result<Option<Vec<u8>>> {
        if !self.holds(place, Ring::HEAD) {
            return Ok(None);
        }
        let mut head = [0; RECORD_HEAD];
        self.read(place, &mut head)?;
        let length = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        if head[..8] != place.to_le_bytes() || !self.holds(place, Ring::HEAD + u64::from(length)) {
            return Ok(None);
        }
        let mut bytes = vec![0; length as usize];
        self.read(place + RECORD_HEAD as u64, &mut bytes)?;
        Ok((head == record_head(place, &bytes)).then_some(bytes))
    }

    /// Maps a place to its file offset, and to the number of bytes left in its piece.
    fn locate(&self, place: u64) -> io::Result<(u64, usize)> {
        let (piece, from) = (place / self.piece_bytes(), place % self.piece_bytes());
        let slot = lock(&self.slots).held.get(&piece).copied();
        let slot = slot.ok_or_else(|| damaged(format!("piece {piece} is gone")))?;
        Ok((
            self.offset(slot) + BLOCK + from,
            (self.piece_bytes() - from) as usize,
        ))
    }

    /// Reads from the stream. What was released meanwhile may be anything.
    ///
    /// # Errors
    /// The disk does, or there is no such place.
    pub fn read(&self, mut place: u64, mut out: &mut [u8]) -> io::Result<()> {
        while !out.is_empty() {
            let (offset, left) = self.locate(place)?;
            let length = out.len().min(left);
            let (now, later) = out.split_at_mut(length);
            self.backend.read(offset, now)?;
            (place, out) = (place + length as u64, later);
        }
        Ok(())
    }

    /// Appends a record of so many bytes, each of which `fill` writes. Returns its place when it is durable:
    /// its bytes begin [`Ring::HEAD`] behind that.
    ///
    /// # Errors
    /// The disk does. What it holds then is known to nobody; the ring is not used again.
    pub fn append(
        &self,
        length: usize,
        sync: bool,
        fill: impl FnOnce(&mut [u8]),
    ) -> io::Result<u64> {
        let mut writer = lock(&self.writer);
        u32::try_from(length).map_err(io::Error::other)?;
        let (place, before) = (writer.end, (writer.end % BLOCK) as usize);
        let end = place + (RECORD_HEAD + length) as u64;
        let from = place - before as u64;
        // With room for a head of zeroes behind it, but no further than its last piece.
        let upto = (end + RECORD_HEAD as u64).next_multiple_of(BLOCK);
        let upto = upto.min(end.next_multiple_of(self.piece_bytes()));
        let mut bytes = std::mem::take(&mut writer.bytes);
        bytes.resize((upto - from) as usize, 0);
        let (record, behind) = bytes[before..].split_at_mut(RECORD_HEAD + length);
        let (head, content) = record.split_at_mut(RECORD_HEAD);
        behind.fill(0);
        fill(content);
        head.copy_from_slice(&record_head(place, content));

        let (mut at, mut left) = (from, &bytes[..]);
        while !left.is_empty() {
            let piece = at / self.piece_bytes();
            if piece * self.piece_bytes() >= place {
                let next = if piece * self.piece_bytes() == place {
                    place
                } else {
                    end
                };
                self.begin(&mut writer, piece, next)?;
            }
            let (offset, room) = self.locate(at)?;
            let length = left.len().min(room);
            self.backend.write(offset, &left[..length])?;
            (at, left) = (at + length as u64, &left[length..]);
        }
        if sync {
            self.backend.sync_data()?;
        }
        writer.end = end;
        let begun = (end % BLOCK) as usize;
        let block = (end - begun as u64 - from) as usize;
        bytes.copy_within(block..block + begun, 0);
        if bytes.len() > ROOM_KEPT {
            bytes.truncate(begun);
            bytes.shrink_to_fit();
        }
        writer.bytes = bytes;
        Ok(place)
    }

    /// Finds a slot for a piece, and says there what it is for before it is written to.
    fn begin(&self, writer: &mut Writer, piece: u64, next: u64) -> io::Result<()> {
        let known = lock(&self.slots).held.get(&piece).copied();
        let free = || lock(&self.slots).free.pop_first();
        let slot = match known.or_else(free) {
            Some(slot) => slot,
            None => self.grow()?,
        };
        let head = Head {
            piece,
            first: writer.top.first,
            next,
        };
        self.write_head(slot, head)?;
        lock(&self.slots).held.insert(piece, slot);
        if piece >= writer.top.piece {
            writer.top = head;
        }
        Ok(())
    }

    fn write_head(&self, slot: u64, head: Head) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        block[..SLOT_HEAD].copy_from_slice(&head.encode());
        self.backend.write(self.offset(slot), &block)?;
        self.backend.sync_data()
    }

    /// A slot more, written once: then its blocks are there, and later syncs need not note them.
    fn grow(&self) -> io::Result<u64> {
        let slot = lock(&self.slots).total;
        self.backend.set_len(self.offset(slot + 1))?;
        self.backend
            .write(self.offset(slot), &vec![0; self.slot_bytes as usize])?;
        lock(&self.slots).total = slot + 1;
        Ok(slot)
    }

    /// Nobody needs what lies before this place any more.
    ///
    /// # Errors
    /// As of [`Ring::append`].
    pub fn release(&self, before: u64) -> io::Result<()> {
        let mut writer = lock(&self.writer);
        let first = before / self.piece_bytes();
        if first <= writer.top.first {
            return Ok(());
        }
        writer.top.first = first;
        let top = lock(&self.slots).held.get(&writer.top.piece).copied();
        self.write_head(top.unwrap_or_default(), writer.top)?;
        // Only now: after a power cut everything from the first piece on must be there.
        let mut slots = lock(&self.slots);
        let needed = slots.held.split_off(&first);
        let gone = std::mem::replace(&mut slots.held, needed);
        slots.free.extend(gone.into_values());
        let total = slots.total;
        while slots.free.len() > SPARE && slots.free.last() == Some(&(slots.total - 1)) {
            slots.free.pop_last();
            slots.total -= 1;
        }
        match slots.total < total {
            true => self.backend.set_len(self.offset(slots.total)),
            false => Ok(()),
        }
    }

    /// Bytes of the file that hold nothing that is needed.
    pub fn bytes_free(&self) -> u64 {
        lock(&self.slots).free.len() as u64 * self.slot_bytes
    }

    pub fn bytes(&self) -> u64 {
        self.backend.len().unwrap_or(0)
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        // Its locks go with it.
        let _ = self.backend.close();
    }
}
