//! Runs openraft's storage conformance suite against each log engine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;
use tempfile::TempDir;

use super::apply_context::ApplyContext;
use super::log_storage::LogStorage;
use super::openraft_types::Types;
use super::stage_and_install_snapshots::SnapshotStore;
use super::state_machine::StateMachine;
use crate::log::{EngineKind, LogStore};
use crate::model::Level;
use crate::raft::common::blocking_runner::TokioRunner;
use crate::raft::common::checkpoint_settings::Cadence;
use crate::raft::common::store_directory_trait::FsStoreDir;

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
