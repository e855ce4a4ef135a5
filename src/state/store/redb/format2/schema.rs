//! The tables of format 2. Values carry a checksum.

use redb::{Database, TableDefinition, TableHandle, WriteTransaction};

use crate::state::store::redb::rows::META;

/// Sequence number → task record.
pub(super) const TASKS: TableDefinition<u64, &[u8]> = TableDefinition::new("tasks");
/// Task key → sequence number.
pub(super) const IDS: TableDefinition<&[u8], u64> = TableDefinition::new("ids");
/// The label index: maps (label hash, task key) to the task's sequence number. The task key is
/// encoded as in [`IDS`].
pub(super) const LABELS: TableDefinition<(u128, &[u8]), u64> = TableDefinition::new("labels");
/// Waiting tasks by (due time, sequence number). Each task has its own row, so that even many tasks
/// with the same due time can be read in batches.
pub(super) const WAITING: TableDefinition<(u64, u64), ()> = TableDefinition::new("far");
/// The flow index: (flow, time, sequence number) → value. Exists only if the cluster has reached
/// feature level 10 before this store is migrated.
pub(super) const FLOWS: TableDefinition<(u64, u64, u64), u64> = TableDefinition::new("flows");
/// The schedule index. Exists only if the cluster has reached feature level 13 before this store is
/// migrated.
pub(super) const SCHEDULE_INDEX: TableDefinition<&[u8], &[u8]> =
    TableDefinition::new("schedule-index");
/// The catalog. Exists only if the cluster has reached feature level 15 before this store is migrated.
pub(super) const CATALOG: TableDefinition<&[u8], &[u8]> = TableDefinition::new("catalog");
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

pub fn create_tables(db: &Database) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    txn.open_table(TASKS)?;
    txn.open_table(IDS)?;
    txn.open_table(LABELS)?;
    txn.open_table(WAITING)?;
    txn.open_table(OPEN)?;
    txn.open_table(FINISHED)?;
    txn.open_table(HISTORY)?;
    txn.open_table(MARKS)?;
    txn.open_table(MARKS_BY_TIME)?;
    txn.open_table(SCHEDULES)?;
    txn.open_table(ARCHIVE)?;
    txn.open_table(ARCHIVE_IDS)?;
    txn.open_table(META)?;
    Ok(txn.commit()?)
}

/// Deletes every table except [`META`].
pub fn delete_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    let tables: Vec<_> = txn.list_tables()?.collect();
    for table in tables.into_iter().filter(|t| t.name() != META.name()) {
        txn.delete_table(table)?;
    }
    Ok(())
}
