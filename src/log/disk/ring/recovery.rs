//! Opens a ring: finds its end, tells a torn write from corruption, and makes the result durable.
//!
//! A record is synced before the next one is written, and a slot head before the slot's data. A crash
//! can therefore tear only the last record. An intact record beyond an unreadable one, or beyond the
//! end in a slot without a head, proves that synced data was lost.
//!
//! Task bodies can imitate records, and a reused slot keeps old bodies beyond the end. So a log that
//! ends in the zeroes of a completed append is not searched, and a match must have its exact place.

use std::io;

use redb::StorageBackend;

use super::{BLOCK, BLOCK_BYTES, MAGIC, RECORD_HEAD, Ring, damaged, lock, record_head};

impl Ring {
    /// Opens a file, which may be empty, and passes each record to `each`, in order, with its place.
    /// All of them are durable when this returns.
    ///
    /// An unreadable last record is dropped: only the caller can know whether it was acknowledged.
    ///
    /// # Errors
    /// The file is not a ring or is corrupt before its last record, or `each` fails.
    pub fn open(
        backend: Box<dyn StorageBackend>,
        slot_bytes: u64,
        each: &mut dyn FnMut(u64, Vec<u8>) -> io::Result<()>,
    ) -> io::Result<Ring> {
        let ring = Ring::new(backend, slot_bytes);
        ring.check_magic()?;
        let (start, headless) = ring.load_slots()?;
        let (mut last, mut end) = (start, start);
        while let Some(bytes) = ring.record(end)? {
            last = end;
            end += (RECORD_HEAD + bytes.len()) as u64;
            each(last, bytes)?;
        }
        ring.check_end(end, headless)?;
        ring.persist_tail(last, end)?;
        let mut bytes = vec![0; (end % BLOCK) as usize];
        ring.read(end - end % BLOCK, &mut bytes)?;
        {
            let mut writer = lock(&ring.writer);
            (writer.end, writer.bytes) = (end, bytes);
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
            return Err(damaged(match magic[..4] == MAGIC[..4] {
                true => format!("it has format {}, and a newer version wrote it", magic[4]),
                false => "it does not start with a log header".to_owned(),
            }));
        }
        Ok(())
    }

    /// Builds the slot table. Returns the place of the first record, and the slots that have no valid
    /// head or are cut short by the end of the file.
    fn load_slots(&self) -> io::Result<(u64, Vec<u64>)> {
        let length = self.backend.len()?;
        let total = (length - BLOCK) / self.slot_bytes;
        let (mut heads, mut headless) = (Vec::new(), Vec::new());
        for slot in 0..total {
            match self.read_head(slot)? {
                Some(head) => heads.push((slot, head)),
                None => headless.push(slot),
            }
        }
        if length > self.offset(total) + BLOCK {
            headless.push(total);
        }
        heads.sort_by_key(|(_, head)| head.piece);
        let top = heads.last().map(|(_, head)| *head).unwrap_or_default();
        heads.retain(|(_, head)| head.piece >= top.first);
        let pieces = heads.iter().map(|(_, head)| head.piece);
        if !heads.is_empty() && !pieces.eq(top.first..=top.piece) {
            return Err(damaged("a piece of it is missing".to_owned()));
        }
        lock(&self.writer).top = top;
        let mut slots = lock(&self.slots);
        (slots.free, slots.total) = ((0..total).collect(), total);
        for (slot, head) in &heads {
            slots.free.remove(slot);
            slots.held.insert(head.piece, *slot);
        }
        Ok((heads.first().map_or(0, |(_, head)| head.next), headless))
    }

    /// Fails if an intact record exists at or beyond `end`.
    fn check_end(&self, end: u64, headless: Vec<u64>) -> io::Result<()> {
        // Later pieces have slots only after an interrupted write or a loss.
        let first = end / self.piece_bytes() + u64::from(self.is_terminated(end)?);
        let held = lock(&self.slots).held.clone().split_off(&first);
        let held = held.into_iter().map(|(piece, slot)| (slot, Some(piece)));
        for (slot, piece) in held.chain(headless.into_iter().map(|slot| (slot, None))) {
            if let Some(later) = self.find_record(slot, piece, end)? {
                return Err(damaged(format!(
                    "recovery stops at position {end} and would drop a later record (at {later})"
                )));
            }
        }
        Ok(())
    }

    /// Whether `end` is followed by the zeroes that an append writes after its record.
    fn is_terminated(&self, end: u64) -> io::Result<bool> {
        let mut head = [0; RECORD_HEAD];
        if let Ok((offset, left)) = self.locate(end) {
            self.backend
                .read(offset, &mut head[..left.min(RECORD_HEAD)])?;
        }
        Ok(head == [0; RECORD_HEAD])
    }

    /// Searches a slot for an intact record whose place is at least `from`. `number` is the piece that
    /// the slot holds, if known.
    pub(super) fn find_record(
        &self,
        slot: u64,
        number: Option<u64>,
        from: u64,
    ) -> io::Result<Option<u64>> {
        let offset = self.offset(slot) + BLOCK;
        let length = self.piece_bytes().min(self.backend.len()? - offset);
        let mut piece = vec![0; length as usize];
        self.backend.read(offset, &mut piece)?;
        // The unused part of a new slot is zeroed.
        let used = piece
            .chunks(BLOCK_BYTES)
            .rposition(|block| block != [0; BLOCK_BYTES]);
        let used = used
            .map_or(0, |last| (last + 1) * BLOCK_BYTES)
            .min(piece.len());
        for (at, byte) in piece[..used].iter().enumerate() {
            // A record starts with its place, whose low byte equals that of its offset.
            if *byte != at as u8 {
                continue;
            }
            let Some(place) = piece[at..].first_chunk().copied().map(u64::from_le_bytes) else {
                break;
            };
            let plausible = place >= from
                && place % self.piece_bytes() == at as u64
                && number.is_none_or(|number| place / self.piece_bytes() == number);
            // The second test finds a record that continues in the next slot. It reads by piece, so
            // it says nothing about a slot whose piece is unknown.
            if plausible
                && (starts_with_record(&piece[at..], place)
                    || (number.is_some() && self.record(place)?.is_some()))
            {
                return Ok(Some(place));
            }
        }
        Ok(None)
    }

    /// Rewrites the last record, `last..end`, and syncs the file.
    ///
    /// The previous process may have died before its sync. A sync alone is not enough: after a failed
    /// one, Linux keeps the pages readable but no longer treats them as dirty.
    fn persist_tail(&self, last: u64, end: u64) -> io::Result<()> {
        let mut block = vec![0; BLOCK_BYTES];
        for place in (last - last % BLOCK..end).step_by(BLOCK_BYTES) {
            let (offset, _) = self.locate(place)?;
            self.backend.read(offset, &mut block)?;
            self.backend.write(offset, &block)?;
        }
        // The head of a partly allocated slot must not reappear when the file grows.
        let length = self.offset(lock(&self.slots).total);
        if self.backend.len()? > length {
            self.backend.set_len(length)?;
        }
        self.backend.sync_data()
    }
}

fn starts_with_record(bytes: &[u8], place: u64) -> bool {
    let Some((head, rest)) = bytes.split_first_chunk::<RECORD_HEAD>() else {
        return false;
    };
    let length = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
    let content = rest.get(..length as usize);
    content.is_some_and(|content| *head == record_head(place, content))
}
