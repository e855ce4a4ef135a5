//! What a streak of failures is counted for. Its name is part of the replicated state.

use std::fmt;

/// The tasks whose failures form one streak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject<'a> {
    /// Set only by a rule for all applications.
    pub app: Option<&'a str>,
    pub kind: SubjectKind<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectKind<'a> {
    /// All tasks that belong to no schedule.
    Tasks,
    /// The runs of the schedule with this name, which excludes the application.
    Schedule(&'a str),
    /// The tasks with this target, as in an error group.
    Target(&'a str),
    /// The `on_failure` tasks with this target. They are counted apart, because their success says
    /// nothing about the work that failed.
    FailureHandlers(&'a str),
}

// The name of an application or a schedule contains none of these.
const TARGET_PREFIX: char = '>';
const HANDLERS_PREFIX: char = '!';
const APP_SEPARATOR: char = ' ';

impl<'a> Subject<'a> {
    /// The inverse of `to_string`.
    pub fn parse(name: &'a str) -> Subject<'a> {
        let has_app = !name.starts_with([TARGET_PREFIX, HANDLERS_PREFIX]);
        let split = name.split_once(APP_SEPARATOR).filter(|_| has_app);
        let (app, rest) = split.map_or((None, name), |(app, rest)| (Some(app), rest));
        let kind = if let Some(target) = rest.strip_prefix(TARGET_PREFIX) {
            SubjectKind::Target(target)
        } else if let Some(target) = rest.strip_prefix(HANDLERS_PREFIX) {
            SubjectKind::FailureHandlers(target)
        } else if rest.is_empty() {
            SubjectKind::Tasks
        } else {
            SubjectKind::Schedule(rest)
        };
        Subject { app, kind }
    }

    pub fn target(&self) -> Option<&'a str> {
        match self.kind {
            SubjectKind::Target(target) | SubjectKind::FailureHandlers(target) => Some(target),
            SubjectKind::Tasks | SubjectKind::Schedule(_) => None,
        }
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(app) = self.app {
            write!(f, "{app}{APP_SEPARATOR}")?;
        }
        match self.kind {
            SubjectKind::Tasks => Ok(()),
            SubjectKind::Schedule(name) => f.write_str(name),
            SubjectKind::Target(target) => write!(f, "{TARGET_PREFIX}{target}"),
            SubjectKind::FailureHandlers(target) => write!(f, "{HANDLERS_PREFIX}{target}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for app in [None, Some("shop")] {
            for kind in [
                SubjectKind::Tasks,
                SubjectKind::Schedule("nightly"),
                SubjectKind::Target("http://a/b c"),
                SubjectKind::FailureHandlers(">x"),
            ] {
                let subject = Subject { app, kind };
                assert_eq!(Subject::parse(&subject.to_string()), subject);
            }
        }
    }
}
