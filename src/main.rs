//! Entry point of the `horolog` binary. All logic is in the library.
#![forbid(unsafe_code)]

/// Uses mimalloc because it returns the memory that a checkpoint frees to the operating system,
/// whereas the C library's allocator stays at its peak usage. That memory holds the changes since
/// the last checkpoint: the state machine allocates it in small pieces among other data, and the
/// thread that writes the checkpoint frees it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if let Err(message) = horolog::bugs::check() {
        eprintln!("{message}");
        return std::process::ExitCode::from(2);
    }
    horolog::cli::run()
}
