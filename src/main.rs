//! Entry point of the `horolog` binary. All logic is in the library.
#![deny(unsafe_code)]

/// Uses mimalloc because it returns the memory that a checkpoint frees to the operating system. The
/// C library's allocator stays at its peak usage with this allocation pattern: the state machine
/// buffers its changes in small allocations scattered among other data, and the checkpoint thread
/// frees them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Makes mimalloc release free pages immediately, unless `MIMALLOC_PURGE_DELAY` says otherwise.
///
/// Its default delay of one second keeps a whole checkpoint's buffers resident. In version 3.3, a
/// delayed purge can also be lost, after which the process never shrinks again.
#[allow(unsafe_code)] // mimalloc has no safe interface for its options.
fn release_memory_promptly() {
    /// `mi_option_purge_delay` in `mimalloc.h`, which the bindings do not name.
    const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
    // SAFETY: the call takes no pointers and checks the option's range. It is not thread-safe, but
    // no other thread exists yet.
    unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY, 0) }
}

fn main() -> std::process::ExitCode {
    release_memory_promptly();
    if let Err(message) = horolog::bugs::check() {
        eprintln!("{message}");
        return std::process::ExitCode::from(2);
    }
    horolog::cli::run()
}
