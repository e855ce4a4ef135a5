//! `--cold` and `--read-latency`: makes the nodes' reads slow from outside, so that any release can
//! be measured.

use anyhow::{Context as _, Result, ensure};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::args::BenchArgs;
use horolog::model::Span;

/// How often `--cold` evicts the stores from the page cache.
const EVICTION_PERIOD: Duration = Duration::from_millis(200);
/// The store's file within a data directory.
const STORE_FILE: &str = "state/state.redb";
const LIBRARY_SOURCE: &str = include_str!("read_latency.c");
const LIBRARY_FILE: &str = "read-latency.so";
/// The library delays reads while this file exists.
const SWITCH_FILE: &str = "read-latency.on";

/// The disk of one cluster. Its reads are fast until [`SlowDisk::start`].
pub struct SlowDisk {
    /// The parent of the nodes' data directories.
    dir: PathBuf,
    is_cold: bool,
    latency: Option<Span>,
    evictor: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl SlowDisk {
    pub fn new(args: &BenchArgs, dir: &Path) -> SlowDisk {
        SlowDisk {
            dir: dir.to_owned(),
            is_cold: args.cold,
            latency: args.read_latency,
            evictor: None,
        }
    }

    /// Builds the library that delays reads, if needed, and returns the nodes' environment for it.
    pub fn environment(&self) -> Result<Vec<(&'static str, String)>> {
        let Some(latency) = self.latency else {
            return Ok(Vec::new());
        };
        std::fs::create_dir_all(&self.dir)?;
        let dir = self.dir.canonicalize()?;
        let source = dir.join("read-latency.c");
        std::fs::write(&source, LIBRARY_SOURCE)?;
        let library = dir.join(LIBRARY_FILE);
        let compiled = Command::new("cc")
            .args([
                "-shared",
                "-fPIC",
                &format!("-DDELAY_MS={}", latency.0),
                "-o",
            ])
            .args([&library, &source])
            .arg("-ldl")
            .output()
            .context("--read-latency needs a C compiler: cannot run cc")?;
        let errors = String::from_utf8_lossy(&compiled.stderr);
        ensure!(compiled.status.success(), "cc has failed: {errors}");
        let switch = dir.join(SWITCH_FILE);
        Ok(vec![
            ("LD_PRELOAD", library.display().to_string()),
            ("READ_LATENCY_SWITCH", switch.display().to_string()),
        ])
    }

    /// Slows reads down until this value is dropped. `node` is the process id of one of the nodes.
    pub fn start(&mut self, node: u32) -> Result<()> {
        if self.latency.is_some() {
            let maps = std::fs::read_to_string(format!("/proc/{node}/maps"))?;
            ensure!(
                maps.contains(LIBRARY_FILE),
                "--read-latency needs a dynamically linked binary, and a --dir that allows programs"
            );
            File::create(self.dir.join(SWITCH_FILE))?;
        }
        if self.is_cold && self.evictor.is_none() {
            let dir = self.dir.clone();
            ensure!(evict_stores(&dir) > 0, "--cold: cannot evict the store");
            let (stop, stopped) = mpsc::channel();
            let evict = move || {
                while stopped.recv_timeout(EVICTION_PERIOD) == Err(RecvTimeoutError::Timeout) {
                    evict_stores(&dir);
                }
            };
            let thread = std::thread::Builder::new().name("bench-evictor".into());
            self.evictor = Some((stop, thread.spawn(evict)?));
        }
        Ok(())
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.evictor.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

/// Evicts the store of each node in `dir` from the page cache, and returns their number. The files are
/// opened anew each time, because nodes join and stores are replaced.
fn evict_stores(dir: &Path) -> usize {
    let nodes = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let stores = nodes.filter_map(|node| File::open(node.path().join(STORE_FILE)).ok());
    stores.filter(evict).count()
}

#[cfg(target_os = "linux")]
fn evict(file: &File) -> bool {
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn evict(_: &File) -> bool {
    false
}
