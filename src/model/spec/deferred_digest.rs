//! Deferred content digests, which spare a submit the cost of normalising and hashing its spec.
//!
//! Most task ids are submitted once, so their digest (`digest.rs`) is never
//! compared. From `Level::SCALE` on, the digest field of a submit may instead hold what is needed
//! to reconstruct the request from the stored spec:
//!
//! ```text
//! marker (7 bytes) | flags u8 | due time or delay u64
//!
//! flags   bits 0-1   the kind of due time: 0 now, 1 absolute, 2 delay
//!         bit 2      the server added the retry policy
//!         bit 3      the server added the attempt limit
//!         bit 4      the server added the trace context
//! ```
//!
//! The state machine computes the real digest when the id is submitted again, and stores it before
//! it replaces the spec. The flags say what was added but not its value, so the result does not
//! depend on the defaults of the version that accepted the submit. A real digest is mistaken for a
//! deferred one with probability 2^-59.

use std::sync::Arc;

use super::trace::Trace;
use super::{Spec, When};
use crate::model::primitives::ids::Digest;
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;

/// Identifies version 1 of the layout.
const MARKER: [u8; 7] = *b"defer\x00\x01";
const WHEN_KIND: u8 = 0b11;
const ADDED_RETRY: u8 = 1 << 2;
const ADDED_ATTEMPTS: u8 = 1 << 3;
const ADDED_TRACE: u8 = 1 << 4;
const ALL_FLAGS: u8 = WHEN_KIND | ADDED_RETRY | ADDED_ATTEMPTS | ADDED_TRACE;

/// The content of a deferred digest.
struct Deferred {
    when: When,
    /// The `ADDED_*` flags.
    added: u8,
}

impl Deferred {
    fn encode(&self) -> Digest {
        let (kind, number) = match self.when {
            When::Now => (0, 0),
            When::At(Time(at)) => (1, at),
            When::After(Span(delay)) => (2, delay),
        };
        let mut digest = Digest::default();
        digest[..7].copy_from_slice(&MARKER);
        digest[7] = kind | self.added;
        digest[8..].copy_from_slice(&number.to_le_bytes());
        digest
    }

    fn decode(digest: &Digest) -> Option<Deferred> {
        let (flags, number) = digest.strip_prefix(&MARKER)?.split_first()?;
        let number = u64::from_le_bytes(number.try_into().ok()?);
        let when = match flags & WHEN_KIND {
            0 => When::Now,
            1 => When::At(Time(number)),
            2 => When::After(Span(number)),
            _ => return None,
        };
        let added = flags & !WHEN_KIND;
        (flags & !ALL_FLAGS == 0).then_some(Deferred { when, added })
    }

    /// Removes from a stored spec what the server added.
    fn as_sent(&self, mut spec: Spec) -> Spec {
        if self.added & ADDED_TRACE != 0 {
            spec.remove_trace();
        }
        if let Some(retry) = &mut spec.retry
            && self.added & ADDED_ATTEMPTS != 0
        {
            retry.attempts = None;
        }
        if self.added & ADDED_RETRY != 0 {
            spec.retry = None;
        }
        spec
    }
}

impl Spec {
    /// Adds the default attempt limit and the trace context to a submitted spec, and returns its
    /// encoding and the digest of what the client sent. The digest is deferred if `may_defer` is
    /// set, unless the spec has follow-up tasks, which would each need their own flags.
    pub(crate) fn into_stored(
        self,
        when: When,
        attempts: u32,
        trace: Option<&Trace>,
        may_defer: bool,
    ) -> (Arc<[u8]>, Digest) {
        let has_follow_ups = self.next.on_success.is_some() || self.next.on_failure.is_some();
        let digest = (has_follow_ups || !may_defer).then(|| self.content(when));
        let mut added = match &self.retry {
            None => ADDED_RETRY,
            Some(retry) if retry.attempts.is_none() => ADDED_ATTEMPTS,
            Some(_) => 0,
        };
        let mut spec = self.with_attempts(attempts);
        if let Some(trace) = trace {
            if !spec.has_trace() {
                added |= ADDED_TRACE;
            }
            spec = spec.traced(trace);
        }
        let digest = digest.unwrap_or_else(|| Deferred { when, added }.encode());
        (spec.encode(), digest)
    }

