//! Converts storage engine panics on corrupt pages into errors.
//!
//! A corrupt page can make redb panic instead of returning an error. Dropping the database during
//! unwinding can then panic on the same page, which aborts the process. All redb calls therefore
//! run inside [`catch_engine_panic`]. If [`install_engine_panic_hook`] has been called, a second
//! panic exits with a message and status 1.

use std::any::Any;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::RefCell;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};

use redb::Database;

use crate::stderr;

/// Whether the current thread is inside `catch_engine_panic`.
enum GuardScope {
    Outside,
    Inside,
    /// The storage engine call has panicked with this error, and the thread is unwinding.
    Unwinding(EnginePanic),
}

thread_local! {
    static SCOPE: RefCell<GuardScope> = const { RefCell::new(GuardScope::Outside) };
}

/// Runs a storage engine call and catches its panics.
pub fn catch_engine_panic<T>(work: impl FnOnce() -> T) -> Result<T, EnginePanic> {
    let before = SCOPE.replace(GuardScope::Inside);
    let result = catch_unwind(AssertUnwindSafe(work));
    SCOPE.set(before);
    result.map_err(|panic| EnginePanic::from_payload(&*panic))
}

/// A panic in a storage engine call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the storage engine aborted: {}", .message.as_deref().unwrap_or("no reason given"))]
pub struct EnginePanic {
    /// The panic's message, or `None` if its payload is not text.
    message: Option<String>,
}

impl EnginePanic {
    fn from_payload(payload: &(dyn Any + Send)) -> EnginePanic {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        EnginePanic {
            message: text.map(str::to_owned),
        }
    }
}

/// Installs a process-wide panic hook. The hook suppresses output for panics that
/// `catch_engine_panic` reports, and exits the process on a second panic during unwinding. Call
/// once, at startup.
pub fn install_engine_panic_hook() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let second = SCOPE.with_borrow_mut(|scope| match scope {
            GuardScope::Outside => None,
            GuardScope::Inside => {
                *scope = GuardScope::Unwinding(EnginePanic::from_payload(info.payload()));
                Some(None)
            }
            GuardScope::Unwinding(first) => Some(Some(first.clone())),
        });
        match second {
            None if stderr::is_buffered() => report_panic(info),
            None => previous_hook(info),
            Some(None) => {}
            Some(Some(first)) => {
                stderr::report(&format!(
                    "error: a data file of this node is corrupt ({first}); replace this node, \
                     and run `horolog log verify` on its directory to find the file"
                ));
                std::process::exit(1);
            }
        }
    }));
}

/// Replaces the default panic hook, which would block on a full standard error.
fn report_panic(info: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut message = format!("thread '{}' {info}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        message = format!("{message}\n{backtrace}");
    }
    stderr::report(&message);
}

/// A redb database that catches panics when it is closed, because closing can also hit corruption.
pub struct GuardedDatabase(Option<Database>);

impl GuardedDatabase {
    pub fn new(db: Database) -> GuardedDatabase {
        GuardedDatabase(Some(db))
    }

    /// Leaks the database instead of closing it. Closing writes to the file, which must not happen
    /// once it is corrupt. The file stays open until the process exits.
    pub fn leak(mut self) {
        std::mem::forget(self.0.take());
    }

    pub fn get_mut(&mut self) -> &mut Database {
        self.0.as_mut().expect(PRESENT_UNTIL_DROP)
    }
}

/// The `expect` message for the inner database, which is only taken on drop.
const PRESENT_UNTIL_DROP: &str = "the database is present until it is dropped";

impl Deref for GuardedDatabase {
    type Target = Database;

    fn deref(&self) -> &Database {
        self.0.as_ref().expect(PRESENT_UNTIL_DROP)
    }
}

impl Drop for GuardedDatabase {
    fn drop(&mut self) {
        let db = self.0.take();
        if let Err(reason) = catch_engine_panic(move || drop(db)) {
            tracing::error!("cannot close a corrupt file: {reason}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_panic_message_as_error() {
        assert_eq!(catch_engine_panic(|| 5), Ok(5));
        let message =
            catch_engine_panic(|| catch_engine_panic(|| panic!("page {}", 7)).unwrap_err());
        assert_eq!(
            message.unwrap().to_string(),
            "the storage engine aborted: page 7"
        );
        assert!(SCOPE.with_borrow(|scope| matches!(scope, GuardScope::Outside)));
    }
}
