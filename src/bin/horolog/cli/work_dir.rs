//! A command's working directory.

use anyhow::{Context as _, Result};
use std::path::{Path, PathBuf};

/// A working directory. A temporary one is deleted on drop.
pub(super) struct WorkDir {
    path: PathBuf,
    pub(super) temporary: bool,
}

impl WorkDir {
    pub(super) fn new(dir: Option<&Path>) -> Result<WorkDir> {
        let Some(path) = dir else {
            return WorkDir::temporary(&std::env::temp_dir(), "dev");
        };
        WorkDir::create(path.to_path_buf(), false)
    }

    /// Creates a temporary directory in `parent`, named after the command and the process id.
    pub(super) fn temporary(parent: &Path, command: &str) -> Result<WorkDir> {
        let name = format!("horolog-{command}-{}", std::process::id());
        WorkDir::create(parent.join(name), true)
    }

    /// Creates a temporary directory with a random name that only the current user can access.
    pub(super) fn private(parent: &Path, command: &str) -> Result<WorkDir> {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = parent.join(format!(
            "horolog-{command}-{:032x}",
            horolog::node::random()?
        ));
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(WorkDir {
            path,
            temporary: true,
        })
    }

    fn create(path: PathBuf, temporary: bool) -> Result<WorkDir> {
        std::fs::create_dir_all(&path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok(WorkDir { path, temporary })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if self.temporary {
            // Best effort: any leftovers are in a temporary directory.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}
