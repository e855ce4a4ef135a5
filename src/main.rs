//! Entry point of the `horolog` binary. All logic is in the library.
#![deny(unsafe_code)]

use std::time::Duration;

/// Uses mimalloc because it returns the memory that a checkpoint frees to the operating system. The
/// C library's allocator stays at its peak usage with this allocation pattern: the state machine
/// buffers its changes in small allocations scattered among other data, and the checkpoint thread
/// frees them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often free pages are returned to the operating system. Releasing each page as soon as it is
/// free saves no more memory, and costs a fifth of the throughput.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// Returns free pages to the operating system, forever.
///
/// mimalloc does so itself only after a second, which keeps a whole checkpoint's buffers resident.
/// Version 3.3 can also lose its timer, after which the process never shrinks again.
#[allow(unsafe_code)] // mimalloc has no safe interface for this.
#[allow(clippy::disallowed_methods)] // The allocator's timer is not part of any simulation.
fn release_free_pages() {
    // mimalloc ignores a collection on a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0)));
    loop {
        std::thread::sleep(RELEASE_INTERVAL);
        // SAFETY: the call takes no pointers, and any thread may make it at any time.
        unsafe { libmimalloc_sys::mi_collect(true) }
    }
}

fn main() -> std::process::ExitCode {
    if let Err(message) = horolog::bugs::check() {
        eprintln!("{message}");
        return std::process::ExitCode::from(2);
    }
    // Without the thread, the process only keeps more memory.
    let _ = std::thread::Builder::new()
        .name("release-memory".into())
        .spawn(release_free_pages);
    horolog::cli::run()
}
