//! The rules for names. All kinds allow the same characters, because names appear in URL paths.

use std::sync::Arc;

use super::limits::{APP_BYTES_MAX, ID_BYTES_MAX};

/// What a name identifies, which determines its maximum length and what an error calls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameKind {
    App,
    Queue,
    Endpoint,
    NotificationRule,
    Token,
    Calendar,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{subject} {flaw}")]
pub(crate) struct InvalidName {
    subject: &'static str,
    flaw: NameFlaw,
}

/// The rule that a name breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NameFlaw {
    #[error("must not be empty")]
    Empty,
    #[error("has {0} bytes, at most {1} are allowed")]
    Long(usize, usize),
    #[error("contains the invalid character {0:?}; allowed characters are A-Z a-z 0-9 . _ ~ : -")]
    Character(char),
}

impl NameKind {
    pub fn check(self, name: &str) -> Result<(), InvalidName> {
        let (subject, max) = match self {
            NameKind::App => ("`app`", APP_BYTES_MAX),
            NameKind::Queue => ("the queue name", APP_BYTES_MAX),
            NameKind::Endpoint => ("the endpoint name", APP_BYTES_MAX),
            NameKind::NotificationRule => ("the rule name", APP_BYTES_MAX),
            NameKind::Token => ("`id`", ID_BYTES_MAX),
            NameKind::Calendar => ("the calendar name", ID_BYTES_MAX),
        };
        check_name(name, max).map_err(|flaw| InvalidName { subject, flaw })
    }

    pub fn parse(self, name: &str) -> Result<Arc<str>, InvalidName> {
        self.check(name).map(|()| name.into())
    }
}

pub(super) fn check_name(name: &str, max: usize) -> Result<(), NameFlaw> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._~:-".contains(c);
    if name.is_empty() {
        return Err(NameFlaw::Empty);
    }
    if let Some(found) = name.chars().find(|c| !allowed(*c)) {
        return Err(NameFlaw::Character(found));
    }
    if name.len() > max {
        return Err(NameFlaw::Long(name.len(), max));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Key;

    #[test]
    fn errors_name_their_subject() {
        let long = "x".repeat(65);
        for (name, flaw) in [
            ("", "must not be empty"),
            (&*long, "has 65 bytes, at most 64 are allowed"),
            (
                "a b",
                "contains the invalid character ' '; allowed characters are A-Z a-z 0-9 . _ ~ : -",
            ),
        ] {
            let error = NameKind::Endpoint.check(name).unwrap_err();
            assert_eq!(error.to_string(), format!("the endpoint name {flaw}"));
            let error = Key::new(name, "1").unwrap_err();
            assert_eq!(error.to_string(), format!("`app` {flaw}"));
        }
        assert_eq!(NameKind::Token.check(&long), Ok(()));
    }
}
