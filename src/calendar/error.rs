//! The error type for invalid schedule timing rules, with the location, the value found and what
//! was expected.

use std::fmt;

/// A validation error in an expression, a zone, a policy or a whole plan.
///
/// ```
/// use horolog::calendar::{Plan, PlanSpec};
///
/// let error = Plan::parse("shop.report", &PlanSpec::cron("0 25 * * *")).unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     "crons[0], hour field, column 3: found \"25\"; expected 0-23"
/// );
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanError {
    /// The JSON path of the invalid value, such as `crons[0]` or `zone`.
    pub member: String,
    /// The name of the cron field, if the error is within one.
    pub field: Option<&'static str>,
    /// The 1-based position of the error within the value, in characters.
    pub column: Option<usize>,
    /// The invalid text; empty if the value is missing.
    pub found: String,
    /// A description of the valid values.
    pub allowed: String,
}

impl PlanError {
    /// Creates an error for a whole JSON value, without a cron field or column.
    pub(super) fn invalid(
        member: &str,
        found: impl fmt::Display,
        allowed: impl Into<String>,
    ) -> Self {
        PlanError {
            member: member.to_owned(),
            field: None,
            column: None,
            found: found.to_string(),
            allowed: allowed.into(),
        }
    }
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.member)?;
        if let Some(field) = self.field {
            write!(f, ", {field} field")?;
        }
        if let Some(column) = self.column {
            write!(f, ", column {column}")?;
        }
        if self.found.is_empty() && self.column.is_none() {
            return write!(f, ": found nothing; expected {}", self.allowed);
        }
        write!(f, ": found {:?}; expected {}", self.found, self.allowed)
    }
}

impl std::error::Error for PlanError {}
