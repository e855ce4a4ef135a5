//! The access log: one line per request, in rotating files with limited retention.
//!
//! Lines are buffered briefly and written in batches by a dedicated thread. If the disk is slow,
//! lines are dropped and counted, so that requests are never delayed.

use axum::extract::Request;
use axum::http::Method;
use axum::response::Response;
use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tracing_appender::rolling::{RollingFileAppender, Rotation};

use super::ApiState;
use super::auth::Principal;
use crate::api::serve::RemoteAddr;
use crate::supervisor::guarded_blocking;

/// How long lines are buffered before they are written.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// How long closing the log waits for the last lines to be written.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the buffer. Further lines are dropped.
const MAX_BUFFERED_BYTES: usize = 4 << 20;
/// Initial capacity of a line. Most lines are shorter.
const TYPICAL_LINE_BYTES: usize = 160;
/// Logged paths are truncated to this length.
const PATH_MAX: usize = 1_024;

/// How often the access log starts a new file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessRotation {
    Hourly,
    #[default]
    Daily,
}

/// A handle to the access log. Buffered lines are flushed when the last clone is dropped.
#[derive(Clone)]
pub struct AccessLog(Arc<Writer>);

struct Writer {
    queue: Arc<LineQueue>,
}

#[derive(Default)]
struct LineQueue {
    buffer: Mutex<LineBuffer>,
    /// Signalled when there are lines to write or the log is closing or closed.
    wakeup: Condvar,
    dropped: AtomicUsize,
}

#[derive(Default)]
struct LineBuffer {
    lines: String,
    closing: bool,
    closed: bool,
}

impl LineQueue {
    fn lock(&self) -> MutexGuard<'_, LineBuffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the writer thread until the log is closed.
    fn run_writer(&self, mut files: RollingFileAppender) {
        let mut closing = false;
        while !closing {
            let idle = |buffer: &mut LineBuffer| buffer.lines.is_empty() && !buffer.closing;
            let buffer = self.wakeup.wait_while(self.lock(), idle);
            let open = |buffer: &mut LineBuffer| !buffer.closing;
            let buffer = buffer.unwrap_or_else(PoisonError::into_inner);
            let flush_due = self.wakeup.wait_timeout_while(buffer, FLUSH_INTERVAL, open);
            let (mut buffer, _) = flush_due.unwrap_or_else(PoisonError::into_inner);
            closing = buffer.closing;
            let lines = std::mem::take(&mut buffer.lines);
            drop(buffer);
            if files.write_all(lines.as_bytes()).is_err() {
                self.dropped
                    .fetch_add(lines.lines().count(), Ordering::Relaxed);
            }
        }
        self.lock().closed = true;
        self.wakeup.notify_all();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.queue.lock().closing = true;
        self.queue.wakeup.notify_one();
        let queue = &self.queue;
        let is_open = |buffer: &mut LineBuffer| !buffer.closed;
        drop(
            queue
                .wakeup
                .wait_timeout_while(queue.lock(), CLOSE_TIMEOUT, is_open),
        );
    }
}

impl AccessLog {
    /// Opens the current file in `dir`, retaining the files of the previous `keep_days` days.
    pub fn open(
        dir: &Path,
        keep_days: usize,
        rotation: AccessRotation,
    ) -> std::io::Result<AccessLog> {
        let (period, files_per_day) = match rotation {
            AccessRotation::Hourly => (Rotation::HOURLY, 24),
            AccessRotation::Daily => (Rotation::DAILY, 1),
        };
        std::fs::create_dir_all(dir)?;
        let files = RollingFileAppender::builder()
            .rotation(period)
            .filename_prefix("access")
            .filename_suffix("log")
            .max_log_files(keep_days.saturating_mul(files_per_day).saturating_add(1))
            .build(dir)
            .map_err(std::io::Error::other)?;
        let queue = Arc::new(LineQueue::default());
        let writer_queue = queue.clone();
        std::thread::Builder::new()
            .name("access-log".into())
            .spawn(guarded_blocking("the access log writer", move || {
                writer_queue.run_writer(files)
            }))?;
        Ok(AccessLog(Arc::new(Writer { queue })))
    }

    /// Returns the number of lines dropped because the disk was full or too slow.
    pub fn dropped(&self) -> usize {
        self.0.queue.dropped.load(Ordering::Relaxed)
    }

