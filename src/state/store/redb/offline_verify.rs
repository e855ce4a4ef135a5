//! Offline verification of a store file: checks every page, then runs a full scrub. Reports
//! problems without repairing them.

use std::path::Path;
use std::sync::Arc;

use super::RedbStore;
use super::database_file::{check_pages, open_database};
use super::integrity_checks::VerifyReport;
use super::scrub::StoreScrub;
use crate::log::{BlockChecker, GuardedDatabase};
use crate::state::store::StoreResult;

/// Bytes checked per scrub step.
const STEP_BYTES: usize = 8 << 20;

/// Verifies the store at `path`. The file is opened as at node start, which recovers from an
/// unclean shutdown.
///
/// # Errors
/// The file cannot be opened or is in use.
pub fn verify_store(path: &Path) -> StoreResult<VerifyReport> {
    let (db, blocks) = open_database(path)?;
    let mut db = GuardedDatabase::new(db);
    let mut findings = Vec::new();
    match check_pages(&mut db) {
        Ok(true) => {}
        Ok(false) => findings.push("pages do not match their checksums".into()),
        Err(e) => findings.push(e.0),
    }
    let db = Arc::new(db);
    let mut report = run_scrub(db.clone(), Some(blocks));
    findings.append(&mut report.findings);
    report.findings = findings;
    if let (false, Some(db)) = (report.findings.is_empty(), Arc::into_inner(db)) {
        db.leak();
    }
    Ok(report)
}

/// Runs a scrub (a full integrity check of the store) to completion. A read error is listed as a
/// problem in the report instead of being returned, because corrupt pages may make rows unreadable.
fn run_scrub(db: Arc<GuardedDatabase>, blocks: Option<BlockChecker>) -> VerifyReport {
    let failed = |message: String| VerifyReport {
        findings: vec![message],
        ..VerifyReport::default()
    };
    let mut scrub = match StoreScrub::new(db, blocks) {
        Ok(scrub) => scrub,
        Err(e) => return failed(e.0),
    };
    loop {
        match scrub.step(STEP_BYTES) {
            Ok(progress) if progress.done => return scrub.into_report(),
            Ok(_) => {}
            Err(e) => {
                scrub.add_finding(e.0);
                return scrub.into_report();
            }
        }
    }
}

impl RedbStore {
    /// Verifies the last checkpoint of an open store. Free pages are not checked.
    pub fn verify(&self) -> VerifyReport {
        run_scrub(self.db.clone(), self.blocks.clone())
    }
}

#[cfg(test)]
mod tests {
    use redb::Database;
    use redb::ReadableTable;

    use super::super::table_schema::*;
    use super::*;
    use crate::model::{Batch, By, Key, Retire, Spec, Submit, Time, When};
    use crate::model::{Cancel, Change, Event, Http, Target};
    use crate::state::{LabelHash, RedbStore, State};

    /// Returns the label that [`submit`] gives task `n`.
    fn label(n: u64) -> (String, String) {
        ("order".into(), n.to_string())
    }

    fn submit(n: u64) -> Event {
        let http = Http {
            url: "http://a/".into(),
            ..Http::default()
        };
        let spec = Spec {
            target: Target::Http(http),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            labels: [label(n)].into(),
            placement: None,
            next: Default::default(),
        };
        let (spec, when) = (spec.encode(), When::At(Time(10_000_000 + n)));
        Event::from(Submit {
            key: Key::new("shop", &format!("order-{n}")).unwrap(),
            when,
            digest: Spec::digest(&spec, when),
            spec,
            by: By::from("test"),
        })
    }

