//! Turns a handler's panic into a failure that has the panic's backtrace.
//!
//! The stack is gone by the time a panic is caught, so a panic hook records it. That hook does
//! nothing outside a handler, and always calls the hook that it has replaced.

use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::sync::Once;
use std::task::Poll;

use super::{Failure, FailureKind};

thread_local! {
    static IS_IN_HANDLER: Cell<bool> = const { Cell::new(false) };
    /// The location and backtrace of a panic in the current poll.
    static RECORDED: Cell<Option<(String, Backtrace)>> = const { Cell::new(None) };
}

pub(crate) async fn catch_panic<T>(
    handler: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    static HOOK: Once = Once::new();
    HOOK.call_once(install_hook);
    let mut handler = pin!(handler);
    poll_fn(|context| {
        let was_in_handler = IS_IN_HANDLER.replace(true);
        let polled = panic::catch_unwind(AssertUnwindSafe(|| handler.as_mut().poll(context)));
        IS_IN_HANDLER.set(was_in_handler);
        let recorded = RECORDED.take();
        polled.unwrap_or_else(|payload| Poll::Ready(Err(failure(&*payload, recorded))))
    })
    .await
}

fn install_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if IS_IN_HANDLER.get()
            && let Some(location) = info.location()
        {
            RECORDED.set(Some((location.to_string(), Backtrace::force_capture())));
        }
        previous(info);
    }));
}

fn failure(payload: &(dyn Any + Send), recorded: Option<(String, Backtrace)>) -> Failure {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
    let message = format!("panicked: {}", text.unwrap_or("(no message)"));
    let (location, backtrace) =
        recorded.unwrap_or_else(|| ("an unknown place".to_owned(), Backtrace::disabled()));
    Failure::at(FailureKind::Error, message.into(), location, backtrace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_after_an_await_keeps_its_location_and_backtrace() {
        let handler = async {
            tokio::task::yield_now().await;
            panic!("order {}", 17)
        };
        let failure = catch_panic::<()>(handler).await.unwrap_err();
        assert_eq!(failure.to_string(), "panicked: order 17");
        let logged = format!("{failure:?}");
        assert!(
            logged.contains(file!()) && logged.contains("panic_after_an_await"),
            "{logged}"
        );
    }
}
