//! W3C Trace Context: propagates the trace of a submit request to the task's deliveries.
//!
//! The context is stored in the HTTP target's headers, or in the work item of a queue task. It is
//! excluded from content comparison, because a retried submit often belongs to another span or
//! trace.

use std::collections::BTreeMap;
use std::fmt;

use super::Spec;
use super::target::Target;
use crate::model::primitives::limits::HEADERS_MAX;

pub const TRACEPARENT: &str = "traceparent";
pub const TRACESTATE: &str = "tracestate";
/// Maximum length of `traceparent`. Version 00 has 55 bytes; later versions may append fields.
const PARENT_BYTES_MAX: usize = 128;
/// Maximum length of `tracestate`. The W3C Trace Context specification requires propagating at
/// least this much.
const STATE_BYTES_MAX: usize = 512;
/// When `tracestate` is truncated, entries longer than this are dropped first.
const LONG_ENTRY_BYTES: usize = 128;
/// The `sampled` bit of the trace flags.
const SAMPLED: u8 = 1;

/// The trace context of a request, propagated unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    parent: String,
    state: Option<String>,
}

/// A parsed `traceparent` header: trace id, span id and sampling flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace: u128,
    pub span: u64,
    pub sampled: bool,
}

impl Trace {
    /// Parses a `traceparent` header and any number of `tracestate` headers. Returns `None` if
    /// `traceparent` is invalid.
    pub fn read<'a>(parent: &str, states: impl Iterator<Item = &'a str>) -> Option<Trace> {
        let parent = parent.trim();
        TraceParent::parse(parent)?;
        let state = states.collect::<Vec<_>>().join(",");
        Some(Trace {
            parent: parent.to_owned(),
            state: Some(truncate_state(state)).filter(|state| !state.is_empty()),
        })
    }
}

impl Trace {
    /// Adds the trace headers, unless `headers` already has one of them or would exceed the header
    /// limit.
    fn add_to(&self, headers: &mut BTreeMap<String, String>) {
        let free_slots = HEADERS_MAX.saturating_sub(headers.len());
        if has_trace_header(headers) || free_slots <= usize::from(self.state.is_some()) {
            return;
        }
        let state = self.state.iter().map(|state| (TRACESTATE, state));
        let all = [(TRACEPARENT, &self.parent)].into_iter().chain(state);
        headers.extend(all.map(|(name, value)| (name.to_owned(), value.clone())));
    }
}

fn has_trace_header(headers: &BTreeMap<String, String>) -> bool {
    headers
        .keys()
        .any(|name| name.eq_ignore_ascii_case(TRACEPARENT) || name.eq_ignore_ascii_case(TRACESTATE))
}

/// Truncates an oversized `tracestate` by dropping whole entries: first long ones, then the oldest.
fn truncate_state(state: String) -> String {
    if state.len() <= STATE_BYTES_MAX {
        return state;
    }
    let entries = state.split(',').map(str::trim);
    let mut remaining = STATE_BYTES_MAX;
    let fits = |entry: &&str| {
        remaining = remaining.saturating_sub(entry.len() + 1);
        remaining > 0
    };
    let short = entries.filter(|entry| entry.len() <= LONG_ENTRY_BYTES);
    short.take_while(fits).collect::<Vec<_>>().join(",")
}

impl TraceParent {
    /// Parses a `traceparent` header. Returns `None` if it is invalid. Extra fields of later
    /// versions are ignored.
    pub fn parse(text: &str) -> Option<TraceParent> {
        let mut fields = text.split('-');
        let mut field = |digits| parse_hex(fields.next()?, digits);
        let version = field(2)?;
        let trace = field(32)?;
        let span = field(16)?;
        let flags = field(2)?;
        let has_extra_fields = fields.next().is_some();
        let is_valid_version = match version {
            0 => !has_extra_fields,
            0xff => false,
            _ => text.len() <= PARENT_BYTES_MAX,
        };
        (is_valid_version && trace != 0 && span != 0).then_some(TraceParent {
            trace,
            span: span as u64,
            sampled: flags as u8 & SAMPLED != 0,
        })
    }
}

