//! Passes W3C trace context from a submit to its handler, and on to the tasks that it submits.

/// The longest `traceparent` or `tracestate` that is sent.
const HEADER_BYTES_MAX: usize = 512;

tokio::task_local! {
    static CURRENT: Option<TraceContext>;
}

/// The trace that a task belongs to, as in W3C Trace Context.
///
/// A submit gets it from [`ClientBuilder::trace_context`](crate::ClientBuilder::trace_context), or
/// else from the enclosing [`scope`](Self::scope). A handler runs in the scope of its job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    traceparent: String,
    tracestate: Option<String>,
}

impl TraceContext {
    /// Returns `None` if `traceparent` is malformed. The standard forbids passing that on.
    pub fn new(traceparent: impl Into<String>) -> Option<Self> {
        let traceparent = traceparent.into();
        // Later versions of the format may append fields.
        let mut fields = traceparent.split('-');
        let is_hex = |field: &str| {
            field
                .bytes()
                .all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
        };
        let is_valid = [2, 32, 16, 2].into_iter().all(|length| {
            let field = fields.next().unwrap_or_default();
            field.len() == length && is_hex(field)
        });
        (is_valid && fits_a_header(&traceparent)).then_some(Self {
            traceparent,
            tracestate: None,
        })
    }

    /// Adds the `tracestate`, unless it is empty, not printable ASCII, or longer than 512 bytes.
    #[must_use]
    pub fn with_tracestate(mut self, tracestate: impl Into<String>) -> Self {
        self.tracestate = Some(tracestate.into()).filter(|state| fits_a_header(state));
        self
    }

    /// The value of the `traceparent` header.
    pub fn traceparent(&self) -> &str {
        &self.traceparent
    }

    /// The value of the `tracestate` header.
    pub fn tracestate(&self) -> Option<&str> {
        self.tracestate.as_deref()
    }

    /// The context of the enclosing [`scope`](Self::scope).
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Runs `future` so that its submits carry this context. Tasks that it spawns do not inherit it.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        scope(Some(self), future)
    }
}

pub(crate) fn scope<F: Future>(
    context: Option<TraceContext>,
    future: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(context, future)
}

fn fits_a_header(text: &str) -> bool {
    (1..=HEADER_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| matches!(b, b' '..=b'~'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn malformed_values_are_not_passed_on() {
        for malformed in [
            "",
            &VALID[1..],
            &VALID.to_uppercase(),
            &format!("{VALID}-\n"),
        ] {
            assert_eq!(TraceContext::new(malformed), None, "{malformed}");
        }
        let with = |bytes| {
            TraceContext::new(VALID)
                .unwrap()
                .with_tracestate("a".repeat(bytes))
        };
        assert!(with(HEADER_BYTES_MAX).tracestate().is_some());
        assert_eq!(with(HEADER_BYTES_MAX + 1).tracestate(), None);
    }
}
