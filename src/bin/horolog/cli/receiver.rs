//! `horolog receiver`: a test HTTP endpoint that prints and responds to each request.

use anyhow::{Context as _, Result};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use clap::Args;
use http_body_util::BodyExt as _;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::output::{StdoutError, escape_inline, print_line, try_print_data};
use horolog::api::serve::{Limits, serve};
use horolog::model::{Clock, Span, Time};
use horolog::node::SystemClock;

/// Maximum number of body bytes that are printed.
const BODY_PREVIEW_BYTES: usize = 500;
/// Maximum number of requests waiting to be printed. Beyond it, responses are delayed
/// (backpressure).
const WAITING_MAX: usize = 1_024;

/// Listen address and response behaviour of the test receiver.
#[derive(Clone, Debug, Args)]
pub struct ReceiverArgs {
    /// Address to listen on.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7450")]
    listen: String,
    #[command(flatten)]
    answers: ResponseArgs,
}

/// How the receiver responds. Default: 200, immediately.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct ResponseArgs {
    /// Respond with this status: 503 to test retries, 202 to test tasks that wait for `task done`.
    #[arg(long, value_name = "CODE", value_parser = clap::value_parser!(u16).range(200..=599))]
    status: Option<u16>,
    /// Use --status only for every Nth request, and 200 for the others.
    #[arg(long, value_name = "N", requires = "status", value_parser = clap::value_parser!(u64).range(1..))]
    every: Option<u64>,
    /// Delay each response, for example by 15s to test timeouts.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    delay: Option<Span>,
}

pub(super) struct ReceivedRequest {
    pub(super) at: Time,
    method: Method,
    path: String,
    /// The task details from the request's headers, or `None` if the request did not come from a
    /// horolog node.
    pub(super) task: Option<DeliveryHeaders>,
    body: String,
    status: StatusCode,
}

/// Task details parsed from the `horolog-*` headers of a request.
pub(super) struct DeliveryHeaders {
    pub(super) app: String,
    pub(super) id: String,
    attempt: String,
    pub(super) late_us: i64,
}

struct ReceiverState {
    responses: ResponseArgs,
    clock: SystemClock,
    calls: AtomicU64,
    sender: mpsc::Sender<ReceivedRequest>,
}

/// Prints incoming requests until Ctrl-C.
///
/// # Errors
/// Fails if the address cannot be bound or standard output is closed.
pub async fn run(args: ReceiverArgs) -> Result<()> {
    let behaviour = args.answers.describe();
    let (at, mut calls) = listen(&args.listen, args.answers).await?;
    print_line(&format!(
        "http://{at}/ responds with {behaviour}; press Ctrl-C to stop"
    ));
    while let Some(call) = calls.recv().await {
        call.print()?;
    }
    Ok(())
}

/// Starts the receiver. Returns its address and a channel of incoming requests.
pub(super) async fn listen(
    at: &str,
    responses: ResponseArgs,
) -> Result<(SocketAddr, mpsc::Receiver<ReceivedRequest>)> {
    let listener = TcpListener::bind(at).await;
    let listener = listener.with_context(|| format!("cannot listen on {at}"))?;
    let at = listener.local_addr()?;
    let (sender, calls) = mpsc::channel(WAITING_MAX);
    let state = Arc::new(ReceiverState {
        responses,
        clock: SystemClock::default(),
        calls: AtomicU64::new(0),
        sender,
    });
    let router = Router::new().fallback(handle_request).with_state(state);
    tokio::spawn(serve(
        listener,
        router,
        Limits::default(),
        std::future::pending(),
    ));
    Ok((at, calls))
}

async fn handle_request(State(state): State<Arc<ReceiverState>>, request: Request) -> StatusCode {
    let now_us = state.clock.wall_us();
    let (head, body) = request.into_parts();
    let body = body_preview(body).await;
    let number = state.calls.fetch_add(1, Ordering::Relaxed) + 1;
    let status = state.responses.status_for(number);
    let call = ReceivedRequest {
        at: Time(now_us / 1_000),
        task: DeliveryHeaders::parse(&head, now_us),
        path: head.uri.to_string(),
        method: head.method,
        body,
        status,
    };
    // The channel is closed only while the process is exiting.
    let _ = state.sender.send(call).await;
    if let Some(delay) = state.responses.delay {
        #[allow(clippy::disallowed_methods)]
        // This sleep is the response delay that `--delay` requests.
        tokio::time::sleep(delay.std()).await;
    }
    status
}

