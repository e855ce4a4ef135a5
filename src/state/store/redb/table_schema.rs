//! Table definitions and the encoding of keys and values. Values carry a checksum, because redb
//! does not verify pages on read.

use redb::TableDefinition;

use crate::model::{Key, decode, encode};
use crate::state::store::StoreFault;

/// Sequence number → task record.
pub(super) const TASKS: TableDefinition<u64, &[u8]> = TableDefinition::new("tasks");
/// Maps a task's key to its sequence number. The key is encoded as `app`, a zero byte, then `id`.
/// Zero sorts before every allowed character, so keys sort by (app, id).
pub(super) const IDS: TableDefinition<&[u8], u64> = TableDefinition::new("ids");
/// The label index: maps (label hash, task key) to the task's sequence number. The task key is
/// encoded as in [`IDS`].
pub(super) const LABELS: TableDefinition<(u128, &[u8]), u64> = TableDefinition::new("labels");
/// Waiting tasks by (due time, sequence number). Each task has its own row, so that even many tasks
/// with the same due time can be read in batches.
pub(super) const WAITING: TableDefinition<(u64, u64), ()> = TableDefinition::new("far");
pub(super) const OPEN: TableDefinition<u64, ()> = TableDefinition::new("open");
/// Finished tasks by (retention class, finish time, sequence number).
pub(super) const FINISHED: TableDefinition<(u8, u64, u64), ()> = TableDefinition::new("finished");
/// (sequence number, row number) → history row.
pub(super) const HISTORY: TableDefinition<(u64, u32), &[u8]> = TableDefinition::new("history");
/// (finish time, sequence number) → archived task with its history.
pub(super) const ARCHIVE: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("past");
/// Maps an archived task's (key, sequence number) to its finish time. The task key is encoded as in
/// `IDS`.
pub(super) const ARCHIVE_IDS: TableDefinition<(&[u8], u64), u64> = TableDefinition::new("past-ids");
pub(super) const MARKS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("marks");
pub(super) const SCHEDULES: TableDefinition<&str, &[u8]> = TableDefinition::new("schedules");
pub(super) const MARKS_BY_TIME: TableDefinition<(u64, &[u8]), ()> =
    TableDefinition::new("marks-by-time");
pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// Key in [`META`] for the checkpoint's metadata.
pub(super) const CHECKPOINT_META: &str = "saved";
/// Key in [`META`] for the size of the archive.
pub(super) const ARCHIVE_SIZE: &str = "past-size";

/// Recovery advice for the operator, appended to corruption errors. It relies on the other nodes of
/// a cluster holding the same data.
pub(super) const RECOVERY_HINT: &str = "move state/state.redb aside and try again, which rebuilds it if the \
     log reaches back far enough. Otherwise replace this node: add one with a new id and an empty \
     directory, or, if it is the only node, run `horolog backup restore`";

pub(super) fn fault(context: &str, e: impl std::fmt::Display) -> StoreFault {
    StoreFault(format!("{context}: {e}"))
}

/// Encodes a value and appends its CRC32C.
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
) -> Result<T, StoreFault> {
    let corrupt = |reason: &str| {
        StoreFault(format!(
            "{subject} is corrupt on disk ({reason}); {RECOVERY_HINT}"
        ))
    };
    let (body, sum) = bytes
        .split_last_chunk::<4>()
        .ok_or_else(|| corrupt("too short"))?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
        return Err(corrupt("checksum mismatch"));
    }
    decode(body).map_err(|e| corrupt(&e.to_string()))
}

pub(super) fn encode_key(key: &Key) -> Vec<u8> {
    [key.app.as_bytes(), b"\0", key.id.as_bytes()].concat()
}

pub(super) fn decode_key(bytes: &[u8]) -> Result<Key, StoreFault> {
    let corrupt = || StoreFault(format!("a key in the store is corrupt; {RECOVERY_HINT}"));
    let text = std::str::from_utf8(bytes).map_err(|_| corrupt())?;
    let (app, id) = text.split_once('\0').ok_or_else(corrupt)?;
    Ok(Key {
        app: app.into(),
        id: id.into(),
    })
}
