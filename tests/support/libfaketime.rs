//! Skews a node's wall clock with libfaketime. Monotonic clocks are unaffected.

use std::fs;
use std::path::{Path, PathBuf};

use super::node_process::Node;
use super::skip;

/// Returns the path of libfaketime, or reports the test as skipped if the library is not installed.
pub fn faketime() -> Option<PathBuf> {
    let found = fs::read_dir("/usr/lib").ok()?.flatten().find_map(|entry| {
        let path = entry.path().join("faketime/libfaketimeMT.so.1");
        path.exists().then_some(path)
    });
    if found.is_none() {
        skip("libfaketime", "apt-get install faketime");
    }
    found
}

/// Returns the environment of a process whose wall clock stands still.
pub fn stopped_clock(library: &Path) -> [(&str, &str); 3] {
    [
        ("LD_PRELOAD", library.to_str().unwrap()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("FAKETIME", "2030-06-01 12:00:00"),
    ]
}

/// Replaces the node's libfaketime settings. Takes effect at the node's next start.
pub fn set_fake_clock(node: &mut Node, library: &Path, settings: &[(&str, &str)]) {
    let preload = ("LD_PRELOAD", library.to_str().unwrap());
    let fixed = [preload, ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    for (name, value) in fixed.iter().chain(settings) {
        node.env.retain(|(existing, _)| existing != name);
        node.env.push(((*name).to_owned(), (*value).to_owned()));
    }
}
