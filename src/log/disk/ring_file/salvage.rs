//! Reads the intact records of a ring file that recovery rejects as corrupt.

use std::io;

use redb::StorageBackend;

use super::{BLOCK, RECORD_HEADER_BYTES, RingFile, lock};

impl RingFile {
    /// Passes every intact record and its position to `each`, in order. Corrupt records are
    /// skipped, so the caller must check whether a record starts where the previous one ended.
    ///
    /// Pads a truncated file, so `backend` should be a copy. The result must not be appended to.
    ///
    /// # Errors
    /// The disk fails.
    pub fn salvage(
        backend: Box<dyn StorageBackend>,
        slot_bytes: u64,
        each: &mut dyn FnMut(u64, Vec<u8>),
    ) -> io::Result<RingFile> {
        let ring = RingFile::new(backend, slot_bytes);
        let total = ring
            .backend
            .len()?
            .saturating_sub(BLOCK)
            .div_ceil(slot_bytes);
        ring.backend.set_len(ring.slot_offset(total))?;
        for slot in 0..total {
            let chunk = match ring.read_slot_header(slot)? {
                Some(header) => Some(header.chunk),
                None => ring
                    .find_record(slot, None, 0)?
                    .map(|position| position / ring.chunk_bytes()),
            };
            if let Some(chunk) = chunk {
                lock(&ring.slots).by_chunk.entry(chunk).or_insert(slot);
            }
        }
        let mut end = 0;
        let slots_by_chunk = lock(&ring.slots).by_chunk.clone();
        for (chunk, slot) in slots_by_chunk {
            while end / ring.chunk_bytes() <= chunk {
                if ring.read_record(end)?.is_none() {
                    match ring.find_record(slot, Some(chunk), end)? {
                        Some(position) => end = position,
                        None => break,
                    }
                }
                while let Some(bytes) = ring.read_record(end)? {
                    let position = end;
                    end += (RECORD_HEADER_BYTES + bytes.len()) as u64;
                    each(position, bytes);
                }
            }
        }
        Ok(ring)
    }
}
