//! The access log: a line per request, in files that turn over daily and leave after a while.
//!
//! Lines gather for a moment, and a thread of their own writes them together; when the disk is slow
//! they are dropped and counted rather than slow the requests down.

use axum::extract::Request;
use axum::http::Method;
use axum::response::Response;
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tracing_appender::rolling::{RollingFileAppender, Rotation};

use super::Api;
use super::auth::Principal;
use crate::api::serve::Remote;
use crate::supervisor::guarded_blocking;

/// Lines gather for so long.
const GATHER: Duration = Duration::from_millis(100);
/// Bytes that wait for the disk at most.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Longest path that is written.
const PATH_MAX: usize = 1_024;

/// When a new file is begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessRotation {
    Hourly,
    #[default]
    Daily,
}

/// An open access log. What waits is written when the last copy goes.
#[derive(Clone)]
pub struct AccessLog(Arc<Writer>);

struct Writer {
    queue: Arc<Queue>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    /// There is something to write, or there will be nothing more.
    rings: Condvar,
    dropped: AtomicUsize,
}

#[derive(Default)]
struct Waiting {
    lines: String,
    closing: bool,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The thread's loop.
    fn write(&self, mut files: RollingFileAppender) {
        let mut closing = false;
        while !closing {
            let idle = |waiting: &mut Waiting| waiting.lines.is_empty() && !waiting.closing;
            let waiting = self.rings.wait_while(self.lock(), idle);
            let open = |waiting: &mut Waiting| !waiting.closing;
            let waiting = waiting.unwrap_or_else(PoisonError::into_inner);
            let gathered = self.rings.wait_timeout_while(waiting, GATHER, open);
            let (mut waiting, _) = gathered.unwrap_or_else(PoisonError::into_inner);
            closing = waiting.closing;
            let lines = std::mem::take(&mut waiting.lines);
            drop(waiting);
            if files.write_all(lines.as_bytes()).is_err() {
                self.dropped
                    .fetch_add(lines.lines().count(), Ordering::Relaxed);
            }
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.queue.lock().closing = true;
        self.queue.rings.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic has been told by its thread.
            let _ = thread.join();
        }
    }
}

impl AccessLog {
    /// Opens the present file in `dir` and keeps those of `keep_days` days before.
    pub fn open(
        dir: &Path,
        keep_days: usize,
        rotation: AccessRotation,
    ) -> std::io::Result<AccessLog> {
        let (every, a_day) = match rotation {
            AccessRotation::Hourly => (Rotation::HOURLY, 24),
            AccessRotation::Daily => (Rotation::DAILY, 1),
        };
        std::fs::create_dir_all(dir)?;
        let files = RollingFileAppender::builder()
            .rotation(every)
            .filename_prefix("access")
            .filename_suffix("log")
            .max_log_files(keep_days.saturating_mul(a_day).saturating_add(1))
            .build(dir)
            .map_err(std::io::Error::other)?;
        let queue = Arc::new(Queue::default());
        let writes = queue.clone();
        let thread = std::thread::Builder::new()
            .name("access-log".into())
            .spawn(guarded_blocking("the access log writer", move || {
                writes.write(files)
            }))?;
        Ok(AccessLog(Arc::new(Writer {
            queue,
            thread: Some(thread),
        })))
    }

    /// Lines that were dropped because the disk was full or too slow.
    pub fn dropped(&self) -> usize {
        self.0.queue.dropped.load(Ordering::Relaxed)
    }

    fn line(&self, line: &str) {
        let queue = &self.0.queue;
        let mut waiting = queue.lock();
        if waiting.lines.len() + line.len() > WAITING_BYTES_MAX {
            queue.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let first = waiting.lines.is_empty();
        waiting.lines.push_str(line);
        drop(waiting);
        if first {
            queue.rings.notify_one();
        }
    }
}

/// What the line of a request will say of it.
pub struct Asked {
    method: Method,
    path: String,
    remote: Option<Remote>,
    begun: Duration,
}

/// Marks what nobody has asked for: a page that refreshes itself.
#[derive(Clone, Copy, Debug)]
pub struct Unasked;

/// A request has come, if there is a log to tell.
pub fn begin(api: &Api, request: &Request) -> Option<Asked> {
    let told = api.access.as_ref();
    let told = told.filter(|_| request.extensions().get::<Unasked>().is_none());
    told.map(|_| Asked {
        method: request.method().clone(),
        path: printable(request.uri().path()),
        remote: request.extensions().get().copied(),
        begun: api.clock.steady(),
    })
}

/// It is answered, or refused.
pub fn end(api: &Api, asked: Option<Asked>, response: &Response) {
    let Some((log, asked)) = api.access.as_ref().zip(asked) else {
        return;
    };
    let took = api.clock.steady().saturating_sub(asked.begun).as_millis();
    let remote = asked.remote.map(|remote| remote.0.to_string());
    let principal = response.extensions().get::<Principal>();
    log.line(&format!(
        "{} {} {} {} {} {} {took}ms\n",
        api.clock.wall(),
        remote.as_deref().unwrap_or("-"),
        principal.map_or("-", |principal| &principal.0),
        asked.method,
        asked.path,
        response.status().as_u16(),
    ));
}

/// A path that cannot forge a second line. Queries are left out: they may carry secrets.
fn printable(path: &str) -> String {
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
    fn lines_reach_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let log = AccessLog::open(dir.path(), 1, AccessRotation::Daily).unwrap();
        log.line("one\n");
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
    async fn each_request_has_its_line() {
        use axum::body::Body;
        use tower::ServiceExt as _;
        let dir = tempfile::tempdir().unwrap();
        let log = AccessLog::open(dir.path(), 1, AccessRotation::Daily).unwrap();
        let router = crate::api::tests::logged(log);
        for path in ["/uuid", "/nowhere?token=s3cret"] {
            let mut request = Request::get(path).body(Body::empty()).unwrap();
            let remote = Remote(SocketAddr::from(([127, 0, 0, 1], 9)));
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
    fn a_path_stays_on_its_line() {
        assert_eq!(printable("/a\nb ü"), "/a?b??");
        assert_eq!(printable(&"/".repeat(5_000)).len(), PATH_MAX);
    }
}
