//! OpenTelemetry spans for attempts (cargo feature `otlp`).
//!
//! An attempt's span is a child of the span that submitted the task, and is propagated to the
//! receiver in `traceparent`. A task submitted without a trace gets its own, shared by all its
//! attempts. Deliveries never wait for the collector: when the export queue is full, spans are
//! dropped and counted.

mod exporter;
mod queue_attempt;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::delivery::{DeliveryResult, FailureKind};
use super::prepare::target_of;
use super::take_handle;
use crate::model::{
    Fence, Key, NodeId, Seq, Spec, TRACEPARENT, TRACESTATE, Target, Time, TraceParent,
};
use crate::state::Dispatch;
use crate::supervisor::guarded;

pub use exporter::{Collector, InvalidCollector};
pub use queue_attempt::QueueAttempt;

/// Capacity of the export queue: a few MiB at about 500 bytes per span.
const QUEUE_CAPACITY: usize = 8_192;
/// Time allowed at shutdown for flushing queued spans. The rest are dropped.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates a tracing span for each attempt and queues it for export.
pub struct Spans {
    queue: mpsc::Sender<AttemptSpan>,
    /// Sampling ratio for tasks submitted without a trace.
    sample_ratio: f64,
    counts: Arc<Counts>,
    stop: CancellationToken,
    export_task: Mutex<Option<JoinHandle<()>>>,
}

/// Export counters.
#[derive(Debug, Default)]
struct Counts {
    sent: AtomicU64,
    dropped: AtomicU64,
}

/// The span of one attempt. `end_us` is 0 while the attempt is running.
pub struct AttemptSpan {
    context: TraceParent,
    /// The span in which the task was submitted.
    parent: Option<u64>,
    /// The `tracestate` of the submit.
    state: Option<String>,
    queue: Option<String>,
    key: Key,
    attempt: u32,
    /// The HTTP method, or `None` for a handler.
    method: Option<String>,
    /// `scheme://host:port/path` or `handler:bean.method`. Omits the query, which may contain
    /// secrets.
    target: String,
    start_us: u64,
    end_us: u64,
    status: u16,
    /// The class of the error, and its message.
    error: Option<(String, String)>,
}

