//! Tests of the storage adapters, including openraft's conformance suite for each log engine.

use futures::{FutureExt, TryStreamExt, stream};
use openraft::storage::{RaftLogReader, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, StorageError};
use std::sync::Arc;
use tempfile::TempDir;

use super::apply_context::ApplyContext;
use super::log_storage::{LogStorage, load_payload};
use super::snapshot::store::SnapshotStore;
use super::state_machine::StateMachine;
use super::types::{Entry, Payload, Types, from_position_bytes, to_log};
use crate::log::{EngineKind, LogStore};
use crate::model::Level;
use crate::raft::common::cadence::Cadence;
use crate::raft::common::runner::TokioRunner;
use crate::raft::common::store_dir::FsStoreDir;

struct TestStoreBuilder(EngineKind);

impl StoreBuilder<Types, LogStorage, StateMachine, TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStorage, StateMachine), StorageError<Types>> {
        let failed = |e: std::io::Error| {
            StorageError::<Types>::from_io_error(
                openraft::ErrorSubject::Store,
                openraft::ErrorVerb::Write,
                e,
            )
        };
        let dir = tempfile::tempdir().map_err(failed)?;
        let log = LogStore::open(dir.path(), self.0)
            .map_err(|e| failed(std::io::Error::other(e.to_string())))?;
        let store_dir = FsStoreDir::open(dir.path().join("snapshots")).map_err(failed)?;
        let snapshots = SnapshotStore::open(Arc::new(store_dir)).map_err(failed)?;
        let machine = StateMachine::open(
            log.clone(),
            snapshots,
            Arc::new(ApplyContext::new(&Cadence::default(), Level::NEWEST, None)),
            Arc::new(TokioRunner),
            (1, 1),
        )
        .map_err(failed)?;
        Ok((dir, LogStorage::new(log, Default::default()), machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn append_engine_passes_openraft_suite() -> Result<(), StorageError<Types>> {
    Suite::test_all(TestStoreBuilder(EngineKind::Append)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn redb_engine_passes_openraft_suite() -> Result<(), StorageError<Types>> {
    Suite::test_all(TestStoreBuilder(EngineKind::Redb)).await
}

#[cfg(feature = "sled")]
#[tokio::test(flavor = "multi_thread")]
async fn sled_engine_passes_openraft_suite() -> Result<(), StorageError<Types>> {
    Suite::test_all(TestStoreBuilder(EngineKind::Sled)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_that_wait_to_be_applied_hold_no_payload() {
    let dir = tempfile::tempdir().unwrap();
    let log = LogStore::open(dir.path(), EngineKind::Append).unwrap();
    let mut storage = LogStorage::new(log.clone(), Default::default());
    let entry = |index: u64| Entry {
        log_id: from_position_bytes((1, 1, index)),
        payload: match index % 4 {
            0 => EntryPayload::Blank,
            _ => EntryPayload::Normal(Payload(vec![index as u8; 400_000].into())),
        },
    };
    storage.blocking_append((0..12).map(entry)).await.unwrap();

    let waiting: Vec<Entry> = storage
        .entries_stream(1..11)
        .await
        .try_collect()
        .await
        .unwrap();
    assert!(waiting.iter().all(|entry| to_log(entry).payload.is_empty()));
    let loaded = waiting
        .iter()
        .map(|entry| load_payload(&log, entry.clone()).unwrap());
    assert!(loaded.eq((1..11).map(entry)));

    let replaced = Entry {
        log_id: from_position_bytes((2, 1, 1)),
        ..waiting[0].clone()
    };
    assert!(load_payload(&log, replaced).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_state_machine_skips_its_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let log = LogStore::open(dir.path(), EngineKind::Append).unwrap();
    let store_dir = FsStoreDir::open(dir.path().join("snapshots")).unwrap();
    let snapshots = SnapshotStore::open(Arc::new(store_dir)).unwrap();
    let context = Arc::new(ApplyContext::new(&Cadence::default(), Level::NEWEST, None));
    let mut machine = StateMachine::open(
        log,
        snapshots,
        context.clone(),
        Arc::new(TokioRunner),
        (1, 1),
    )
    .unwrap();
    let blank = |index| {
        let entry = Entry {
            log_id: from_position_bytes((1, 1, index)),
            payload: EntryPayload::Blank,
        };
        stream::iter([Ok((entry, None))])
    };
    machine.apply(blank(1)).await.unwrap();
    assert!(context.stop_state_machine().now_or_never().is_none());
    machine.apply(blank(2)).await.unwrap();
    assert_eq!(machine.applied_index(), 1);
    drop(machine);
    assert!(context.stop_state_machine().now_or_never().is_some());
}
