//! Process statistics from the operating system.

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// Returns the number of open file descriptors (0 if unknown) and their limit.
pub(crate) fn open_files() -> (u64, u64) {
    // Report "unlimited" as the maximum value.
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let open = match std::fs::read_dir("/dev/fd") {
        // Reading the directory uses a file descriptor itself.
        Ok(all) => all.count().saturating_sub(1) as u64,
        Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => limit,
        Err(_) => 0,
    };
    (open, limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_open_files() {
        // Open 50 files and check only a lower bound, because other tests in this process open
        // files too.
        let files: Vec<_> = (0..50).map(|_| std::fs::File::open("/dev/null")).collect();
        let (open, limit) = open_files();
        assert!(
            open >= files.len() as u64 && open <= limit,
            "{open} of {limit}"
        );
    }
}
