//! Creates, opens and checks the store's file.

use redb::Database;
use std::path::Path;

use super::errors::{RECOVERY_HINT, catch_corruption, fault};
use super::format2::create_tables;
use crate::log::{
    BlockChecker, ChecksummedFile, GuardedDatabase, remove_if_exists, rename_durably,
};
use crate::state::store::{StoreFault, StoreResult};

/// Size of redb's page cache. Due tasks are prefetched and every large checkpoint flushes the
/// cache, so a larger one would barely help.
const CACHE_BYTES: usize = 32 << 20;

/// Converts an open error into a store fault, adding recovery advice if the file is corrupt.
fn open_error(context: &str, e: redb::DatabaseError) -> StoreFault {
    use std::io::ErrorKind::{InvalidData, UnexpectedEof};
    let corrupt = match &e {
        redb::DatabaseError::Storage(redb::StorageError::Corrupted(_)) => true,
        redb::DatabaseError::Storage(redb::StorageError::Io(e)) => {
            matches!(e.kind(), InvalidData | UnexpectedEof)
        }
        _ => false,
    };
    if corrupt {
        fault(
            context,
            format!("the file is corrupt ({e}); {RECOVERY_HINT}"),
        )
    } else {
        fault(context, e)
    }
}

/// Opens an existing file through the backend that keeps block checksums.
pub(super) fn open_database(path: &Path) -> StoreResult<(Database, BlockChecker)> {
    let context = format!("opening {}", path.display());
    catch_corruption(&context, || {
        let result = ChecksummedFile::open(path)
            .and_then(|(watched, blocks)| Ok((builder().create_with_backend(watched)?, blocks)));
        result.map_err(|e| open_error(&context, e))
    })
}

/// Verifies every page's checksum. redb also repairs its metadata after an unclean shutdown.
pub(super) fn check_pages(db: &mut GuardedDatabase) -> StoreResult<bool> {
    catch_corruption("checking the store's pages", || {
        let checked = db.get_mut().check_integrity();
        checked.map_err(|e| open_error("checking the store's pages", e))
    })
}

pub(super) fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

/// Atomically creates an empty store file with all tables.
pub(super) fn create(path: &Path) -> StoreResult<()> {
    let failed = |e: &dyn std::fmt::Display| fault(&format!("creating {}", path.display()), e);
    let temp = path.with_extension("part");
    remove_if_exists(&temp).map_err(|e| failed(&e))?;
    let db = Database::create(&temp).map_err(|e| failed(&e))?;
    create_tables(&db).map_err(|e| failed(&e))?;
    drop(db);
    rename_durably(&temp, path).map_err(|e| failed(&e))
}
