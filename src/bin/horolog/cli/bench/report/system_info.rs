//! Reads machine details and process resource usage, mostly from `/proc`.

use serde::Serialize;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use horolog::model::{Clock as _, Time};
use horolog::node::SystemClock;

/// The build, machine and time of a benchmark run, printed above its results.
#[derive(Clone, Debug, Serialize)]
pub struct SystemInfo {
    pub version: &'static str,
    /// The build profile. It is reported because debug builds are ten times slower.
    pub build: &'static str,
    pub at: Time,
    pub cores: usize,
    pub cpu: String,
    pub memory_bytes: u64,
    pub kernel: String,
    /// Type of the file system that holds the data.
    pub disk: String,
    /// One-minute load average before the run.
    pub load: String,
}

impl SystemInfo {
    pub fn read(dir: &Path) -> SystemInfo {
        let file = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let cpus = file("/proc/cpuinfo");
        let memory = file("/proc/meminfo");
        let kib: u64 = proc_field(&memory, "MemTotal")
            .trim_end_matches(" kB")
            .parse()
            .unwrap_or(0);
        let load = file("/proc/loadavg");
        SystemInfo {
            version: env!("CARGO_PKG_VERSION"),
            build: if cfg!(debug_assertions) {
                "debug"
            } else {
                "release"
            },
            at: SystemClock::default().wall(),
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            cpu: proc_field(&cpus, "model name"),
            memory_bytes: kib << 10,
            kernel: file("/proc/sys/kernel/osrelease").trim().to_owned(),
            disk: file_system_type(dir),
            load: load.split(' ').next().unwrap_or_default().to_owned(),
        }
    }

    /// Formats the details as one line.
    pub fn summary(&self) -> String {
        format!(
            "horolog {} ({}), {}; {} cores ({}), {} GiB, Linux {}, {}; load before {}",
            self.version,
            self.build,
            self.at,
            self.cores,
            self.cpu,
            self.memory_bytes >> 30,
            self.kernel,
            self.disk,
            self.load
        )
    }
}

fn proc_field(text: &str, name: &str) -> String {
    let line = text.lines().find(|line| line.starts_with(name));
    let value = line.and_then(|line| line.split_once(':'));
    value.map_or(String::new(), |(_, value)| value.trim().to_owned())
}

/// Returns the file system type, and flags tmpfs, where fsync costs nothing.
fn file_system_type(dir: &Path) -> String {
    let Ok(stat) = rustix::fs::statfs(dir) else {
        return "unknown".into();
    };
    #[allow(clippy::unnecessary_cast)] // The field's type differs between systems.
    match stat.f_type as u64 {
        0xef53 => "ext4".into(),
        0x5846_5342 => "xfs".into(),
        0x9123_683e => "btrfs".into(),
        0x794c_7630 => "overlay".into(),
        0x0102_1994 => "tmpfs: not durable".into(),
        other => format!("file system {other:#x}"),
    }
}

/// Returns the CPU time that a process has used.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    ticks(&stat).map(|ticks| Duration::from_millis(ticks * 10))
}

/// Cumulative resource usage of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceUsage {
    pub cpu: Duration,
    /// Bytes that the process caused to be written to storage.
    pub written: u64,
    /// Bytes that the process read from storage, as opposed to the page cache.
    pub read: u64,
    /// Voluntary and involuntary context switches.
    pub switches: u64,
}

impl ResourceUsage {
    pub fn of(pid: u32) -> Option<ResourceUsage> {
        let io = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?;
        // Skip threads that have exited in the meantime.
        let switches = threads.flatten().filter_map(|thread| {
            let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
            let count = |name| proc_field(&status, name).parse::<u64>().ok();
            Some(count("voluntary_ctxt_switches")? + count("nonvoluntary_ctxt_switches")?)
        });
        Some(ResourceUsage {
            cpu: cpu_time(pid)?,
            written: proc_field(&io, "write_bytes").parse().ok()?,
            read: proc_field(&io, "read_bytes").parse().ok()?,
            switches: switches.sum(),
        })
    }

