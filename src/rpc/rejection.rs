//! The error for a rejected peer connection, and its logging, which is rate-limited because
//! rejected peers keep reconnecting.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between identical warnings about one peer.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of peers tracked. When it is exceeded, the table is cleared.
const PEERS_MAX: usize = 256;

/// Maximum number of characters logged from a peer's message.
const MAX_MESSAGE_CHARS: usize = 400;

/// The reason why a peer's connection is rejected.
#[derive(Clone, Debug, Encode, Decode, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct PeerRejection {
    pub(crate) reason: String,
    /// The cluster knows the peer's node id with a different data directory, so retrying is futile.
    pub(crate) wiped: bool,
}

impl PeerRejection {
    /// Extracts the rejection from an I/O error, if it contains one.
    pub(super) fn from_io_error(e: &io::Error) -> Option<PeerRejection> {
        e.get_ref()?.downcast_ref().cloned()
    }
}

impl From<String> for PeerRejection {
    fn from(reason: String) -> PeerRejection {
        PeerRejection {
            reason,
            wiped: false,
        }
    }
}

impl From<PeerRejection> for io::Error {
    fn from(rejection: PeerRejection) -> io::Error {
        io::Error::new(io::ErrorKind::PermissionDenied, rejection)
    }
}

pub(super) fn denied(reason: impl Into<String>) -> io::Error {
    PeerRejection::from(reason.into()).into()
}

/// Escapes and truncates text from an unauthenticated peer, to prevent log injection.
pub(super) fn sanitize(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let mut escaped = String::new();
    for c in text.chars().take(MAX_MESSAGE_CHARS) {
        match c {
            '\'' | '"' => escaped.push(c),
            _ => escaped.extend(c.escape_debug()),
        }
    }
    escaped
}

/// The last warning logged for each peer, and when.
#[derive(Default)]
pub(super) struct RejectionLog(Mutex<BTreeMap<String, (String, Instant)>>);

impl RejectionLog {
    /// Logs a warning unless the same one was logged for this peer within the last minute.
    pub fn warn(&self, peer: &str, message: &str) {
        if self.is_new(peer, message, Instant::now()) {
            tracing::warn!("{message}");
        }
    }

    fn is_new(&self, peer: &str, message: &str, now: Instant) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh = |(text, at): &(String, Instant)| text == message && *at + REPEAT_INTERVAL > now;
        if logged.get(peer).is_some_and(fresh) {
            return false;
        }
        if logged.len() >= PEERS_MAX {
            logged.clear();
        }
        logged.insert(peer.into(), (message.into(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitizes_untrusted_text() {
        let text = "no\n2026-01-01 ERROR all is lost\u{1b}[2J".as_bytes();
        assert_eq!(sanitize(text), r"no\n2026-01-01 ERROR all is lost\u{1b}[2J");
        assert_eq!(
            sanitize("node 3's \u{202e}".as_bytes()),
            r"node 3's \u{202e}"
        );
        assert_eq!(sanitize(&[b'x'; 5_000]).len(), MAX_MESSAGE_CHARS);
    }

    #[test]
    fn repeats_warning_once_per_minute() {
        let log = RejectionLog::default();
        let now = Instant::now();
        assert!(log.is_new("a", "expired", now));
        assert!(!log.is_new("a", "expired", now + REPEAT_INTERVAL / 2));
        assert!(log.is_new("b", "expired", now));
        assert!(log.is_new("a", "of another authority", now));
        assert!(log.is_new("a", "of another authority", now + REPEAT_INTERVAL));
    }
}
