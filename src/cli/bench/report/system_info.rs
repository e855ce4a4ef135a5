//! Reads machine details and process resource usage, mostly from `/proc`.

use serde::Serialize;
use std::path::Path;
use std::time::Duration;

use crate::model::{Clock as _, Time};
use crate::node::SystemClock;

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
        let (cpus, memory) = (file("/proc/cpuinfo"), file("/proc/meminfo"));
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
            switches: switches.sum(),
        })
    }

    pub fn plus(self, other: ResourceUsage) -> ResourceUsage {
        ResourceUsage {
            cpu: self.cpu + other.cpu,
            written: self.written + other.written,
            switches: self.switches + other.switches,
        }
    }

    pub fn since(self, before: ResourceUsage) -> ResourceUsage {
        ResourceUsage {
            cpu: self.cpu.saturating_sub(before.cpu),
            written: self.written.saturating_sub(before.written),
            switches: self.switches.saturating_sub(before.switches),
        }
    }
}

/// Returns the resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = proc_field(&status, "VmRSS");
    let kib: u64 = kib.trim_end_matches(" kB").parse().ok()?;
    Some(kib << 10)
}

/// Returns the total size of all files under `dir`.
pub fn dir_size(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.file_type() {
            Ok(kind) if kind.is_dir() => dir_size(&entry.path()),
            _ => entry.metadata().map_or(0, |metadata| metadata.len()),
        })
        .sum()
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
    fn measures_memory_and_directory_size() {
        assert!(resident_bytes(std::process::id()) > Some(1 << 20));
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("a")).unwrap();
        std::fs::write(dir.path().join("a/b"), [0; 1000]).unwrap();
        std::fs::write(dir.path().join("c"), [0; 10]).unwrap();
        assert_eq!(dir_size(dir.path()), 1010);
    }

    #[test]
    fn parses_cpu_time_despite_odd_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 2 0 0 0 15 27 0 0 20 0 1 0 3 4 5";
        assert_eq!(ticks(stat), Some(42));
        assert_eq!(ticks("nonsense"), None);
    }
}