impl Spans {
    /// Starts exporting spans to `collector`.
    pub fn start(collector: Collector, node: NodeId, sample_ratio: f64) -> Arc<Spans> {
        let (queue, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let stop = CancellationToken::new();
        let counts = Arc::<Counts>::default();
        let export_task = collector.run(inbox, node, counts.clone(), stop.clone());
        Arc::new(Spans {
            queue,
            sample_ratio,
            counts,
            stop,
            export_task: Mutex::new(Some(tokio::spawn(guarded(
                "the span exporter",
                export_task,
            )))),
        })
    }

    /// Returns the numbers of exported and dropped spans.
    pub fn counted(&self) -> [(&'static str, u64); 2] {
        let Counts { sent, dropped } = &*self.counts;
        [
            ("sent", sent.load(Relaxed)),
            ("dropped", dropped.load(Relaxed)),
        ]
    }

    /// Flushes the queued spans, with a short timeout.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        if let Some(export_task) = take_handle(&self.export_task) {
            // Spans still queued after the timeout are lost.
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, export_task).await;
        }
    }

    /// Starts an attempt's span and injects `traceparent` into its request. Returns no span if the
    /// trace is not sampled.
    pub(super) fn start_span(
        &self,
        mut spec: Spec,
        attempt: &Dispatch,
        at: (NodeId, u64),
    ) -> (Spec, Option<AttemptSpan>) {
        let headers = match &mut spec.target {
            Target::Http(http) => Some(&mut http.headers),
            _ => None,
        };
        let given = headers.as_ref().and_then(|headers| {
            let mut all = headers.iter();
            let (name, value) = all.find(|(name, _)| name.eq_ignore_ascii_case(TRACEPARENT))?;
            let parent = TraceParent::parse(value).filter(|parent| parent.sampled);
            Some((name.clone(), parent))
        });
        let (name, parent) = match given {
            None => (TRACEPARENT.to_owned(), None),
            // Pass an unsampled or malformed `traceparent` through unchanged.
            Some((_, None)) => return (spec, None),
            Some(given) => given,
        };
        let state = headers
            .iter()
            .flat_map(|headers| headers.iter())
            .find(|(name, _)| name.eq_ignore_ascii_case(TRACESTATE));
        let state = state
            .map(|(_, state)| state.clone())
            .filter(|_| parent.is_some());
        let context = self.trace_context(
            parent,
            (&attempt.key, attempt.seq, attempt.due, attempt.fence),
            at,
        );
        if let Some(headers) = headers {
            headers.insert(name, context.to_string());
        }
        let span = context.sampled.then(|| AttemptSpan {
            context,
            parent: parent.map(|parent| parent.span),
            state,
            queue: None,
            key: attempt.key.clone(),
            attempt: attempt.fence.attempt,
            method: spec.target.http().map(|http| http.method().to_owned()),
            target: target_name(&spec.target),
            start_us: at.1,
            end_us: 0,
            status: 0,
            error: None,
        });
        (spec, span)
    }

    /// Derives the trace context of an attempt from its node and start time. Without a parent, the
    /// trace id is derived from the task, so that all its attempts share it.
    fn trace_context(
        &self,
        parent: Option<TraceParent>,
        (key, seq, due, fence): (&Key, Seq, Time, Fence),
        (node, start_us): (NodeId, u64),
    ) -> TraceParent {
        let seq = seq.0.to_be_bytes();
        let trace = parent.map_or_else(
            || {
                let due = due.0.to_be_bytes();
                derive_id(&[key.app.as_bytes(), key.id.as_bytes(), &seq, &due])
            },
            |parent| parent.trace,
        );
        let fence = fence.number().to_be_bytes();
        let node = node.to_be_bytes();
        let start = start_us.to_be_bytes();
        let span = derive_id(&[&trace.to_be_bytes(), &seq, &fence, &node, &start]) as u64;
        TraceParent {
            trace,
            span: span.max(1),
            sampled: parent.is_some() || (trace as u64 as f64) < self.sample_ratio * 2f64.powi(64),
        }
    }

    /// Ends a span with the delivery's result and queues it for export.
    pub(super) fn end_span(&self, span: AttemptSpan, delivered: &DeliveryResult, end_us: u64) {
        let failure = delivered.failure.as_ref();
        let is_error = !(200..300).contains(&delivered.status);
        let status = || {
            is_error.then(|| {
                (
                    delivered.status.to_string(),
                    format!("HTTP {}", delivered.status),
                )
            })
        };
        let span = AttemptSpan {
            // The wall clock may have gone backwards, so make sure that the span does not end
            // before it starts.
            end_us: end_us.max(span.start_us),
            status: delivered.status,
            error: failure
                .map(|failure| (error_type(failure.kind).to_owned(), failure.text.clone()))
                .or_else(status),
            ..span
        };
        self.export(span);
    }

    fn export(&self, span: AttemptSpan) {
        if self.queue.try_send(span).is_err() {
            self.counts.dropped.fetch_add(1, Relaxed);
        }
    }
}

impl std::fmt::Debug for Spans {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.counts.fmt(f)
    }
}

/// Hashes `parts` into an id. Never returns zero, which is not a valid id.
fn derive_id(parts: &[&[u8]]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part).update(&[0]);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_be_bytes(id).max(1)
}

fn target_name(target: &Target) -> String {
    let path = target.http().and_then(|http| {
        let uri: http::Uri = http.called_url().parse().ok()?;
        Some(uri.path().to_owned())
    });
    target_of(target).unwrap_or_default() + &path.unwrap_or_default()
}

/// Returns the `error.type` attribute for an attempt that got no complete response.
fn error_type(kind: FailureKind) -> &'static str {
    match kind {
        FailureKind::Timeout => "timeout",
        FailureKind::Connect => "connect",
        FailureKind::Denied | FailureKind::AmbiguousPath => "denied",
        FailureKind::ResourceExhausted => "resource_exhausted",
        FailureKind::AwaitingCredentials { .. } => "credentials",
        FailureKind::Broken => "connection_lost",
        FailureKind::Handler => "handler",
    }
}
