//! Logs through `tracing`, or to standard error in a program without a subscriber.

use std::fmt::Arguments;
use std::io::Write;

use tracing::subscriber::NoSubscriber;

pub(crate) fn warn(message: Arguments<'_>) {
    tracing::warn!(target: "horolog_client", "{message}");
    print_if_unheard(message);
}

pub(crate) fn error(message: Arguments<'_>) {
    tracing::error!(target: "horolog_client", "{message}");
    print_if_unheard(message);
}

fn print_if_unheard(message: Arguments<'_>) {
    if tracing::dispatcher::get_default(|current| current.is::<NoSubscriber>()) {
        // Unlike `eprintln!`, this does not panic if standard error is closed.
        let _ = std::io::stderr().write_all(format!("horolog: {message}\n").as_bytes());
    }
}
