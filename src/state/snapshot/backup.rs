//! The backup file format: a header followed by a compressed snapshot.
//!
//! ```text
//! "HBAK" | format u8 = 1 | header block | snapshot blocks | empty block
//! block: length u32 | crc32c u32 | body (uncompressed length, then LZ4 data)
//! ```
//!
//! A file without the final empty block is truncated. The records are checked against the state
//! hash when the snapshot is restored into a store.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::io::{self, Read};
use std::sync::Arc;

use super::encoder::SnapshotEncoder;
use super::error::SnapshotError;
use crate::model::{Level, Time, decode, encode};
use crate::state::record::flow_descriptor::flows_hash;
use crate::state::record::full_state_hash;
use crate::state::record::memo_table::MemoTable;
use crate::state::store::{StoreFault, StoreImage};

const MAGIC: &[u8; 4] = b"HBAK";
const FORMAT: u8 = 1;
/// Uncompressed size of a snapshot block.
const BLOCK_BYTES: usize = 1 << 20;
/// Size of a block's length and checksum fields.
const BLOCK_HEADER_BYTES: usize = 8;

/// The metadata at the start of a backup file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct BackupHeader {
    /// The horolog version that wrote the backup.
    pub version: String,
    /// The id of the source cluster.
    pub cluster: String,
    /// The last log index that the backup includes.
    pub index: u64,
    /// The timestamp of the last log entry that the backup includes.
    pub at: Time,
    pub level: Level,
    pub time_zones: Arc<str>,
    pub state_hash: String,
    /// Number of tasks, excluding purged ones.
    pub tasks: u64,
}

/// Encodes a read-only view of a checkpoint as a backup file, one block at a time.
pub struct BackupEncoder {
    snapshot: SnapshotEncoder,
    pub contents: BackupHeader,
    phase: EncoderPhase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EncoderPhase {
    Header,
    Snapshot,
    Ended,
}

impl BackupEncoder {
    /// Starts a backup of `image`. Returns `None` if the store has no checkpoint yet.
    ///
    /// # Errors
    /// The image cannot be read.
    pub fn new(
        image: Box<dyn StoreImage>,
        version: &str,
        cluster: String,
    ) -> Result<Option<BackupEncoder>, StoreFault> {
        let Some(meta) = image.checkpoint_meta()? else {
            return Ok(None);
        };
        let memos_hash = match &meta.catalog {
            Some(catalog) => catalog.memos_hash,
            None => MemoTable::new(meta.memos.clone()).hash(),
        };
        let contents = BackupHeader {
            version: version.to_owned(),
            cluster,
            index: meta.core.applied,
            at: meta.core.stamp,
            level: meta.core.level,
            time_zones: meta.core.tz.clone(),
            state_hash: full_state_hash(
                meta.hash,
                flows_hash(meta.flows.next_id, meta.flows.watermark),
                &meta.core,
                (&meta.memos, memos_hash),
            )
            .to_string(),
            tasks: meta.tasks().iter().sum(),
        };
        Ok(Some(BackupEncoder {
            snapshot: SnapshotEncoder::new(image),
            contents,
            phase: EncoderPhase::Header,
        }))
    }

    /// Returns the next chunk of the backup file, or `None` at its end.
    ///
    /// # Errors
    /// The snapshot of the state cannot be read.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        match self.phase {
            EncoderPhase::Header => {
                self.phase = EncoderPhase::Snapshot;
                let mut bytes = MAGIC.to_vec();
                bytes.push(FORMAT);
                bytes.extend(encode_block(&encode(&self.contents)));
                Ok(Some(bytes))
            }
            EncoderPhase::Snapshot => {
                let rows = self.snapshot.next_chunk(BLOCK_BYTES)?;
                if rows.is_empty() {
                    self.phase = EncoderPhase::Ended;
                }
                Ok(Some(encode_block(&rows)))
            }
            EncoderPhase::Ended => Ok(None),
        }
    }
}

/// Encodes one block. Empty input gives the end marker, which has no body.
fn encode_block(bytes: &[u8]) -> Vec<u8> {
    let body = if bytes.is_empty() {
        Vec::new()
    } else {
        lz4_flex::compress_prepend_size(bytes)
    };
    let mut block = Vec::with_capacity(BLOCK_HEADER_BYTES + body.len());
    block.extend((body.len() as u32).to_le_bytes());
    block.extend(crc32c::crc32c(&body).to_le_bytes());
    block.extend(body);
    block
}

/// Reads a backup file and yields the decompressed snapshot.
pub struct BackupReader<R> {
    source: R,
    pub contents: BackupHeader,
    /// The most recently decompressed block. Its first `consumed` bytes have already been returned
    /// to the caller.
    block: Vec<u8>,
    consumed: usize,
    ended: bool,
}

impl<R: Read> BackupReader<R> {
    /// Reads the backup's header.
    ///
    /// # Errors
    /// The input is not a backup, has a newer format, or is corrupt.
    pub fn open(mut source: R) -> io::Result<BackupReader<R>> {
        let mut prefix = [0; MAGIC.len() + 1];
        let no_backup = |_| io::Error::other("not a horolog backup");
        source.read_exact(&mut prefix).map_err(no_backup)?;
        if !prefix.starts_with(MAGIC) {
            return Err(no_backup(io::ErrorKind::InvalidData.into()));
        }
        if prefix[MAGIC.len()] != FORMAT {
            let format = prefix[MAGIC.len()];
            let message =
                format!("unsupported backup format {format}: use a newer version of horolog");
            return Err(io::Error::other(message));
        }
        let contents = read_block(&mut source)?;
        let contents = decode(&contents).map_err(|e| corrupt(&e.to_string()))?;
        Ok(BackupReader {
            source,
            contents,
            block: Vec::new(),
            consumed: 0,
            ended: false,
        })
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.block.len() && !self.ended {
            self.block = read_block(&mut self.source)?;
            self.consumed = 0;
            self.ended = self.block.is_empty();
        }
        let left = &self.block[self.consumed..];
        let size = left.len().min(buffer.len());
        buffer[..size].copy_from_slice(&left[..size]);
        self.consumed += size;
        Ok(size)
    }
}

fn corrupt(reason: &str) -> io::Error {
    io::Error::other(format!("the backup is corrupt: {reason}"))
}

/// Reads and decompresses one block. An empty block marks the end of the backup.
fn read_block(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let map_eof = |e: io::Error| match e.kind() {
        io::ErrorKind::UnexpectedEof => corrupt("the file is truncated"),
        _ => e,
    };
    let mut head = [0; BLOCK_HEADER_BYTES];
    source.read_exact(&mut head).map_err(map_eof)?;
    let [a, b, c, d, sum @ ..] = head;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    // Allow more than `BLOCK_BYTES`, because LZ4 slightly expands incompressible data.
    if length > 2 * BLOCK_BYTES {
        return Err(corrupt("a block is too large"));
    }
    let mut body = vec![0; length];
    source.read_exact(&mut body).map_err(map_eof)?;
    if crc32c::crc32c(&body) != u32::from_le_bytes(sum) {
        return Err(corrupt("checksum mismatch"));
    }
    if body.is_empty() {
        return Ok(body);
    }
    let declared_size = body.first_chunk().map(|size| u32::from_le_bytes(*size));
    if declared_size.is_none_or(|size| size as usize > BLOCK_BYTES) {
        return Err(corrupt("a block is too large"));
    }
    lz4_flex::decompress_size_prepended(&body).map_err(|e| corrupt(&e.to_string()))
}
