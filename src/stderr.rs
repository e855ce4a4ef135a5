//! Standard error that never blocks its writers.
//!
//! A pipe whose reader hangs would stop every thread that logs. After `start`, writers only append
//! to a bounded buffer, which one thread empties. `tracing_appender::non_blocking` does not fit: it
//! limits lines instead of bytes, and can be flushed only once, by the owner of its guard.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::time::{Instant, MissedTickBehavior};

/// Maximum size of the buffered lines: several thousand, enough for a log collector to restart.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// How long a flush waits. It delays the exit of a failed node, so it is short.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the output is tested for room.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

static BUFFER: Mutex<Buffer> = Mutex::new(Buffer {
    is_started: false,
    lines: VecDeque::new(),
    bytes: 0,
    dropped: 0,
    writing_since: None,
    full_since: None,
});
static LINE_ADDED: Condvar = Condvar::new();
static EMPTIED: Condvar = Condvar::new();

struct Buffer {
    is_started: bool,
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    dropped: u64,
    writing_since: Option<Instant>,
    /// When [`probe`] began to wait for room in the output.
    full_since: Option<Instant>,
}

/// Writes to standard error, directly until [`start`] is called. Each write must be a whole line.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut buffer = BUFFER.lock();
        if !buffer.is_started {
            drop(buffer);
            return io::stderr().write(line);
        }
        // The oldest lines are dropped, because the last ones say why a node exits.
        while buffer.bytes + line.len() > BUFFER_BYTES_MAX
            && let Some(oldest) = buffer.lines.pop_front()
        {
            buffer.bytes -= oldest.len();
            buffer.dropped += 1;
        }
        buffer.bytes += line.len();
        buffer.lines.push_back(line.to_vec());
        LINE_ADDED.notify_one();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the writer thread, which runs until the process exits.
pub(crate) fn start() -> io::Result<()> {
    let mut buffer = BUFFER.lock();
    if !buffer.is_started {
        let thread = std::thread::Builder::new().name("stderr".into());
        thread.spawn(write_lines)?;
        buffer.is_started = true;
    }
    Ok(())
}

pub(crate) fn is_buffered() -> bool {
    BUFFER.lock().is_started
}

fn write_lines() {
    let mut buffer = BUFFER.lock();
    loop {
        let Some(line) = buffer.lines.pop_front() else {
            EMPTIED.notify_all();
            LINE_ADDED.wait(&mut buffer);
            continue;
        };
        buffer.bytes -= line.len();
        buffer.writing_since = Some(Instant::now());
        let written = MutexGuard::unlocked(&mut buffer, || io::stderr().write_all(&line));
        buffer.writing_since = None;
        buffer.dropped += u64::from(written.is_err());
    }
}

/// Waits until the buffered lines are written, for at most [`FLUSH_TIMEOUT`], less the time that the
/// current write has taken already.
pub(crate) fn flush() {
    let mut buffer = BUFFER.lock();
    let timeout = FLUSH_TIMEOUT.saturating_sub(elapsed(buffer.writing_since));
    let is_busy = |buffer: &mut Buffer| !buffer.lines.is_empty() || buffer.writing_since.is_some();
    EMPTIED.wait_while_for(&mut buffer, is_busy, timeout);
}

/// Writes a message that may be the last of the process, and flushes it.
pub fn report(message: &str) {
    // Standard error may be closed, and there is nowhere else to say so.
    let _ = Stderr.write_all(format!("{message}\n").as_bytes());
    flush();
}

/// Returns the number of lines that did not fit in the buffer or could not be written.
pub(crate) fn dropped_lines() -> u64 {
    BUFFER.lock().dropped
}

/// Returns for how long the output has accepted nothing.
pub(crate) fn blocked_for() -> Duration {
    let buffer = BUFFER.lock();
    elapsed(buffer.writing_since).max(elapsed(buffer.full_since))
}

fn elapsed(since: Option<Instant>) -> Duration {
    since.map_or(Duration::ZERO, |since| since.elapsed())
}

/// Detects a full pipe or socket even while nothing is logged, and logs how many lines were dropped
/// once there is room again. Never returns.
pub async fn probe() {
    let mut ticks = tokio::time::interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = 0;
    loop {
        ticks.tick().await;
        // Readiness is edge-triggered, so only a new registration reports the current state. A
        // regular file cannot be registered; it shows as blocked once a write hangs. The unchecked
        // constructor also accepts a socket, and leaves the descriptor in blocking mode.
        let output = io::stderr().as_fd().try_clone_to_owned();
        if let Ok(output) = output.and_then(pipe::Sender::from_owned_fd_unchecked) {
            BUFFER.lock().full_since = Some(Instant::now());
            drop(output.writable().await);
            BUFFER.lock().full_since = None;
        }
        let lines = dropped_lines() - reported;
        if lines > 0 {
            tracing::warn!(
                lines,
                "log lines were dropped because standard error was blocked"
            );
            reported += lines;
        }
    }
}