/// Parses exactly `digits` lower-case hexadecimal digits.
fn parse_hex(text: &str, digits: usize) -> Option<u128> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let fits = text.len() == digits && text.bytes().all(is_digit);
    fits.then(|| u128::from_str_radix(text, 16).ok())?
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = u8::from(self.sampled) * SAMPLED;
        write!(f, "00-{:032x}-{:016x}-{flags:02x}", self.trace, self.span)
    }
}

impl Spec {
    /// Attaches `trace` to the targets of this task and of all its follow-up tasks.
    #[must_use]
    pub fn traced(mut self, trace: &Trace) -> Spec {
        match &mut self.target {
            Target::Http(http) => trace.add_to(&mut http.headers),
            Target::Queue(work) => work.trace = Some(trace.parent.clone()),
            Target::Handler(_) => {}
        }
        self.next = self.next.map(|spec| spec.traced(trace));
        self
    }

    /// Returns whether this task's target has a trace context.
    pub(super) fn has_trace(&self) -> bool {
        match &self.target {
            Target::Http(http) => has_trace_header(&http.headers),
            Target::Queue(work) => work.trace.is_some(),
            Target::Handler(_) => false,
        }
    }

    /// Undoes [`Spec::traced`] for a target that had no trace context before.
    pub(super) fn remove_trace(&mut self) {
        match &mut self.target {
            Target::Http(http) => {
                http.headers.remove(TRACEPARENT);
                http.headers.remove(TRACESTATE);
            }
            Target::Queue(work) => work.trace = None,
            Target::Handler(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn parses_traceparent_per_w3c_spec() {
        let parent = TraceParent::parse(PARENT).unwrap();
        assert_eq!(parent.span, 0xb7ad_6b71_6920_3331);
        assert!(parent.sampled);
        assert_eq!(parent.to_string(), PARENT);
        let ids = &PARENT[2..52];
        let zero = |from: usize, to: usize| {
            let zeros = "0".repeat(to - from);
            format!("{}{zeros}{}", &PARENT[..from], &PARENT[to..])
        };
        for (text, sampled) in [
            (format!("00{ids}-00"), Some(false)),
            (format!("00{ids}-03"), Some(true)),
            (format!("cc{ids}-01"), Some(true)),
            (format!("cc{ids}-01-what-comes-later"), Some(true)),
            (format!("cc{ids}-01-{}", "x".repeat(128)), None),
            (format!("cc{ids}-01.x"), None),
            (format!("00{ids}-01-x"), None),
            (format!("ff{ids}-01"), None),
            (format!("0{ids}-01"), None),
            (PARENT.to_uppercase(), None),
            (PARENT.replace("-b7", "-+7"), None),
            (PARENT[..54].to_owned(), None),
            (zero(3, 35), None),
            (zero(36, 52), None),
            (String::new(), None),
        ] {
            let read = TraceParent::parse(&text).map(|parent| parent.sampled);
            assert_eq!(read, sampled, "{text}");
        }
    }

    #[test]
    fn truncates_tracestate_at_entry_boundaries() {
        let read = |states: &[&str]| {
            let trace = Trace::read(PARENT, states.iter().copied());
            trace.unwrap().state.unwrap_or_default()
        };
        assert_eq!(read(&["a=1", "b=2"]), "a=1,b=2");
        assert_eq!(read(&[""]), "");
        let entry = |name: &str, bytes| format!("{name}={}", "x".repeat(bytes));
        let long = entry("long", 200);
        let short: Vec<String> = (0..9).map(|n| entry(&n.to_string(), 98)).collect();
        let all = [&[long], &short[..]].concat().join(", ");
        assert_eq!(read(&[&all]), short[..5].join(","));
        assert_eq!(Trace::read("00-1", ["a=1"].into_iter()), None);
    }
}
