//! The directory that holds a node's store files, behind a trait so that the simulator can replace
//! it.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use crate::state::{RedbStore, StoreFault};

/// A directory of database files (stores), addressed by name. Creations and renames are durable
/// only after [`StoreDir::sync`].
pub trait StoreDir: Send + Sync + 'static {
    /// Lists the file names.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a store, creating it atomically if it does not exist.
    fn open_store(&self, name: &str) -> Result<RedbStore, StoreFault>;
    /// Renames a store, replacing any existing store named `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Fsyncs the directory.
    fn sync(&self) -> io::Result<()>;
}

/// A [`StoreDir`] on the real file system.
pub struct FsStoreDir(PathBuf);

impl FsStoreDir {
    /// Opens the directory, creating it if necessary.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(path: PathBuf) -> io::Result<FsStoreDir> {
        fs::create_dir_all(&path)?;
        Ok(FsStoreDir(path))
    }
}

impl StoreDir for FsStoreDir {
    fn list(&self) -> io::Result<Vec<String>> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().into_string().ok());
        let names = fs::read_dir(&self.0)?.map(name);
        names.filter_map(Result::transpose).collect()
    }

    fn open_store(&self, name: &str) -> Result<RedbStore, StoreFault> {
        RedbStore::open(&self.0.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }
}
