//! Store format 3: every table is an LSM tree (`../lsm/`).
//!
//! A task's spec, which holds its payload, is stored apart from the fields that change, so a retry
//! or a cancel does not write it again. `schema.rs` lists the trees.

mod checksums;
mod manifest;
mod schema;
mod scrub;
mod view;
mod writer;

pub(super) use manifest::{ManifestCache, create_tables};
pub(super) use scrub::Format3Scrub;
pub(super) use view::Format3View;
pub(super) use writer::write;

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::super::database::DatabaseView;
    use super::super::lsm::{BLOCKS, BlockWriter, Flush};
    use super::manifest::Manifest;
    use super::schema::*;
    use crate::log::sim_disk::SimDisk;
    use crate::model::{Cancel, Key, Level, LogBatch, LogEvent, Raise, Seq, Time};
    use crate::state::store::redb::rows::{FORMAT, META, encode_checked, encode_key};
    use crate::state::tests::store_fixture::{self, findings, label, submit, tamper};
    use crate::state::{LabelHash, RedbStore, State, Store, StoreFormat};

    fn store() -> (tempfile::TempDir, PathBuf) {
        store_fixture::store(StoreFormat::SortedRuns)
    }

    fn open(path: &Path) -> State {
        let store = RedbStore::open(path).unwrap();
        State::open(Box::new(store)).unwrap().0
    }

    fn manifest(store: &RedbStore) -> Manifest {
        match &store.view {
            DatabaseView::SortedRuns(view) => Manifest::clone(&view.manifest),
            DatabaseView::BTrees(_) => panic!("the store has format 2"),
        }
    }

    fn apply_and_checkpoint(state: &mut State, events: Vec<LogEvent>) {
        let stamp = Time(2_000);
        let now = Time(2_000);
        let batch = LogBatch { stamp, now, events };
        state.prepare(&batch).unwrap();
        state.apply(state.applied() + 1, batch, &mut Vec::new());
        state.checkpoint_now(Vec::new()).unwrap();
    }

    type Edit<'a> = (TreeId, &'a [u8], Option<&'a [u8]>);

    /// Returns the findings in the sample store after editing its trees directly.
    fn findings_after(edits: &[Edit]) -> String {
        let (_dir, path) = store();
        let mut manifest = manifest(&RedbStore::open(&path).unwrap());
        tamper(&path, |txn| {
            let mut writer =
                BlockWriter::new(txn.open_table(BLOCKS).unwrap(), manifest.next_segment);
            for (id, key, value) in edits {
                let tree = manifest.trees.entry(*id as u8).or_default();
                let mut flush = Flush::new(&mut writer, tree, id.options());
                flush.set(key, *value).unwrap();
                flush.finish().unwrap();
            }
            manifest.store(txn).unwrap();
        });
        findings(&path)
    }

    /// The file has rows in every tree. Never regenerate it.
    #[test]
    fn golden_file_opens_whole() {
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/src/state/fixtures/store-3.redb.lz4"
        );
        let bytes = lz4_flex::decompress_size_prepended(&std::fs::read(file).unwrap()).unwrap();
        let store = RedbStore::with_backend(SimDisk::from_bytes(bytes)).unwrap();
        assert_eq!(store.verify().findings, [""; 0]);
        let trees = manifest(&store).trees;
        assert_eq!(trees.values().filter(|t| t.disk_bytes() > 0).count(), 14);
        let (state, attachment) = State::open(Box::new(store)).unwrap();
        let snapshot = blake3::hash(&state.snapshot_now(&attachment)).to_string();
        let expected = std::fs::read_to_string(file.replace(".redb.lz4", ".snapshot-blake3"));
        assert_eq!(snapshot, expected.unwrap().trim());
    }

    #[test]
    fn first_checkpoint_chooses_the_format_by_feature_level() {
        for (level, format) in [
            (Level::SAFETY, StoreFormat::BTrees),
            (Level::SCALE, StoreFormat::SortedRuns),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("state.redb");
            let mut state = open(&path);
            assert_eq!(state.store_format(), None);
            apply_and_checkpoint(&mut state, vec![Raise { level }.into(), submit(1)]);
            let level = Level::SCALE;
            apply_and_checkpoint(&mut state, vec![Raise { level }.into(), submit(2)]);
            drop(state);
            assert_eq!(RedbStore::open(&path).unwrap().format(), Some(format));
        }
    }

    #[test]
    fn newer_format_and_unknown_tree_are_rejected() {
        let error_after = |change: &dyn Fn(&redb::WriteTransaction, Manifest)| {
            let (_dir, path) = store();
            let manifest = manifest(&RedbStore::open(&path).unwrap());
            tamper(&path, |txn| change(txn, manifest));
            RedbStore::open(&path).err().unwrap().to_string()
        };
        let error = error_after(&|txn, _| {
            let mut meta = txn.open_table(META).unwrap();
            meta.insert(FORMAT, &*encode_checked(&4_u8)).unwrap();
        });
        assert!(error.contains("format 4, written by a newer"), "{error}");
        let error = error_after(&|txn, mut manifest| {
            manifest.trees.insert(200, Default::default());
            manifest.store(txn).unwrap();
        });
        assert!(error.contains("table 200, written by a newer"), "{error}");
    }

    #[test]
    fn cancel_does_not_write_the_spec_again() {
        let (_dir, path) = store();
        let trees = || {
            let trees = manifest(&RedbStore::open(&path).unwrap()).trees;
            [TreeId::Specs, TreeId::Headers].map(|id| format!("{:?}", trees[&(id as u8)]))
        };
        let [specs, headers] = trees();
        let cancel = Cancel {
            key: Key::new("shop", "order-9").unwrap(),
            if_match: None,
            withdrawn: None,
            by: "test".into(),
        };
        apply_and_checkpoint(&mut open(&path), vec![cancel.into()]);
        let after = trees();
        assert!(after[0] == specs && after[1] != headers);
    }

    #[test]
    fn scrub_reports_missing_entries() {
        // Task 6 is `shop/order-4`, and task 1 is the archived `shop/order-300`.
        let seq = Seq(6);
        let key = encode_key(&Key::new("shop", "order-4").unwrap());
        let (name, value) = label(4);
        let labelled = label_key(LabelHash::new(&name, &value), &key);
        let due = position_key((Time(10_000_004), seq));
        let archived = position_key((Time(1_000), Seq(1)));
        let archived_id = archive_id_key(&Key::new("shop", "order-300").unwrap(), Seq(1));
        let task = seq_key(seq);
        let first_row = history_key(seq, 0);
        let removals: [(TreeId, &[u8], &str); 8] = [
            (TreeId::Specs, &task, "its spec is missing"),
            (TreeId::History, &first_row, "does not match its hashes"),
            (TreeId::Ids, &key, "wrong entry in `ids`"),
            (TreeId::Labels, &labelled, "wrong entry in `labels`"),
            (TreeId::Waiting, &due, "wrong entry in `waiting`"),
            (TreeId::Headers, &task, "a record was lost or changed"),
            (TreeId::Archive, &archived, "does not match archived task 1"),
            (TreeId::ArchiveIds, &archived_id, "entry in `archive-ids`"),
        ];
        for (tree, key, expected) in removals {
            let output = findings_after(&[(tree, key, None)]);
            assert!(output.contains(expected), "{tree:?}: {output}");
        }
        let output = findings_after(&[(TreeId::Headers, &task, None)]);
        for tree in ["specs", "history", "ids", "labels", "waiting"] {
            let expected = format!("`{tree}` has an entry that does not match task 6");
            assert!(output.contains(&expected), "{output}");
        }
    }

    #[test]
    fn scrub_reports_extra_and_wrong_entries() {
        let task = seq_key(Seq(6));
        let position = position_key((Time(5), Seq(6)));
        let key = Key::new("shop", "order-4").unwrap();
        let labelled = label_key(LabelHash::new("order", "7"), &encode_key(&key));
        let mark = mark_time_key(Time(5), &key);
        let additions: [(TreeId, &[u8], &[u8], &str); 7] = [
            (TreeId::Specs, &task, b"other", "does not match its hash"),
            (TreeId::Ids, b"shop\0other", &[6], "`ids` has an entry"),
            (TreeId::Labels, &labelled, &[6], "`labels` has an entry"),
            (TreeId::Waiting, &position, &[], "`waiting` has an entry"),
            (TreeId::Dead, &position, &[], "`dead` has an entry"),
            (TreeId::Open, &task, &[], "`open` has an entry"),
            (TreeId::MarksByTime, &mark, &[], "mark shop/order-4"),
        ];
        for (tree, key, value, expected) in additions {
            let output = findings_after(&[(tree, key, Some(value))]);
            assert!(output.contains(expected), "{tree:?}: {output}");
        }
    }

    /// With random ids, each look-up in an index loads a block, which the rate limit must count.
    #[test]
    fn scrub_counts_the_blocks_of_random_look_ups() {
        const TASKS: u64 = 3_000;
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("state.redb")).unwrap();
        let mut state = State::new(Box::new(store.with_first_format(StoreFormat::SortedRuns)));
        let random = |n: u64| submit(n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32);
        apply_and_checkpoint(&mut state, (0..TASKS).map(random).collect());
        let mut scrub = state.scrub().unwrap().unwrap();
        let mut bytes = 0;
        loop {
            let step = scrub.step(256 << 10).unwrap();
            bytes += step.bytes;
            if step.done {
                break;
            }
        }
        // Without the blocks, a task's entries and ten look-ups would count as about 3 KB.
        assert!(bytes > TASKS * 5_000, "{bytes}");
    }

    #[test]
    fn scrub_follows_checkpoints_and_pins_no_pages() {
        let file_size_after_churn = |scrubbing: bool| {
            let (_dir, path) = store();
            let mut state = open(&path);
            let mut scrub = scrubbing.then(|| state.scrub().unwrap().unwrap());
            for n in 0..60 {
                apply_and_checkpoint(&mut state, vec![submit(1_000 + n)]);
                if let Some(scrub) = &mut scrub {
                    assert!(!scrub.step(2_000).unwrap().done && !scrub.pins_pages());
                }
            }
            let size = std::fs::metadata(&path).unwrap().len();
            if let Some(mut scrub) = scrub {
                while !scrub.step(1 << 20).unwrap().done {}
                assert_eq!(scrub.report().findings, [""; 0]);
                assert_eq!(scrub.report().tasks, 360);
            }
            size
        };
        assert_eq!(file_size_after_churn(true), file_size_after_churn(false));
    }
}