    fn append(&self, line: &str) {
        let queue = &self.0.queue;
        let mut buffer = queue.lock();
        if buffer.lines.len() + line.len() > MAX_BUFFERED_BYTES {
            queue.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let first = buffer.lines.is_empty();
        buffer.lines.push_str(line);
        drop(buffer);
        if first {
            queue.wakeup.notify_one();
        }
    }
}

/// The request details captured for an access log line.
pub struct AccessLogEntry {
    method: Method,
    path: String,
    remote: Option<RemoteAddr>,
    started: Duration,
}

/// Request extension that keeps a request out of the access log, such as a console page refreshing
/// itself.
#[derive(Clone, Copy, Debug)]
pub struct SkipAccessLog;

/// Captures the request's details. Returns `None` if the request is not logged.
pub fn begin(api: &ApiState, request: &Request) -> Option<AccessLogEntry> {
    let log = api.access_log.as_ref();
    let log = log.filter(|_| request.extensions().get::<SkipAccessLog>().is_none());
    log.map(|_| AccessLogEntry {
        method: request.method().clone(),
        path: sanitise_path(request.uri().path()),
        remote: request.extensions().get().copied(),
        started: api.clock.steady(),
    })
}

/// Writes the access log line for a completed or rejected request.
pub fn end(api: &ApiState, entry: Option<AccessLogEntry>, response: &Response) {
    let Some((log, entry)) = api.access_log.as_ref().zip(entry) else {
        return;
    };
    let elapsed_ms = api.clock.steady().saturating_sub(entry.started).as_millis();
    let remote: &dyn fmt::Display = match &entry.remote {
        Some(remote) => &remote.0,
        None => &"-",
    };
    let principal = response.extensions().get::<Principal>();
    let mut line = String::with_capacity(TYPICAL_LINE_BYTES);
    // Writing to a `String` cannot fail.
    let _ = writeln!(
        line,
        "{} {remote} {} {} {} {} {elapsed_ms}ms",
        api.clock.wall(),
        principal.map_or("-", |principal| &principal.0),
        entry.method,
        entry.path,
        response.status().as_u16(),
    );
    log.append(&line);
}

/// Sanitises a path so that it cannot inject a log line. Query strings are never logged, because
/// they may contain secrets.
fn sanitise_path(path: &str) -> String {
    if path.len() <= PATH_MAX && path.bytes().all(|byte| byte.is_ascii_graphic()) {
        return path.to_owned();
    }
    path.chars()
        .take(PATH_MAX)
        .map(|c| if c.is_ascii_graphic() { c } else { '?' })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn flushes_lines_on_drop() {
        let dir = tempfile::tempdir().unwrap();
        let log = AccessLog::open(dir.path(), 1, AccessRotation::Daily).unwrap();
        log.append("one\n");
        drop(log);
        let file = std::fs::read_dir(dir.path())
            .unwrap()
            .next()
            .unwrap()
            .unwrap();
        assert!(file.file_name().to_string_lossy().starts_with("access."));
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "one\n");
    }

    #[tokio::test]
    async fn logs_one_line_per_request() {
        use axum::body::Body;
        use tower::ServiceExt as _;
        let dir = tempfile::tempdir().unwrap();
        let log = AccessLog::open(dir.path(), 1, AccessRotation::Daily).unwrap();
        let router = crate::api::tests::router_with_access_log(log);
        for path in ["/uuid", "/nowhere?token=s3cret"] {
            let mut request = Request::get(path).body(Body::empty()).unwrap();
            let remote = RemoteAddr(SocketAddr::from(([127, 0, 0, 1], 9)));
            request.extensions_mut().insert(remote);
            router.clone().oneshot(request).await.unwrap();
        }
        drop(router);
        let file = std::fs::read_dir(dir.path())
            .unwrap()
            .next()
            .unwrap()
            .unwrap();
        assert_eq!(
            std::fs::read_to_string(file.path()).unwrap(),
            "1970-01-01T00:00:01.000Z 127.0.0.1:9 loopback GET /uuid 200 0ms\n\
             1970-01-01T00:00:01.000Z 127.0.0.1:9 loopback GET /nowhere 404 0ms\n"
        );
    }

    #[test]
    fn sanitises_and_truncates_path() {
        assert_eq!(sanitise_path("/a\nb ü"), "/a?b??");
        assert_eq!(sanitise_path(&"/".repeat(5_000)).len(), PATH_MAX);
    }
}
