//! Measures the disk on its own, as a baseline for the benchmarks (labelled `f` in reports): one
//! write plus one fdatasync, the minimum cost of a group commit.

use anyhow::{Context as _, Result, anyhow};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::histogram::{LatencyHistogram, new_histogram, record_duration};

/// The append sizes to measure, in bytes. They represent a log write with a single task, one under
/// moderate load, and a full batch.
pub const SIZES: [usize; 3] = [4 << 10, 64 << 10, 256 << 10];

/// Latency and throughput of synced appends.
pub struct FsyncStats {
    pub latency: LatencyHistogram,
    pub bytes_per_second: f64,
}

/// Appends blocks of `size` bytes for `duration`, each followed by fdatasync. Writes `files` files
/// concurrently, like that many nodes on one disk.
pub fn measure(dir: &Path, size: usize, files: usize, duration: Duration) -> Result<FsyncStats> {
    let threads: Vec<_> = (0..files)
        .map(|n| {
            let path = dir.join(format!("floor-{n}"));
            std::thread::spawn(move || append(&path, size, duration))
        })
        .collect();
    let mut latency = new_histogram();
    let mut bytes_per_second = 0.0;
    for thread in threads {
        let appended = thread
            .join()
            .map_err(|_| anyhow!("a writer thread panicked"))??;
        latency.add(appended.latency)?;
        bytes_per_second += appended.bytes_per_second;
    }
    Ok(FsyncStats {
        latency,
        bytes_per_second,
    })
}

fn append(path: &Path, size: usize, duration: Duration) -> Result<FsyncStats> {
    let context = || format!("cannot write {}", path.display());
    let mut file = File::create(path).with_context(context)?;
    // Avoid zeros, which a disk may write faster.
    let block: Vec<u8> = (0..size).map(|n| ((n * 167) >> 3) as u8).collect();
    let mut latency = new_histogram();
    let begin = Instant::now();
    while begin.elapsed() < duration {
        let start = Instant::now();
        file.write_all(&block).with_context(context)?;
        file.sync_data().with_context(context)?;
        record_duration(&mut latency, start.elapsed());
    }
    let bytes = latency.len() as f64 * size as f64;
    let bytes_per_second = bytes / begin.elapsed().as_secs_f64();
    drop(file);
    std::fs::remove_file(path).with_context(context)?;
    Ok(FsyncStats {
        latency,
        bytes_per_second,
    })
}
