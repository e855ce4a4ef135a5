//! Wall clocks that are wrong, by libfaketime: the monotonic ones are left alone.

use std::fs;
use std::path::{Path, PathBuf};

use super::node::Node;
use super::skip;

/// The library, where it is installed; without it a test says that it is skipped.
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

/// From its next start on a node has a clock by these settings, in place of former ones.
pub fn fake(node: &mut Node, library: &Path, settings: &[(&str, &str)]) {
    let preload = ("LD_PRELOAD", library.to_str().unwrap());
    let fixed = [preload, ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    for (name, value) in fixed.iter().chain(settings) {
        node.env.retain(|(known, _)| known != name);
        node.env.push(((*name).to_owned(), (*value).to_owned()));
    }
}
