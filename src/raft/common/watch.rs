//! Settings of the watchdog that recovers lost attempts.

use serde::{Deserialize, Serialize};

use crate::model::Span;

/// Settings of the watchdog that recovers lost attempts: how often it scans, and how overdue an
/// attempt must be before it is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Watch {
    pub period: Span,
    /// Only attempts overdue by at least this long are checked.
    pub after: Span,
}

impl Default for Watch {
    /// Scans every 10 s, which is cheap: a millisecond per ten thousand overdue attempts. Checks
    /// only attempts that are at least 30 s overdue, because a more recent one may still be in
    /// transit between two threads of a node.
    fn default() -> Watch {
        Watch {
            period: Span::seconds(10),
            after: Span::seconds(30),
        }
    }
}