    pub fn plus(self, other: ResourceUsage) -> ResourceUsage {
        ResourceUsage {
            cpu: self.cpu + other.cpu,
            written: self.written + other.written,
            read: self.read + other.read,
            switches: self.switches + other.switches,
        }
    }

    pub fn since(self, before: ResourceUsage) -> ResourceUsage {
        ResourceUsage {
            cpu: self.cpu.saturating_sub(before.cpu),
            written: self.written.saturating_sub(before.written),
            read: self.read.saturating_sub(before.read),
            switches: self.switches.saturating_sub(before.switches),
        }
    }
}

/// Returns the resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    memory_field(pid, "VmRSS")
}

/// Returns the highest resident memory that a process has had, in bytes.
pub fn peak_resident_bytes(pid: u32) -> Option<u64> {
    memory_field(pid, "VmHWM")
}

fn memory_field(pid: u32, name: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = proc_field(&status, name);
    let kib: u64 = kib.trim_end_matches(" kB").parse().ok()?;
    Some(kib << 10)
}

/// The disk space allocated to a node's data directory, in bytes. Holes in files do not count.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    pub store: u64,
    pub log: u64,
    /// The whole directory, which also has the access log and the change feed.
    pub total: u64,
}

impl DiskUsage {
    pub fn of(dir: &Path) -> DiskUsage {
        let mut usage = DiskUsage::default();
        for entry in entries(dir) {
            let bytes = allocated_bytes(&entry);
            usage.total += bytes;
            match entry.file_name().to_string_lossy().split('.').next() {
                Some("state") => usage.store += bytes,
                Some("log") => usage.log += bytes,
                _ => {}
            }
        }
        usage
    }
}

/// Lists a directory. A running node may delete files at any time, so errors are skipped.
fn entries(dir: &Path) -> impl Iterator<Item = std::fs::DirEntry> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten()
}

fn allocated_bytes(entry: &std::fs::DirEntry) -> u64 {
    /// The unit of `st_blocks`, on every file system.
    const BLOCK_BYTES: u64 = 512;
    match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => {
            entries(&entry.path()).map(|e| allocated_bytes(&e)).sum()
        }
        metadata => metadata.map_or(0, |metadata| metadata.blocks() * BLOCK_BYTES),
    }
}

/// Returns the bytes available to this user on the file system of `dir`.
pub fn free_bytes(dir: &Path) -> std::io::Result<u64> {
    let stat = rustix::fs::statvfs(dir)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Parses user plus system time from `/proc/PID/stat`, in hundredths of a second.
fn ticks(stat: &str) -> Option<u64> {
    // The process name may contain spaces and parentheses.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_proc_fields() {
        assert_eq!(
            proc_field("a : 1\nMemTotal:   12 kB\n", "MemTotal"),
            "12 kB"
        );
        assert_eq!(proc_field("", "MemTotal"), "");
    }

    #[test]
    fn measures_memory() {
        assert!(resident_bytes(std::process::id()) > Some(1 << 20));
        assert!(peak_resident_bytes(std::process::id()) > Some(1 << 20));
    }

    #[test]
    fn disk_usage_counts_allocated_blocks() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("state")).unwrap();
        // Random bytes, in case the file system compresses.
        let data: Vec<u8> = (0..1 << 16).map(|_| rand::random()).collect();
        for name in ["state/state.redb", "log.append", "identity"] {
            let mut file = std::fs::File::create(dir.path().join(name)).unwrap();
            std::io::Write::write_all(&mut file, &data).unwrap();
            file.set_len(1 << 30).unwrap();
            file.sync_all().unwrap();
        }
        let DiskUsage { store, log, total } = DiskUsage::of(dir.path());
        for bytes in [store, log, total - store - log] {
            assert!((1 << 16..1 << 24).contains(&bytes), "{bytes}");
        }
    }

    #[test]
    fn parses_cpu_time_despite_odd_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 2 0 0 0 15 27 0 0 20 0 1 0 3 4 5";
        assert_eq!(ticks(stat), Some(42));
        assert_eq!(ticks("nonsense"), None);
    }
}
