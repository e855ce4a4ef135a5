//! Attempts as spans of OpenTelemetry, for a collector (a feature of the build: `otlp`).
//!
//! An attempt is a child of the span in which its task was submitted, and its call carries it on, so that
//! what the receiver does is a child of the attempt. A task that came without a trace has one of its own,
//! which all its attempts share. Whatever the collector does, no call waits for it: spans that find no
//! room are dropped and counted.

mod collector;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::deliver::Delivered;
use super::look_up::target_of;
use super::taken;
use crate::model::{Key, NodeId, Spec, TRACEPARENT, Target, TraceParent};
use crate::state::Dispatch;
use crate::supervisor::guarded;

pub use collector::Collector;

/// Spans that wait for the collector: at some 500 bytes each a few MiB.
const WAITING_MAX: usize = 8_192;
/// What still waits when the node stops is sent within this time, or dropped.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Makes spans and hands them over to the collector.
pub struct Spans {
    queue: mpsc::Sender<Span>,
    /// Of the tasks without a trace so many get one.
    share: f64,
    counts: Arc<Counts>,
    stop: CancellationToken,
    sending: Mutex<Option<JoinHandle<()>>>,
}

/// What became of spans.
#[derive(Debug, Default)]
struct Counts {
    sent: AtomicU64,
    dropped: AtomicU64,
}

/// An attempt that has come to its end, or is under way as long as `end_us` is 0.
pub struct Span {
    own: TraceParent,
    /// The span in which the task was submitted.
    parent: Option<u64>,
    key: Key,
    attempt: u32,
    /// `POST`; none for a handler.
    method: Option<String>,
    /// `scheme://host:port/path` or `handler:bean.method`. Queries may carry secrets.
    target: String,
    start_us: u64,
    end_us: u64,
    status: u16,
    error: Option<String>,
}

impl Spans {
    /// Sends to this collector from now on.
    pub fn start(collector: Collector, node: NodeId, share: f64) -> Arc<Spans> {
        let (queue, inbox) = mpsc::channel(WAITING_MAX);
        let (stop, counts) = (CancellationToken::new(), Arc::<Counts>::default());
        let sending = collector.send(inbox, node, counts.clone(), stop.clone());
        Arc::new(Spans {
            queue,
            share,
            counts,
            stop,
            sending: Mutex::new(Some(tokio::spawn(guarded("the span exporter", sending)))),
        })
    }

    /// Spans that the collector took, and those that were dropped.
    pub fn counted(&self) -> [(&'static str, u64); 2] {
        let Counts { sent, dropped } = &*self.counts;
        [
            ("sent", sent.load(Relaxed)),
            ("dropped", dropped.load(Relaxed)),
        ]
    }

    /// Sends what waits, for a moment.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        if let Some(sending) = taken(&self.sending) {
            // What is left then goes with the process.
            let _ = tokio::time::timeout(STOP_WITHIN, sending).await;
        }
    }

    /// Begins the span of an attempt, and has its call carry it on. `None`: the trace is not recorded.
    pub(super) fn begin(
        &self,
        mut spec: Spec,
        attempt: &Dispatch,
        at: (NodeId, u64),
    ) -> (Spec, Option<Span>) {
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
            // What is not recorded, or what a task says itself and cannot be read, stays as it is.
            Some((_, None)) => return (spec, None),
            Some(given) => given,
        };
        let own = self.child_of(parent, attempt, at);
        if let Some(headers) = headers {
            headers.insert(name, own.to_string());
        }
        let span = own.sampled.then(|| Span {
            own,
            parent: parent.map(|parent| parent.span),
            key: attempt.key.clone(),
            attempt: attempt.fence.attempt,
            method: spec.target.http().map(|http| http.method().to_owned()),
            target: called(&spec.target),
            start_us: at.1,
            end_us: 0,
            status: 0,
            error: None,
        });
        (spec, span)
    }

    /// What an attempt is called that begins at this node and time. Without a parent all attempts of a
    /// task share a trace that follows from its name.
    fn child_of(
        &self,
        parent: Option<TraceParent>,
        attempt: &Dispatch,
        (node, start_us): (NodeId, u64),
    ) -> TraceParent {
        let (key, seq) = (&attempt.key, attempt.seq.0.to_be_bytes());
        let trace = parent.map_or_else(
            || {
                let due = attempt.due.0.to_be_bytes();
                id(&[key.app.as_bytes(), key.id.as_bytes(), &seq, &due])
            },
            |parent| parent.trace,
        );
        let fence = attempt.fence.number().to_be_bytes();
        let (node, start) = (node.to_be_bytes(), start_us.to_be_bytes());
        let span = id(&[&trace.to_be_bytes(), &seq, &fence, &node, &start]) as u64;
        TraceParent {
            trace,
            span: span.max(1),
            sampled: parent.is_some() || (trace as u64 as f64) < self.share * 2f64.powi(64),
        }
    }

    /// The attempt has ended so.
    pub(super) fn end(&self, span: Span, delivered: &Delivered, end_us: u64) {
        let failure = delivered.failure.as_ref();
        let refused = !(200..300).contains(&delivered.status);
        let status = || refused.then(|| format!("HTTP {}", delivered.status));
        let span = Span {
            // The wall clock may have gone back.
            end_us: end_us.max(span.start_us),
            status: delivered.status,
            error: failure.map(|failure| failure.text.clone()).or_else(status),
            ..span
        };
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

/// An id that follows from these; never zero, which means that there is none.
fn id(parts: &[&[u8]]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part).update(&[0]);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    u128::from_be_bytes(id).max(1)
}

fn called(target: &Target) -> String {
    let path = target.http().and_then(|http| {
        let uri: http::Uri = http.called_url().parse().ok()?;
        Some(uri.path().to_owned())
    });
    target_of(target).unwrap_or_default() + &path.unwrap_or_default()
}
