//! Recovery of a ring file: finds its end, distinguishes a torn write from corruption, and makes
//! the result durable.
//!
//! A crash can tear only the last record, because each record is synced before the next one is
//! written. Likewise, the header of each slot (fixed-size region of the file) is synced before the
//! slot's data. Synced data was therefore lost if an intact record is found:
//!
//! * after an unreadable record, or
//! * beyond the end of the log, in a slot without a header.
//!
//! Task bodies can look like records, and remain in reused slots. Two rules keep them from being
//! mistaken for intact records:
//!
//! * There is no search if the log ends in the zeroes that a completed append leaves.
//! * A record counts only if it contains its own exact position.

use std::io;

use redb::StorageBackend;

use super::{
    BLOCK, BLOCK_BYTES, MAGIC, RECORD_HEADER_BYTES, RingFile, corruption_error,
    encode_record_header, lock,
};

impl RingFile {
    /// Opens a ring file, which may be empty, and passes each record and its position to `each`, in
    /// order. All records are durable when this returns.
    ///
    /// An unreadable last record is dropped: only the caller can know whether it was acknowledged.
    ///
    /// # Errors
    /// The file is not a ring or is corrupt before its last record, or `each` fails.
    pub fn open(
        backend: Box<dyn StorageBackend>,
        slot_bytes: u64,
        each: &mut dyn FnMut(u64, Vec<u8>) -> io::Result<()>,
    ) -> io::Result<RingFile> {
        let ring = RingFile::new(backend, slot_bytes);
        ring.check_magic()?;
        let (start, headerless) = ring.load_slots()?;
        let mut last = start;
        let mut end = start;
        while let Some(bytes) = ring.read_record(end)? {
            last = end;
            end += (RECORD_HEADER_BYTES + bytes.len()) as u64;
            each(last, bytes)?;
        }
        ring.check_end(end, headerless)?;
        ring.persist_tail(last, end)?;
        let mut bytes = vec![0; (end % BLOCK) as usize];
        ring.read(end - end % BLOCK, &mut bytes)?;
        {
            let mut writer = lock(&ring.writer);
            writer.end = end;
            writer.buffer = bytes;
        }
        Ok(ring)
    }

    /// Checks the file header, or writes it into a new file.
    fn check_magic(&self) -> io::Result<()> {
        let length = self.backend.len()?;
        let mut magic = [0; MAGIC.len()];
        if length >= BLOCK {
            self.backend.read(0, &mut magic)?;
        }
        if magic == [0; MAGIC.len()] && length <= BLOCK {
            let mut block = vec![0; BLOCK_BYTES];
            block[..MAGIC.len()].copy_from_slice(&MAGIC);
            self.backend.set_len(BLOCK)?;
            self.backend.write(0, &block)?;
        } else if magic != MAGIC {
            return Err(corruption_error(if magic[..4] == MAGIC[..4] {
                format!("it has format {}, written by a newer version", magic[4])
            } else {
                "it does not start with a log header".to_owned()
            }));
        }
        Ok(())
    }

    /// Reads the header of every slot (fixed-size region of the file) to find which part of the
    /// record stream it holds. Returns the position of the first record, and the slots that have no
    /// valid header or are cut short by the end of the file.
    fn load_slots(&self) -> io::Result<(u64, Vec<u64>)> {
        let length = self.backend.len()?;
        let total = (length - BLOCK) / self.slot_bytes;
        let mut headers = Vec::new();
        let mut headerless = Vec::new();
        for slot in 0..total {
            match self.read_slot_header(slot)? {
                Some(header) => headers.push((slot, header)),
                None => headerless.push(slot),
            }
        }
        if length > self.slot_offset(total) + BLOCK {
            headerless.push(total);
        }
        headers.sort_by_key(|(_, header)| header.chunk);
        let newest = headers
            .last()
            .map(|(_, header)| *header)
            .unwrap_or_default();
        headers.retain(|(_, header)| header.chunk >= newest.first);
        let chunks = headers.iter().map(|(_, header)| header.chunk);
        if !headers.is_empty() && !chunks.eq(newest.first..=newest.chunk) {
            return Err(corruption_error("one of its chunks is missing".to_owned()));
        }
        lock(&self.writer).newest = newest;
        let mut slots = lock(&self.slots);
        slots.free = (0..total).collect();
        slots.total = total;
        for (slot, header) in &headers {
            slots.free.remove(slot);
            slots.by_chunk.insert(header.chunk, *slot);
        }
        Ok((
            headers.first().map_or(0, |(_, header)| header.next),
            headerless,
        ))
    }

