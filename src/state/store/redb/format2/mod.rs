//! Store formats 1 and 2: one redb B-tree per table. They differ only in the checkpoint's metadata.
//!
//! A node keeps writing this format while the feature level allows a downgrade, and until it has
//! migrated to format 3.

mod bloom;
mod bulk_insert;
mod index_checker;
mod key_filter;
mod schema;
mod scrub;
mod view;
mod writer;

pub(super) use key_filter::KeyFilter;
pub(super) use schema::{create_tables, delete_tables};
pub(super) use scrub::Format2Scrub;
pub(super) use view::Format2View;
pub(super) use writer::write;

#[cfg(test)]
mod tests {
    use redb::ReadableTable;
    use std::path::PathBuf;

    use super::schema::*;
    use crate::model::{Key, LogBatch, Time};
    use crate::state::store::redb::rows::*;
    use crate::state::tests::store_fixture::{self, findings, label, submit, tamper};
    use crate::state::{LabelHash, RedbStore, State, StoreFormat};

    fn store() -> (tempfile::TempDir, PathBuf) {
        store_fixture::store(StoreFormat::BTrees)
    }

    #[test]
    fn detects_task_removed_from_all_tables() {
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let key = encode_key(&Key::new("shop", "order-50").unwrap());
            let mut ids = txn.open_table(IDS).unwrap();
            let seq = ids.remove(&*key).unwrap().unwrap().value();
            let mut tasks = txn.open_table(TASKS).unwrap();
            assert!(tasks.remove(seq).unwrap().is_some());
            let mut history = txn.open_table(HISTORY).unwrap();
            assert!(history.remove((seq, 0)).unwrap().is_some());
            let at = Time(10_000_050);
            let mut far = txn.open_table(WAITING).unwrap();
            assert!(far.remove((at.0, seq)).unwrap().is_some());
            let (name, value) = label(50);
            let place = (LabelHash::new(&name, &value).0, &*key);
            let mut labels = txn.open_table(LABELS).unwrap();
            assert!(labels.remove(place).unwrap().is_some());
        });
        let output = findings(&path);
        assert!(!output.contains("`labels`"), "{output}");
        assert!(output.contains("a record was lost or changed"), "{output}");
        assert!(
            output.contains("application shop: tasks by stage"),
            "{output}"
        );
    }

    #[test]
    fn reports_index_entries_of_missing_task() {
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let mut tasks = txn.open_table(TASKS).unwrap();
            assert!(tasks.remove(51).unwrap().is_some());
        });
        let output = findings(&path);
        for part in [
            "a record was lost or changed",
            "`ids` maps shop/order-49 to task 51, which does not exist",
            "`far` lists task 51 at 10000049, but the task is not waiting for that time",
            "`history` has row 0 of task 51, which does not exist",
            "`labels` maps shop/order-49 to task 51, which does not exist",
        ] {
            assert!(output.contains(part), "{part} is not in {output}");
        }
    }

    #[test]
    fn incremental_scrub_ignores_concurrent_checkpoint() {
        let (_dir, path) = store();
        let mut state = State::open(Box::new(RedbStore::open(&path).unwrap()))
            .unwrap()
            .0;
        let length = std::fs::metadata(&path).unwrap().len();
        let mut scrub = state.scrub().unwrap().unwrap();
        let mut steps = 0;
        let mut bytes = 0;
        loop {
            let progress = scrub.step(2_000).unwrap();
            // Count the steps that check rows.
            steps += u32::from(scrub.pins_pages());
            bytes += progress.bytes;
            if steps == 20 {
                // Write a checkpoint while the scrub is in progress.
                let stamp = Time(2_000);
                let now = Time(2_000);
                let events = (300..400).map(submit).collect();
                let batch = LogBatch { stamp, now, events };
                state.prepare(&batch).unwrap();
                state.apply(5, batch, &mut Vec::new());
                let checkpoint = state.begin_checkpoint(Vec::new()).unwrap();
                checkpoint.write().unwrap();
                state.end_checkpoint().unwrap();
            }
            if progress.done {
                break;
            }
            assert!(
                progress.bytes < 10_000,
                "{}: {progress:?}",
                scrub.position()
            );
        }
        let report = scrub.report();
        assert_eq!(report.findings, [""; 0]);
        assert_eq!((report.index, report.tasks), (Some(4), 300));
        assert!(steps > 50 && bytes > length, "{steps} steps, {bytes} bytes");
    }

    #[test]
    fn detects_corrupt_archive() {
        let place = (1_000, 1);
        let key = encode_key(&Key::new("shop", "order-300").unwrap());
        let id = (&*key, 1);
        let findings_after = |change: &dyn Fn(&redb::WriteTransaction)| {
            let (_dir, path) = store();
            tamper(&path, change);
            findings(&path)
        };
        let output = findings_after(&|txn| {
            let mut past = txn.open_table(ARCHIVE).unwrap();
            let block = past.get(place).unwrap().unwrap().value().to_vec();
            let (task, mut rows): crate::state::record::archive::ArchiveEntry =
                decode_checked("", &block).unwrap();
            rows[0].at = Time(1);
            past.insert(place, &*encode_checked(&(task, rows))).unwrap();
        });
        assert!(
            output.contains("archived task 1 (shop/order-300)"),
            "{output}"
        );
        assert!(output.contains("does not match its hash"), "{output}");
        let output = findings_after(&|txn| {
            let mut past = txn.open_table(ARCHIVE).unwrap();
            let mut block = past.get(place).unwrap().unwrap().value().to_vec();
            block[20] ^= 4;
            past.insert(place, &*block).unwrap();
        });
        assert!(
            output.contains("archived task 1 is corrupt on disk"),
            "{output}"
        );
        let output = findings_after(&|txn| {
            let mut ids = txn.open_table(ARCHIVE_IDS).unwrap();
            assert!(ids.remove(id).unwrap().is_some());
        });
        assert!(
            output.contains("missing or wrong entry in `past-ids`"),
            "{output}"
        );
        let output = findings_after(&|txn| {
            let mut ids = txn.open_table(ARCHIVE_IDS).unwrap();
            ids.insert((&*key, 9), 1_000).unwrap();
        });
        assert!(output.contains("`past-ids` has 2 rows"), "{output}");
        // Remove the archived task together with its entry in the archive's key index.
        let output = findings_after(&|txn| {
            let mut past = txn.open_table(ARCHIVE).unwrap();
            assert!(past.remove(place).unwrap().is_some());
            let mut ids = txn.open_table(ARCHIVE_IDS).unwrap();
            assert!(ids.remove(id).unwrap().is_some());
        });
        assert!(
            output.contains("an archived task was lost or changed"),
            "{output}"
        );
    }

    #[test]
    fn reports_task_with_flipped_bit() {
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let mut tasks = txn.open_table(TASKS).unwrap();
            let mut bytes = tasks.get(9).unwrap().unwrap().value().to_vec();
            bytes[20] ^= 4;
            tasks.insert(9, &*bytes).unwrap();
        });
        let output = findings(&path);
        assert!(output.contains("task 9 is corrupt on disk"), "{output}");
    }

    #[test]
    fn reports_inconsistent_indexes() {
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let mut far = txn.open_table(WAITING).unwrap();
            let key = (10_000_003, 5);
            assert!(far.remove(key).unwrap().is_some());
            txn.open_table(OPEN).unwrap().insert(6, ()).unwrap();
        });
        let output = findings(&path);
        assert!(
            output.contains("task 5 (shop/order-3): missing or wrong entry in `far`"),
            "{output}"
        );
        assert!(output.contains("`open` has 1 rows, expected 0"), "{output}");
    }

    #[test]
    fn reports_missing_and_extra_label_entries() {
        let key = encode_key(&Key::new("shop", "order-4").unwrap());
        let place = |n: u64| {
            let (name, value) = label(n);
            LabelHash::new(&name, &value).0
        };
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let mut labels = txn.open_table(LABELS).unwrap();
            assert!(labels.remove((place(4), &*key)).unwrap().is_some());
        });
        let output = findings(&path);
        let missing = "task 6 (shop/order-4): missing or wrong entry in `labels`";
        assert!(output.contains(missing), "{output}");
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let mut labels = txn.open_table(LABELS).unwrap();
            assert!(labels.insert((place(7), &*key), 6).unwrap().is_none());
        });
        let output = findings(&path);
        let extra = "`labels` has 301 rows, expected 300";
        assert!(output.contains(extra), "{output}");
        let orphan = "`labels` maps shop/order-4 to task 6, which does not have that label";
        assert!(output.contains(orphan), "{output}");
        let (_dir, path) = store();
        tamper(&path, |txn| {
            let mut labels = txn.open_table(LABELS).unwrap();
            labels.insert((place(4), &*key), 7).unwrap();
        });
        let output = findings(&path);
        assert!(output.contains(missing), "{output}");
    }
}
