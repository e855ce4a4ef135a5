//! Slow and hung disks, made by preloading `disk.c` into a node.

use std::path::PathBuf;
use std::process::Command;

use crate::support::cluster::Cluster;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nodes/progress/disk.c");

/// Controls how long the fsyncs of some nodes take.
pub struct Disk {
    delay_file: PathBuf,
    delayed_file: PathBuf,
}

impl Disk {
    /// Prepares nodes that have not started yet. Their disks are normal until [`Disk::delay`].
    pub fn attach(cluster: &mut Cluster, ids: &[u64]) -> Disk {
        let library = cluster.root().join("disk.so");
        let mut compile = Command::new("cc");
        compile
            .args(["-shared", "-fPIC", SOURCE, "-o"])
            .arg(&library);
        assert!(compile.status().unwrap().success(), "{compile:?}");
        let disk = Disk {
            delay_file: cluster.root().join("sync-delay"),
            delayed_file: cluster.root().join("sync-delayed"),
        };
        let env = [
            ("LD_PRELOAD", &library),
            ("SYNC_DELAY_FILE", &disk.delay_file),
            ("SYNC_DELAYED_FILE", &disk.delayed_file),
        ];
        let env = env.map(|(name, path)| (name.to_owned(), path.display().to_string()));
        for id in ids {
            cluster.node(*id).env.extend(env.clone());
        }
        disk
    }

    /// Delays every fsync from now on.
    pub fn delay(&self, ms: u64) {
        std::fs::write(&self.delay_file, ms.to_string()).unwrap();
    }

    pub fn has_delayed(&self) -> bool {
        self.delayed_file.exists()
    }
}
