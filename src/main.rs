//! Entry point of the `horolog` binary. All logic is in the library.
#![forbid(unsafe_code)]

/// Uses mimalloc because it returns the memory that a checkpoint frees to the operating system. The
/// C library's allocator stays at its peak usage with this allocation pattern: the state machine
/// buffers its changes in small allocations scattered among other data, and the checkpoint thread
/// frees them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if let Err(message) = horolog::bugs::check() {
        eprintln!("{message}");
        return std::process::ExitCode::from(2);
    }
    horolog::cli::run()
}