    /// Returns the real digest of a submit, given its digest field and the spec that it stored.
    pub(crate) fn resolve_digest(digest: &Digest, stored: &[u8]) -> Digest {
        let resolve = |deferred: Deferred| {
            let sent = deferred.as_sent(Spec::decode(stored).ok()?);
            Some(sent.content(deferred.when))
        };
        Deferred::decode(digest)
            .and_then(resolve)
            .unwrap_or(*digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::limits::{ATTEMPTS_NEW, HEADERS_MAX};
    use crate::model::{Body, Handled, Http, Next, Retry, Target, Template, Work};

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn spec(target: Target, retry: Option<Retry>) -> Spec {
        Spec {
            labels: [("a".into(), "b".into())].into(),
            target,
            retry,
            accept_timeout: None,
            expires_at: None,
            placement: None,
            next: Next::default(),
        }
    }

    fn http(headers: impl IntoIterator<Item = String>) -> Target {
        Target::Http(Http {
            url: "http://a/ä".into(),
            headers: headers.into_iter().map(|name| (name, "x".into())).collect(),
            body: Body::Json(r#"{ "b": 1, "a": 2 }"#.into()),
            ..Http::default()
        })
    }

    #[test]
    fn resolves_to_the_digest_of_the_request_whatever_the_default() {
        let targets = [
            http([]),
            http(["traceparent".into()]),
            http(["TraceState".into()]),
            http((0..HEADERS_MAX).map(|n| format!("h{n}"))),
            Target::Queue(Work::default()),
            Target::Handler(Handled {
                invoke: "a.b".into(),
                params: None,
                timeout: None,
                run_of: None,
            }),
        ];
        let retry = |attempts| {
            Some(Retry {
                attempts,
                ..Retry::default()
            })
        };
        let retries = [None, retry(None), retry(Some(3)), retry(Some(ATTEMPTS_NEW))];
        let trace = Trace::read(PARENT, ["a=b"].into_iter()).unwrap();
        let specs = targets
            .iter()
            .flat_map(|target| retries.clone().map(|retry| spec(target.clone(), retry)));
        for sent in specs {
            for when in [When::Now, When::At(Time(7)), When::After(Span(u64::MAX))] {
                for (attempts, trace) in [(ATTEMPTS_NEW, None), (25, Some(&trace))] {
                    let (stored, digest) = sent.clone().into_stored(when, attempts, trace, true);
                    assert!(digest.starts_with(&MARKER));
                    let resolved = Spec::resolve_digest(&digest, &stored);
                    assert_eq!(resolved, sent.content(when), "{sent:?} {when:?} {trace:?}");
                    assert_eq!(Spec::resolve_digest(&resolved, &stored), resolved);
                    let eager = sent.clone().into_stored(when, attempts, trace, false);
                    assert_eq!(eager, (stored, resolved));
                }
            }
        }
    }

    #[test]
    fn spec_with_follow_up_gets_a_real_digest() {
        let mut sent = spec(http([]), None);
        let template = Template {
            app: None,
            id: None,
            delay: Span::ZERO,
            spec: sent.encode(),
        };
        sent.next = Next::new(None, Some(template));
        let (_, digest) = sent.clone().into_stored(When::Now, 10, None, true);
        assert_eq!(digest, sent.content(When::Now));
    }

    /// Stored tasks hold these bytes, so their meaning must never change.
    #[test]
    fn layout_matches_golden_file() {
        let trace = Trace::read(PARENT, std::iter::empty());
        let limited = Retry {
            attempts: Some(3),
            ..Retry::default()
        };
        let lines = [
            (None, When::At(Time(0x0102_0304_0506)), None),
            (Some(Retry::default()), When::After(Span(5_000)), trace),
            (Some(limited), When::Now, None),
        ]
        .map(|(retry, when, trace)| {
            let (stored, digest) =
                spec(http([]), retry).into_stored(when, 10, trace.as_ref(), true);
            let resolved = Spec::resolve_digest(&digest, &stored);
            let [digest, resolved] = [digest, resolved].map(u128::from_be_bytes);
            format!("{digest:032x} {resolved:032x}\n")
        });
        assert_eq!(lines.concat(), include_str!("deferred_digest.v1.golden"));
    }
}
