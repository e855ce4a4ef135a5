//! The `horolog` binary: the server, its command line and its benchmarks.
#![deny(unsafe_code)]

mod allocator;
mod cli;

fn main() -> std::process::ExitCode {
    if let Err(message) = horolog::bugs::check() {
        eprintln!("{message}");
        return std::process::ExitCode::from(2);
    }
    // Without the thread, the process only keeps more memory.
    let _ = std::thread::Builder::new()
        .name("release-memory".into())
        .spawn(allocator::release_free_pages);
    cli::run()
}
