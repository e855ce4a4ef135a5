//! In-process handlers: async functions that an embedding program registers for `invoke` targets.
//!
//! ```text
//! "shop.bill('a', 2L)" ─► Invocation { arguments, id, fence, … } ─► registered closure ─► outcome
//! ```
//!
//! Nodes advertise their handler names along with their load, and an attempt runs only on a node
//! that has its handler (`placement.rs`).

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

use super::delivery::{DeliveryFailure, DeliveryResult, FailureKind};
use super::outcome::truncate;
use crate::model::limits::{ANSWER_KEPT_BYTES, ERROR_BYTES_MAX, HANDLER_BYTES_MAX, HANDLERS_MAX};
use crate::model::{
    Argument, Fence, Group, Handled, Invoke, InvokeError, Key, NodeId, RunOf, Span, Time,
};
use crate::raft::HandlerNames;

/// The arguments and attempt context passed to a handler.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// The name under which the handler is registered.
    pub handler: String,
    /// The arguments written in the task's handler call, such as `"a"` and `2L` in `shop.bill("a",
    /// 2L)`. See [`Invocation::argument`] for typed access.
    pub arguments: Vec<Argument>,
    /// The `params` JSON object of the task or schedule, verbatim.
    pub params: Option<String>,
    /// The task's application.
    pub app: String,
    /// The task's id.
    pub id: String,
    /// The attempt number, starting at 1. Also increases when an attempt is redispatched after a
    /// node failure.
    pub attempt: u32,
    /// The fencing token, which increases with every attempt of a task. A task may run more than
    /// once; reject tokens below the highest one seen to keep stale attempts from taking effect.
    pub fence: Fence,
    /// When the task was due.
    pub due: Time,
    /// If this is a parent task that waited for child tasks, the results of those children.
    pub group: Option<Group>,
    /// When the attempt started, by the executing node's wall clock.
    pub started: Time,
    /// The schedule occurrence that created this task, if any.
    pub run_of: Option<RunOf>,
    /// The node that runs the handler.
    pub node: NodeId,
    /// Time after which the handler's future is dropped and the attempt fails.
    pub timeout: Span,
}

impl Invocation {
    /// Returns the argument at a zero-based position. The literal `4` converts to `i64` and `f64`
    /// as well as `i32`.
    ///
    /// # Errors
    /// Returns `HandlerError::Final` if the argument is missing or has another type. Retrying would
    /// not help, so `?` in a handler fails the task permanently.
    pub fn argument<'a, T: FromArgument<'a>>(&'a self, index: usize) -> Result<T, HandlerError> {
        let nth = index + 1;
        let invalid = |what: String| HandlerError::Final(format!("{}: {what}", self.handler));
        let argument = self.arguments.get(index).ok_or_else(|| {
            let given = self.arguments.len();
            invalid(format!("argument {nth} is missing, {given} were given"))
        })?;
        T::from_argument(argument)
            .ok_or_else(|| invalid(format!("argument {nth} is {argument}, not {}", T::NAME)))
    }
}

/// A type that a handler argument can be converted to.
pub trait FromArgument<'a>: Sized {
    /// Description of the type for error messages, including its article.
    const NAME: &'static str;
    /// Converts the argument, or returns `None` if it has another type.
    fn from_argument(argument: &'a Argument) -> Option<Self>;
}

impl<'a> FromArgument<'a> for &'a str {
    const NAME: &'static str = "a text";
    fn from_argument(argument: &'a Argument) -> Option<&'a str> {
        match argument {
            Argument::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl FromArgument<'_> for String {
    const NAME: &'static str = "a text";
    fn from_argument(argument: &Argument) -> Option<String> {
        <&str>::from_argument(argument).map(str::to_owned)
    }
}

impl FromArgument<'_> for bool {
    const NAME: &'static str = "true or false";
    fn from_argument(argument: &Argument) -> Option<bool> {
        match argument {
            Argument::Bool(value) => Some(*value),
            _ => None,
        }
    }
}

impl FromArgument<'_> for i32 {
    const NAME: &'static str = "a number of 32 bits such as 4";
    fn from_argument(argument: &Argument) -> Option<i32> {
        match argument {
            Argument::Int(value) => Some(*value),
            _ => None,
        }
    }
}

