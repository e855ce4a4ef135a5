//! A bucket of the timing wheel: an unordered collection of entries, stored in chunks.
//!
//! A bucket can hold one entry or ten million. A single growing vector would copy all entries when
//! it reallocates. With chunks, an insert costs at most one small allocation, and an emptied bucket
//! returns its memory to the [`ChunkPool`] or the allocator.
use super::Slot;

/// Number of entries per chunk: 4 KiB, one page. Small enough that a sparse bucket wastes little,
/// and large enough that the list of chunks is negligible.
const CHUNK_LEN: usize = if cfg!(test) { 32 } else { 256 };

/// Maximum number of pooled chunks (1 MiB). Chunks beyond that are freed after a burst.
const MAX_POOLED_CHUNKS: usize = 256;

/// A pool of empty chunks, so that moving entries to a lower wheel level does not allocate.
#[derive(Default)]
pub(super) struct ChunkPool(Vec<Vec<Slot>>);

impl ChunkPool {
    fn take(&mut self) -> Vec<Slot> {
        self.0
            .pop()
            .unwrap_or_else(|| Vec::with_capacity(CHUNK_LEN))
    }

    pub fn recycle(&mut self, mut chunk: Vec<Slot>) {
        if chunk.capacity() == CHUNK_LEN && self.0.len() < MAX_POOLED_CHUNKS {
            chunk.clear();
            self.0.push(chunk);
        }
    }

    pub fn memory(&self) -> usize {
        self.0.len() * CHUNK_LEN * size_of::<Slot>() + self.0.capacity() * size_of::<Vec<Slot>>()
    }
}

/// One bucket of the timing wheel: an unordered collection of entries, stored in fixed-size chunks.
/// The last chunk, `tail`, starts small and doubles until it is full, so a bucket with a single
/// entry allocates only 64 bytes.
pub(super) struct WheelBucket {
    min_due: u64,
    tail: Vec<Slot>,
    full: Vec<Vec<Slot>>,
}

impl WheelBucket {
    pub const fn new() -> WheelBucket {
        WheelBucket {
            min_due: u64::MAX,
            tail: Vec::new(),
            full: Vec::new(),
        }
    }

    /// Returns the exact earliest due tick, or `u64::MAX` if the bucket is empty.
    pub fn min_due(&self) -> u64 {
        self.min_due
    }

    pub fn len(&self) -> usize {
        // Every chunk but the tail is exactly full.
        self.full.len() * CHUNK_LEN + self.tail.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tail.is_empty() && self.full.is_empty()
    }

    pub fn push(&mut self, slot: Slot, pool: &mut ChunkPool) {
        self.min_due = self.min_due.min(slot.due);
        if self.tail.len() == CHUNK_LEN {
            self.start_new_chunk(pool);
        }
        self.tail.push(slot);
    }

    #[cold]
    fn start_new_chunk(&mut self, pool: &mut ChunkPool) {
        self.full
            .push(std::mem::replace(&mut self.tail, pool.take()));
    }

    /// Iterates over the chunks in insertion order.
    pub fn chunks(&self) -> impl Iterator<Item = &[Slot]> {
        self.full
            .iter()
            .map(Vec::as_slice)
            .chain([self.tail.as_slice()])
    }

    /// Empties the bucket, passing each chunk of entries to `visit` and then returning it to
    /// `pool`. `visit` can reuse pooled chunks, so moving the entries to other buckets does not
    /// double the memory use.
    pub fn drain(&mut self, pool: &mut ChunkPool, mut visit: impl FnMut(&[Slot], &mut ChunkPool)) {
        for chunk in std::mem::take(&mut self.full) {
            visit(&chunk, pool);
            pool.recycle(chunk);
        }
        visit(&self.tail, pool);
        self.tail.clear();
        self.min_due = u64::MAX;
    }

    /// Takes ownership of the chunks, leaving the bucket empty.
    pub fn take_chunks(&mut self) -> Vec<Vec<Slot>> {
        let mut chunks = std::mem::take(&mut self.full);
        chunks.push(std::mem::take(&mut self.tail));
        self.min_due = u64::MAX;
        chunks
    }

    /// Removes the entries for which `keep` returns false. Returns the number of remaining entries.
    pub fn sweep(&mut self, pool: &mut ChunkPool, keep: &mut impl FnMut(Slot) -> bool) -> usize {
        let mut kept = WheelBucket::new();
        self.drain(pool, |chunk, pool| {
            for &slot in chunk.iter().filter(|&&slot| keep(slot)) {
                kept.push(slot, pool);
            }
        });
        *self = kept;
        self.len()
    }

    pub fn memory(&self) -> usize {
        (self.full.len() * CHUNK_LEN + self.tail.capacity()) * size_of::<Slot>()
            + self.full.capacity() * size_of::<Vec<Slot>>()
    }
}
