//! Restricts the data directory to the node's own user, because tasks can contain credentials for
//! their receivers.
//!
//! The process umask is left unchanged, because the node may be embedded in another program.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

/// Default subdirectory of the access log. Left readable for log collectors.
pub(super) const ACCESS_LOG_DIR: &str = "access";

/// Creates the data directory with mode 0700. An existing directory keeps its mode.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        result => result,
    }
}

/// Makes world-accessible entries of the data directory private. Entries that only a group can read
/// are assumed to be deliberate and left alone.
pub(super) fn restrict(dir: &Path) {
    let restrict_entry = |entry: io::Result<fs::DirEntry>| -> io::Result<()> {
        let entry = entry?;
        let meta = entry.metadata()?;
        let world_accessible = meta.permissions().mode() & 0o007 != 0;
        if !world_accessible || meta.is_symlink() || entry.file_name() == ACCESS_LOG_DIR {
            return Ok(());
        }
        let mode = if meta.is_dir() { 0o700 } else { 0o600 };
        fs::set_permissions(entry.path(), Permissions::from_mode(mode))
    };
    // Try to restrict every file before reporting an error, so that one file owned by another user
    // does not leave the rest exposed.
    let restricted = fs::read_dir(dir).and_then(|entries| {
        let restricted: Vec<_> = entries.map(restrict_entry).collect();
        restricted.into_iter().collect::<io::Result<()>>()
    });
    if let Err(error) = restricted {
        tracing::warn!(
            "other users may be able to read the tasks in {}, including their credentials: {error}",
            dir.display()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn removes_world_access() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("data/1");
        create_private_dir(&dir).unwrap();
        assert_eq!(mode(&dir), 0o700);
        for (name, before, after) in [
            ("log.redb", 0o644, 0o600),
            ("for-a-group", 0o640, 0o640),
            ("identity", 0o600, 0o600),
        ] {
            let file = dir.join(name);
            fs::write(&file, "").unwrap();
            fs::set_permissions(&file, Permissions::from_mode(before)).unwrap();
            restrict(&dir);
            assert_eq!(mode(&file), after, "{name}");
        }
        for (name, after) in [("state", 0o700), (ACCESS_LOG_DIR, 0o755)] {
            let inner = dir.join(name);
            fs::create_dir(&inner).unwrap();
            fs::set_permissions(&inner, Permissions::from_mode(0o755)).unwrap();
            restrict(&dir);
            assert_eq!(mode(&inner), after, "{name}");
        }
        create_private_dir(&dir).unwrap();
        fs::write(root.path().join("file"), "").unwrap();
        assert!(create_private_dir(&root.path().join("file")).is_err());
    }
}