impl FromArgument<'_> for i64 {
    const NAME: &'static str = "a whole number such as 4L";
    fn from_argument(argument: &Argument) -> Option<i64> {
        match argument {
            Argument::Int(value) => Some((*value).into()),
            Argument::Long(value) => Some(*value),
            _ => None,
        }
    }
}

impl FromArgument<'_> for f64 {
    const NAME: &'static str = "a number such as 4D";
    fn from_argument(argument: &Argument) -> Option<f64> {
        match argument {
            Argument::Int(value) => Some((*value).into()),
            Argument::Double(value) => Some(*value),
            _ => None,
        }
    }
}

/// The error returned by a handler. `?` converts any [`std::error::Error`], with its chain of
/// causes, into [`HandlerError::Retry`].
///
/// This type does not implement `Error` itself, because that would conflict with the blanket
/// conversion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandlerError {
    /// A retryable failure. The task's retry policy decides what happens next.
    Retry(String),
    /// A permanent failure. The task is dead and is not retried.
    Final(String),
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandlerError::Retry(text) | HandlerError::Final(text) => f.write_str(text),
        }
    }
}

impl<E: std::error::Error> From<E> for HandlerError {
    fn from(error: E) -> HandlerError {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        HandlerError::Retry(text)
    }
}

/// A handler's success value: nothing, or a text whose first KiB is stored with the attempt.
pub trait Reply {
    /// Returns the text to store as the attempt's result, if any.
    fn into_text(self) -> Option<String>;
}

impl Reply for () {
    fn into_text(self) -> Option<String> {
        None
    }
}

impl Reply for String {
    fn into_text(self) -> Option<String> {
        Some(self)
    }
}

impl Reply for &'static str {
    fn into_text(self) -> Option<String> {
        Some(self.to_owned())
    }
}

impl<T: Reply> Reply for Option<T> {
    fn into_text(self) -> Option<String> {
        self.and_then(T::into_text)
    }
}

/// Why a handler cannot be registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    /// The name is invalid, so no target could refer to it.
    #[error("invalid handler name {name:?}: {what}")]
    Name {
        /// The rejected name.
        name: String,
        /// What is wrong with the name and how to fix it.
        what: String,
    },
    /// The name is already registered.
    #[error("handler {0} is already registered")]
    Twice(String),
    /// The handler limit is reached. It exists because every node repeatedly sends all its handler
    /// names to its peers.
    #[error(
        "more than {HANDLERS_MAX} handlers; combine some and select the action with an argument"
    )]
    TooMany,
}

type HandlerResult = Result<Option<String>, HandlerError>;
type HandlerFn = dyn Fn(Invocation) -> BoxFuture<'static, HandlerResult> + Send + Sync;

/// A registry of handlers by name. Clones share the handlers.
///
/// ```
/// use horolog::node::{HandlerError, Handlers};
///
/// let handlers = Handlers::default()
///     .handler("report.send", |call| async move {
///         let (to, pages): (String, i64) = (call.argument(0)?, call.argument(1)?);
///         match pages {
///             0 => Err(HandlerError::Final("the report is empty".into())),
///             _ => Ok(format!("{pages} pages for {to}, attempt {}", call.attempt)),
///         }
///     })?
///     .handler("cache.clear", |_| async { Ok(()) })?;
/// assert_eq!(handlers.names().count(), 2);
///
/// let error = handlers.handler("clear", |_| async { Ok(()) }).unwrap_err();
/// assert!(error.to_string().contains("bean.method"));
/// # Ok::<(), horolog::node::RegisterError>(())
/// ```
#[derive(Clone, Default)]
pub struct Handlers(BTreeMap<String, Arc<HandlerFn>>);