impl ResponseArgs {
    /// Describes the statuses that the receiver responds with.
    fn describe(&self) -> String {
        match (self.status, self.every) {
            (Some(status), Some(every @ 2..)) => {
                format!("{status} to 1 in {every} requests, and 200 to the others")
            }
            (status, _) => format!("{} to every request", status.unwrap_or(200)),
        }
    }

    fn status_for(&self, number: u64) -> StatusCode {
        let is_selected = number.is_multiple_of(self.every.unwrap_or(1));
        let status = self.status.filter(|_| is_selected);
        let status = status.map(StatusCode::from_u16).and_then(Result::ok);
        status.unwrap_or_default()
    }
}

/// Reads a whole body and returns its first `BODY_PREVIEW_BYTES` as text.
async fn body_preview(mut body: Body) -> String {
    let mut kept = Vec::new();
    let mut length = 0;
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(chunk) = frame.into_data() else {
            continue;
        };
        length += chunk.len();
        let remaining = BODY_PREVIEW_BYTES - kept.len();
        kept.extend_from_slice(&chunk[..chunk.len().min(remaining)]);
    }
    let text = String::from_utf8_lossy(&kept);
    if length > kept.len() {
        format!("{text}… ({length} bytes)")
    } else {
        text.into_owned()
    }
}

impl DeliveryHeaders {
    fn parse(head: &Parts, now_us: u64) -> Option<DeliveryHeaders> {
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let due = Time::parse(header("horolog-due")?).ok()?;
        Some(DeliveryHeaders {
            app: header("horolog-app")?.to_owned(),
            id: header("horolog-task")?.to_owned(),
            attempt: header("horolog-attempt")?.to_owned(),
            late_us: now_us as i64 - (due.0 * 1_000) as i64,
        })
    }
}

impl ReceivedRequest {
    /// Prints the request to standard output.
    pub(super) fn print(&self) -> Result<(), StdoutError> {
        try_print_data(&self.to_string())
    }
}

/// Formats the request on one line, and its body, if any, on a second line.
impl fmt::Display for ReceivedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.to_string();
        // Omit the date, which is always today's.
        let time = at.split_once('T').map_or(&*at, |(_, time)| time);
        write!(f, "{time}  {} {}", self.method, escape_inline(&self.path))?;
        if let Some(task) = &self.task {
            let name = format!("{}/{}", task.app, task.id);
            let name = escape_inline(&name);
            let late = describe_lateness(task.late_us);
            write!(f, "  {name}  attempt {}  {late}", task.attempt)?;
        }
        if self.status != StatusCode::OK {
            write!(f, "  responded {}", self.status.as_u16())?;
        }
        if !self.body.is_empty() {
            write!(f, "\n{:15}{}", "", escape_inline(&self.body))?;
        }
        Ok(())
    }
}

/// A task that arrives at least this early is assumed to have been run manually.
const MANUAL_RUN_THRESHOLD_US: i64 = -1_000_000;

fn describe_lateness(us: i64) -> String {
    match us {
        ..=MANUAL_RUN_THRESHOLD_US => {
            format!("run manually, {} before it was due", format_micros(-us))
        }
        _ => format!("{} late", format_micros(us)),
    }
}

/// Formats a duration in microseconds with a suitable unit.
pub(super) fn format_micros(us: i64) -> String {
    match us {
        ..1_000_000 => format!("{:.2} ms", us as f64 / 1_000.0),
        1_000_000..60_000_000 => format!("{:.2} s", us as f64 / 1_000_000.0),
        _ => Span::seconds(us.unsigned_abs() / 1_000_000).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_nth_request_gets_the_status() {
        let responses = |status, every| ResponseArgs {
            status,
            every,
            delay: None,
        };
        let statuses =
            |responses: ResponseArgs| [1, 2, 3, 4].map(|n| responses.status_for(n).as_u16());
        assert_eq!(statuses(ResponseArgs::default()), [200; 4]);
        assert_eq!(statuses(responses(Some(503), None)), [503; 4]);
        assert_eq!(
            statuses(responses(Some(503), Some(2))),
            [200, 503, 200, 503]
        );
    }

    #[test]
    fn formats_lateness_in_suitable_units() {
        assert_eq!(format_micros(1_204), "1.20 ms");
        assert_eq!(format_micros(5_412_345), "5.41 s");
        assert_eq!(format_micros(75_000_000), "1m15s");
        assert_eq!(describe_lateness(1_204), "1.20 ms late");
        let manual = "run manually, 1m15s before it was due";
        assert_eq!(describe_lateness(-75_000_000), manual);
    }
}
