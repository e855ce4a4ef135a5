//! Reads the intact records of a ring that recovery refuses to open.

use std::io;

use redb::StorageBackend;

use super::{BLOCK, RECORD_HEAD, Ring, lock};

impl Ring {
    /// Passes every intact record to `each`, in order, with its place. Corrupt records are skipped,
    /// so the caller must check whether a record starts where the previous one ended.
    ///
    /// Pads a truncated file, so `backend` should be a copy. The result must not be appended to.
    ///
    /// # Errors
    /// The disk fails.
    pub fn salvage(
        backend: Box<dyn StorageBackend>,
        slot_bytes: u64,
        each: &mut dyn FnMut(u64, Vec<u8>),
    ) -> io::Result<Ring> {
        let ring = Ring::new(backend, slot_bytes);
        let total = ring
            .backend
            .len()?
            .saturating_sub(BLOCK)
            .div_ceil(slot_bytes);
        ring.backend.set_len(ring.offset(total))?;
        for slot in 0..total {
            let piece = match ring.read_head(slot)? {
                Some(head) => Some(head.piece),
                None => ring
                    .find_record(slot, None, 0)?
                    .map(|place| place / ring.piece_bytes()),
            };
            if let Some(piece) = piece {
                lock(&ring.slots).held.entry(piece).or_insert(slot);
            }
        }
        let mut end = 0;
        let held = lock(&ring.slots).held.clone();
        for (piece, slot) in held {
            while end / ring.piece_bytes() <= piece {
                if ring.record(end)?.is_none() {
                    match ring.find_record(slot, Some(piece), end)? {
                        Some(place) => end = place,
                        None => break,
                    }
                }
                while let Some(bytes) = ring.record(end)? {
                    let place = end;
                    end += (RECORD_HEAD + bytes.len()) as u64;
                    each(place, bytes);
                }
            }
        }
        Ok(ring)
    }
}
