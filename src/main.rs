//! Entry point of the `horolog` binary. All logic is in the library.
#![forbid(unsafe_code)]

/// mimalloc returns the memory that a checkpoint frees to the operating system. The C library's
/// allocator stays at its peak, because the changes since the last checkpoint are allocated by the
/// state machine in fragments among other data, and freed by the thread that writes them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if let Err(message) = horolog::bugs::check() {
        eprintln!("{message}");
        return std::process::ExitCode::from(2);
    }
    horolog::cli::run()
}