    /// Fails if an intact record exists at or beyond `end`, where recovery stopped. That would mean
    /// corruption in the middle of the log, not just a torn last write.
    fn check_end(&self, end: u64, headerless: Vec<u64>) -> io::Result<()> {
        // Search for intact records after `end`, starting in the chunk that contains it. Skip that
        // chunk if the last append completed. Later chunks exist only after an interrupted write or
        // data loss.
        let first = end / self.chunk_bytes() + u64::from(self.is_terminated(end)?);
        let live = lock(&self.slots).by_chunk.clone().split_off(&first);
        let live = live.into_iter().map(|(chunk, slot)| (slot, Some(chunk)));
        for (slot, chunk) in live.chain(headerless.into_iter().map(|slot| (slot, None))) {
            if let Some(later) = self.find_record(slot, chunk, end)? {
                return Err(corruption_error(format!(
                    "recovery stops at position {end} and would drop a later record (at {later})"
                )));
            }
        }
        Ok(())
    }

    /// Returns whether `end` is followed by the zeroes that an append writes after its record.
    fn is_terminated(&self, end: u64) -> io::Result<bool> {
        let mut header = [0; RECORD_HEADER_BYTES];
        if let Ok((offset, left)) = self.locate(end) {
            self.backend
                .read(offset, &mut header[..left.min(RECORD_HEADER_BYTES)])?;
        }
        Ok(header == [0; RECORD_HEADER_BYTES])
    }

    /// Searches a slot (fixed-size region of the file) for an intact record at stream position
    /// `from` or later. `number` says which chunk of the record stream the slot holds, if known.
    pub(super) fn find_record(
        &self,
        slot: u64,
        number: Option<u64>,
        from: u64,
    ) -> io::Result<Option<u64>> {
        let offset = self.slot_offset(slot) + BLOCK;
        let length = self.chunk_bytes().min(self.backend.len()? - offset);
        let mut chunk = vec![0; length as usize];
        self.backend.read(offset, &mut chunk)?;
        // Skip the trailing blocks of zeroes, which are the unused part of a new slot.
        let used = chunk
            .chunks(BLOCK_BYTES)
            .rposition(|block| block != [0; BLOCK_BYTES]);
        let used = used
            .map_or(0, |last| (last + 1) * BLOCK_BYTES)
            .min(chunk.len());
        for (at, byte) in chunk[..used].iter().enumerate() {
            // Cheap pre-filter: a record starts with its own stream position, whose low byte equals
            // the low byte of its offset in the chunk.
            if *byte != at as u8 {
                continue;
            }
            let Some(position) = chunk[at..].first_chunk().copied().map(u64::from_le_bytes) else {
                break;
            };
            let plausible = position >= from
                && position % self.chunk_bytes() == at as u64
                && number.is_none_or(|number| position / self.chunk_bytes() == number);
            // Unlike `starts_with_record`, `read_record` also finds a record that continues in the
            // next slot. But it reads by stream position, so it needs `number`: which chunk of the
            // record stream this slot holds.
            if plausible
                && (starts_with_record(&chunk[at..], position)
                    || (number.is_some() && self.read_record(position)?.is_some()))
            {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    /// Writes the last record, at `last..end`, again and syncs the file.
    ///
    /// The previous process may have died before syncing that record. Syncing without rewriting is
    /// not enough: after a failed sync, Linux keeps the pages readable but no longer treats them as
    /// dirty.
    fn persist_tail(&self, last: u64, end: u64) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        for position in (last - last % BLOCK..end).step_by(BLOCK_BYTES) {
            let (offset, _) = self.locate(position)?;
            self.backend.read(offset, &mut block)?;
            self.backend.write(offset, &block)?;
        }
        // If the file ends in a partly allocated slot, remove it, so that its old header cannot
        // reappear when the file grows.
        let length = self.slot_offset(lock(&self.slots).total);
        if self.backend.len()? > length {
            self.backend.set_len(length)?;
        }
        self.backend.sync_data()
    }
}

fn starts_with_record(bytes: &[u8], position: u64) -> bool {
    let Some((header, rest)) = bytes.split_first_chunk::<RECORD_HEADER_BYTES>() else {
        return false;
    };
    let length = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
    let content = rest.get(..length as usize);
    content.is_some_and(|content| *header == encode_record_header(position, content))
}
