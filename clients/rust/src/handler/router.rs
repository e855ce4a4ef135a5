//! Passes a job through the middleware to its handler.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use tracing::Instrument;

use super::{Failure, Job, Outcome, catch_panic, stored_result};
use crate::{BoxFuture, Error, trace};

pub(crate) type Handler = Arc<dyn Fn(Job) -> BoxFuture<Outcome> + Send + Sync>;
type Middleware = Box<dyn Fn(Job, Next) -> BoxFuture<Outcome> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Router {
    /// By queue, and then by method. The method is empty for tasks that name none.
    handlers: BTreeMap<String, BTreeMap<String, Handler>>,
    /// The outermost comes first.
    pub middleware: Vec<Middleware>,
}

/// The remaining middleware, and the handler. See
/// [`WorkerBuilder::middleware`](crate::WorkerBuilder::middleware).
pub struct Next {
    router: Arc<Router>,
    depth: usize,
}

/// Gives handlers with any type of result one type.
pub(crate) fn erase<F, R>(handler: impl Fn(Job) -> F + Send + Sync + 'static) -> Handler
where
    F: Future<Output = Result<R, Failure>> + Send + 'static,
    R: Serialize,
{
    Arc::new(move |job| {
        let running = handler(job);
        Box::pin(async move { Ok(stored_result(&running.await?)) })
    })
}

impl Router {
    pub fn add(&mut self, queue: &str, method: &str, handler: Handler) -> Result<(), Error> {
        let methods = self.handlers.entry(queue.to_owned()).or_default();
        match methods.insert(method.to_owned(), handler) {
            Some(_) => Err(Error::invalid(format!(
                "there are two handlers for {}",
                route(queue, method)
            ))),
            None => Ok(()),
        }
    }

    pub fn queues(&self) -> Vec<&str> {
        self.handlers.keys().map(String::as_str).collect()
    }

    /// Runs one attempt, within its trace context and a span.
    pub async fn run(self: Arc<Self>, job: Job) -> Outcome {
        let span = tracing::info_span!(
            target: "horolog_client", "job", app = job.app(), id = job.id(), attempt = job.attempt()
        );
        let next = Next {
            router: self,
            depth: 0,
        };
        trace::scope(job.trace_context(), next.run(job))
            .instrument(span)
            .await
    }

    fn handler(&self, job: &Job) -> Result<&Handler, Failure> {
        let method = job.name().unwrap_or_default();
        let found = self.handlers.get(job.queue()).and_then(|it| it.get(method));
        // Not permanent: a newer worker may have the handler.
        found.ok_or_else(|| {
            format!(
                "this worker has no handler for {}",
                route(job.queue(), method)
            )
            .into()
        })
    }
}

fn route(queue: &str, method: &str) -> String {
    match method {
        "" => format!("unnamed tasks in the queue {queue}"),
        _ => format!("{method} in the queue {queue}"),
    }
}

impl Next {
    /// Runs them. A panic in them comes back as a failure.
    pub async fn run(self, job: Job) -> Outcome {
        let Self { router, depth } = self;
        catch_panic(async {
            let running = match router.middleware.get(depth) {
                Some(middleware) => {
                    let next = Self {
                        router: router.clone(),
                        depth: depth + 1,
                    };
                    middleware(job, next)
                }
                None => router.handler(&job)?(job),
            };
            running.await
        })
        .await
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Next").finish_non_exhaustive()
    }
}