    /// Creates a closed store with 300 tasks, one of them cancelled, and one archived task with
    /// sequence number 1.
    fn store() -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.redb");
        let mut state = State::new(Box::new(RedbStore::open(&path).unwrap()));
        let cancel = |id: &str| {
            Event::from(Cancel {
                key: Key::new("shop", id).unwrap(),
                if_match: None,
                withdrawn: None,
                by: "test".into(),
            })
        };
        let mut changes: Vec<Change> = Vec::new();
        let retire = Event::from(Retire {
            finished_up_to: Time(1_000),
            dead_up_to: Time(0),
            marks_up_to: Time(0),
            history_up_to: Time(0),
            max: 10,
        });
        let (first, rest) = (vec![submit(300)], (0..300).map(submit).collect());
        let events = [
            first,
            vec![cancel("order-300"), retire],
            rest,
            vec![cancel("order-7")],
        ];
        for (index, events) in (1..).zip(events) {
            let (stamp, now) = (Time(1_000), Time(1_000));
            let batch = Batch { stamp, now, events };
            state.prepare(&batch).unwrap();
            state.apply(index, batch, &mut changes);
        }
        state.begin_checkpoint(Vec::new()).unwrap().write().unwrap();
        state.end_checkpoint().unwrap();
        (dir, path)
    }

    /// Modifies a store file directly through redb.
    fn tamper(path: &Path, change: impl FnOnce(&redb::WriteTransaction)) {
        let db = Database::open(path).unwrap();
        let txn = db.begin_write().unwrap();
        change(&txn);
        txn.commit().unwrap();
    }

    fn findings(path: &Path) -> String {
        verify_store(path).unwrap().findings.join("\n")
    }

    #[test]
    fn image_outlives_its_store() {
        let (_dir, path) = store();
        let image = crate::state::Store::image(&RedbStore::open(&path).unwrap()).unwrap();
        assert_eq!(image.records_after(None, 1_000).unwrap().len(), 300);
    }

    #[test]
    fn intact_store_has_no_findings() {
        let (_dir, path) = store();
        let report = verify_store(&path).unwrap();
        assert_eq!(report.findings, [""; 0]);
        assert_eq!((report.index, report.tasks), (Some(4), 300));
        assert_eq!((report.history, report.marks), (301, 0));
        assert_eq!(report.archived, 1);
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
        let mut scrub = state.scrub().unwrap().unwrap();
        let (mut steps, mut bytes) = (0, 0);
        loop {
            let progress = scrub.step(2_000).unwrap();
            (steps, bytes) = (steps + 1, bytes + progress.bytes);
            if steps == 20 {
                // Write a checkpoint while the scrub is in progress.
                let (stamp, now) = (Time(2_000), Time(2_000));
                let events = (300..400).map(submit).collect();
                let batch = Batch { stamp, now, events };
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
        let length = std::fs::metadata(&path).unwrap().len();
        assert!(steps > 50 && bytes > length, "{steps} steps, {bytes} bytes");
    }

    /// The pages are cached in memory, so the check must bypass the cache to see the corruption.
    #[test]
    fn detects_bit_flip_below_page_cache() {
        let (_dir, path) = store();
        let open = RedbStore::open(&path).unwrap();
        assert_eq!(open.verify().findings, [""; 0]);
        let intact = std::fs::read(&path).unwrap();
        let needle = b"order-123";
        let at = intact.windows(9).rposition(|w| w == needle).unwrap();
        let mut corrupted = intact.clone();
        corrupted[at + 8] ^= 1;
        std::fs::write(&path, &corrupted).unwrap();
        let output = open.verify().findings.join("\n");
        assert!(
            output.contains("of state.redb do not match what was"),
            "{output}"
        );
        std::fs::write(&path, &intact).unwrap();
        assert_eq!(open.verify().findings, [""; 0]);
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
            let (task, mut rows): crate::state::records::purged_task_history::ArchiveEntry =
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

    /// A flipped bit in any page that is in use must be reported.
    #[test]
    fn detects_bit_flips_in_file() {
        let (_dir, path) = store();
        let intact = std::fs::read(&path).unwrap();
        let needle = b"order-123";
        let offsets: Vec<usize> = intact
            .windows(needle.len())
            .enumerate()
            .filter(|(_, bytes)| bytes == needle)
            .map(|(at, _)| at)
            .collect();
        let caught = offsets.iter().filter(|at| {
            let mut bytes = intact.clone();
            bytes[**at + 8] ^= 1;
            std::fs::write(&path, &bytes).unwrap();
            match verify_store(&path) {
                Ok(report) => !report.findings.is_empty(),
                Err(_) => true,
            }
        });
        // At least two of the bit flips must be detected: the one in the task record and the one in
        // the id index. Any others hit freed pages, which are not checked.
        assert!(caught.count() >= 2, "{offsets:?}");
    }
}
