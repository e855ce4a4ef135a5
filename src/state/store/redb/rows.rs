//! What both formats share: the `meta` table, checksummed values and the encoding of task keys.

use redb::{ReadTransaction, TableDefinition};

use super::errors::{RECOVERY_HINT, corrupt, read_error};
use crate::model::limits::CHECKPOINT_HEADER_BYTES_MAX;
use crate::model::{Key, decode, decode_large, encode};
use crate::state::record::archive::ArchiveSize;
use crate::state::store::{CheckpointMeta, StoreFault, StoreFormat, StoreResult};

pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// Key in [`META`] for the checkpoint's metadata.
pub(super) const CHECKPOINT_META: &str = "saved";
/// Key in [`META`] for the size of the archive.
pub(super) const ARCHIVE_SIZE: &str = "past-size";
/// Key in [`META`] for the format number. Absent before format 3.
pub(super) const FORMAT: &str = "format";

/// The rows of [`META`] that do not depend on the format.
pub(super) struct StoreHeader {
    pub(super) format: StoreFormat,
    /// `None` if there is no checkpoint yet.
    pub(super) checkpoint: Option<CheckpointMeta>,
    pub(super) archive_size: ArchiveSize,
}

impl StoreHeader {
    pub(super) fn read(txn: &ReadTransaction) -> StoreResult<StoreHeader> {
        Ok(StoreHeader {
            format: StoreHeader::read_format(txn)?.format,
            checkpoint: read_meta(txn, CHECKPOINT_META, "the checkpoint's header")?,
            archive_size: read_meta(txn, ARCHIVE_SIZE, "the archive size")?.unwrap_or_default(),
        })
    }

    /// Returns the header of an empty store in the format of this one.
    pub(super) fn read_format(txn: &ReadTransaction) -> StoreResult<StoreHeader> {
        let format = match read_meta::<u8>(txn, FORMAT, "the format number")? {
            None => StoreFormat::BTrees,
            Some(number) if number == StoreFormat::SortedRuns as u8 => StoreFormat::SortedRuns,
            Some(number) => {
                return Err(StoreFault(format!(
                    "unsupported store format {number}, written by a newer version"
                )));
            }
        };
        Ok(StoreHeader {
            format,
            checkpoint: None,
            archive_size: ArchiveSize::default(),
        })
    }
}

/// Reads a row of [`META`]. `subject` names it in an error.
pub(super) fn read_meta<T: bincode::Decode<()>>(
    txn: &ReadTransaction,
    key: &str,
    subject: &str,
) -> StoreResult<Option<T>> {
    let table = txn.open_table(META).map_err(read_error)?;
    let row = table.get(key).map_err(read_error)?;
    let decode = |bytes: &[u8]| {
        decode_large(verified(subject, bytes)?).map_err(|e| corrupt(subject, &e.to_string()))
    };
    row.map(|row| decode(row.value())).transpose()
}

/// Encodes a checkpoint's header, unless it is too large to be read back.
pub(super) fn encode_header(meta: &CheckpointMeta) -> StoreResult<Vec<u8>> {
    let bytes = encode_checked(meta);
    if bytes.len() > CHECKPOINT_HEADER_BYTES_MAX {
        return Err(StoreFault(format!(
            "the checkpoint's header would take {} bytes, because there are too many queues and \
             applications for feature level {}; level 15 has no such limit",
            bytes.len(),
            meta.core.level.0
        )));
    }
    Ok(bytes)
}

/// Encodes a value and appends its CRC32C, because redb does not verify pages on read.
pub(super) fn encode_checked(value: &impl bincode::Encode) -> Vec<u8> {
    let mut bytes = encode(value);
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Verifies and decodes the output of [`encode_checked`].
///
/// # Errors
/// The bytes are corrupt.
pub(super) fn decode_checked<T: bincode::Decode<()>>(
    subject: &str,
    bytes: &[u8],
) -> StoreResult<T> {
    decode(verified(subject, bytes)?).map_err(|e| corrupt(subject, &e.to_string()))
}

fn verified<'a>(subject: &str, bytes: &'a [u8]) -> StoreResult<&'a [u8]> {
    let (body, sum) = bytes
        .split_last_chunk::<4>()
        .ok_or_else(|| corrupt(subject, "too short"))?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
        return Err(corrupt(subject, "checksum mismatch"));
    }
    Ok(body)
}

/// Encodes a key as `app`, a zero byte, then `id`. Zero sorts before every allowed character, so
/// encoded keys sort by (app, id).
pub(super) fn encode_key(key: &Key) -> Vec<u8> {
    [key.app.as_bytes(), b"\0", key.id.as_bytes()].concat()
}

pub(super) fn decode_key(bytes: &[u8]) -> StoreResult<Key> {
    let corrupt = || StoreFault(format!("a key in the store is corrupt; {RECOVERY_HINT}"));
    let text = std::str::from_utf8(bytes).map_err(|_| corrupt())?;
    let (app, id) = text.split_once('\0').ok_or_else(corrupt)?;
    Ok(Key {
        app: app.into(),
        id: id.into(),
    })
}

/// Returns the start of a range scan that resumes after `key`: the encoded key plus a zero byte.
/// For `None`, the scan starts at the beginning.
pub(super) fn bytes_after(key: Option<&Key>) -> Vec<u8> {
    key.map_or_else(Vec::new, |key| [&*encode_key(key), b"\0"].concat())
}
