//! Reads the files and directories that `apply` is given.

use anyhow::{Context as _, Result, ensure};
use std::path::{Path, PathBuf};

use crate::cli::json_file::JsonFile;
use crate::cli::output::print_warning;

const EXTENSIONS: [&str; 4] = ["json", "jsonc", "jsonl", "ndjson"];
/// Files that are expected next to schedules, and are skipped without a warning.
const PROSE_EXTENSIONS: [&str; 2] = ["md", "txt"];
/// Ends a cycle of symbolic links.
const DEPTH_MAX: usize = 16;

pub fn read_all(paths: &[PathBuf]) -> Result<Vec<JsonFile>> {
    let mut files = Vec::new();
    for path in paths {
        if path.as_os_str() == "-" || !path.is_dir() {
            files.push(JsonFile::read(path)?);
            continue;
        }
        let before = files.len();
        read_directory(path, DEPTH_MAX, &mut files)?;
        ensure!(
            files.len() > before,
            "{} has no file that ends in .{}",
            path.display(),
            EXTENSIONS.join(", .")
        );
    }
    Ok(files)
}

/// Includes subdirectories, because `--prune` would delete the schedules of a file that is missed.
fn read_directory(directory: &Path, depth: usize, files: &mut Vec<JsonFile>) -> Result<()> {
    ensure!(
        depth > 0,
        "{} is nested more than {DEPTH_MAX} directories deep",
        directory.display()
    );
    let list = || {
        std::fs::read_dir(directory)?
            .map(|entry| Ok(entry?.path()))
            .collect::<Result<Vec<_>>>()
    };
    let mut paths = list().with_context(|| format!("cannot read {}", directory.display()))?;
    paths.sort();
    for path in paths.iter().filter(|path| !is_hidden(path)) {
        if path.is_dir() {
            read_directory(path, depth - 1, files)?;
        } else if has_extension(path, &EXTENSIONS) {
            files.push(JsonFile::read(path)?);
        } else if !has_extension(path, &PROSE_EXTENSIONS) {
            print_warning(&format!(
                "{} is skipped: it does not end in .{}",
                path.display(),
                EXTENSIONS.join(", .")
            ));
        }
    }
    Ok(())
}

fn is_hidden(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    let extension = path.extension().unwrap_or_default();
    extensions
        .iter()
        .any(|known| extension.eq_ignore_ascii_case(known))
}