impl Handlers {
    /// Registers a handler. `name` is the part of an `invoke` target before the arguments:
    /// `bean.method`.
    ///
    /// The closure runs on the node's runtime, once per attempt and concurrently with other
    /// attempts. Move blocking work to `tokio::task::spawn_blocking`.
    ///
    /// # Errors
    /// Fails if the name is invalid or taken, or if [`HANDLERS_MAX`] handlers are already
    /// registered.
    pub fn handler<F, Fut, R>(mut self, name: &str, run: F) -> Result<Handlers, RegisterError>
    where
        F: Fn(Invocation) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
        R: Reply,
    {
        let invalid = |what: String| RegisterError::Name {
            name: name.into(),
            what,
        };
        let parsed: Invoke = name.parse().map_err(|e| invalid(format!("{e}")))?;
        if parsed.name() != name {
            return Err(invalid(
                "write bean.method, without arguments or spaces".into(),
            ));
        }
        if name.len() > HANDLER_BYTES_MAX {
            let bytes = name.len();
            return Err(invalid(format!(
                "{bytes} bytes long; the limit is {HANDLER_BYTES_MAX}"
            )));
        }
        if self.0.contains_key(name) {
            return Err(RegisterError::Twice(name.into()));
        }
        if self.0.len() == HANDLERS_MAX {
            return Err(RegisterError::TooMany);
        }
        let run = Arc::new(run);
        let boxed = move |call: Invocation| -> BoxFuture<'static, HandlerResult> {
            let run = run.clone();
            // Call the closure inside the future, so that a panic in it fails only the attempt.
            async move { run(call).await.map(R::into_text) }.boxed()
        };
        self.0.insert(name.to_owned(), Arc::new(boxed));
        Ok(self)
    }

    /// Returns the registered names in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn all_names(&self) -> HandlerNames {
        Arc::new(self.0.keys().cloned().collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Calls a handler with a timeout. The result is expressed as an HTTP status: 200 for success,
    /// 500 for a retryable failure and 410 for a permanent one.
    pub(super) async fn call(&self, handled: Handled, attempt: HandlerContext) -> DeliveryResult {
        let call = match invocation(handled, attempt) {
            Ok(call) => call,
            Err(error) => return failed(410, &format!("the target cannot be read: {error}")),
        };
        let Some(run) = self.0.get(&call.handler) else {
            let text = format!("this node has no handler {}", call.handler);
            return DeliveryResult::failed(FailureKind::Connect, text);
        };
        let timeout = call.timeout;
        // Spawn a separate task, so that the timeout fires even if the handler blocks its thread.
        let mut running = AbortOnDrop(tokio::spawn(run(call)));
        match tokio::time::timeout(timeout.std(), &mut running.0).await {
            Err(_) => {
                let text = format!("timed out after {timeout}");
                DeliveryResult::failed(FailureKind::Timeout, text)
            }
            Ok(Ok(Ok(reply))) => DeliveryResult {
                body: reply.map(|text| truncate(&text, ANSWER_KEPT_BYTES)),
                ..DeliveryResult::status(200)
            },
            Ok(Ok(Err(HandlerError::Retry(text)))) => failed(500, &text),
            Ok(Ok(Err(HandlerError::Final(text)))) => failed(410, &text),
            Ok(Err(join_error)) => match join_error.try_into_panic() {
                Ok(panic) => failed(
                    500,
                    &format!("the handler panicked: {}", panic_message(&*panic)),
                ),
                Err(_) => DeliveryResult::failed(FailureKind::Broken, "its runtime is going down"),
            },
        }
    }
}

impl fmt::Debug for Handlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The attempt details needed to build an `Invocation`.
pub(super) struct HandlerContext {
    pub key: Key,
    pub fence: Fence,
    pub due: Time,
    pub group: Option<Group>,
    pub started: Time,
    pub node: NodeId,
    pub timeout: Span,
}

fn invocation(handled: Handled, attempt: HandlerContext) -> Result<Invocation, InvokeError> {
    let parsed: Invoke = handled.invoke.parse()?;
    Ok(Invocation {
        handler: parsed.name().to_owned(),
        arguments: parsed.arguments().to_vec(),
        params: handled.params,
        app: attempt.key.app.to_string(),
        id: attempt.key.id.to_string(),
        attempt: attempt.fence.attempt,
        fence: attempt.fence,
        due: attempt.due,
        group: attempt.group,
        started: attempt.started,
        run_of: handled.run_of,
        node: attempt.node,
        timeout: attempt.timeout,
    })
}

fn failed(status: u16, text: &str) -> DeliveryResult {
    DeliveryResult {
        status,
        failure: Some(DeliveryFailure {
            kind: FailureKind::Handler,
            text: truncate(text, ERROR_BYTES_MAX).to_string(),
        }),
        ..DeliveryResult::default()
    }
}

/// Extracts the message from a panic payload.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a word")
}

/// Aborts the handler's task when dropped.
struct AbortOnDrop(JoinHandle<HandlerResult>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
