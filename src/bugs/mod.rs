//! Seeded bugs: deliberate defects that check whether the test suite would detect them.
//!
//! A build with `--features seeded-bugs` contains all of them, and `HOROLOG_BUG=name` enables one
//! per process. Each is a plausible programming error, injected where it would really be made.
//! `just seeded-bugs` prints which tests catch which bug.
//!
//! Without the feature, [`on`] is `false` at compile time, the bugs are compiled out, and a node
//! rejects `HOROLOG_BUG` as an unknown setting. Release builds cannot contain the feature, because
//! it does not compile without debug assertions.

#[cfg(all(feature = "seeded-bugs", not(debug_assertions)))]
compile_error!(
    "the `seeded-bugs` feature breaks guarantees on purpose and is only allowed in debug builds"
);

mod catalog;
mod flow_control;
mod wait_limit;

pub use catalog::Bug;

/// The environment variable that selects a seeded bug.
pub const VARIABLE: &str = "HOROLOG_BUG";

/// Returns whether this seeded bug is enabled. Always false in a normal build.
#[cfg(not(feature = "seeded-bugs"))]
#[inline(always)]
pub const fn on(_: Bug) -> bool {
    false
}

#[cfg(not(feature = "seeded-bugs"))]
pub use disabled::*;
#[cfg(feature = "seeded-bugs")]
pub use enabled::*;

/// Stubs for normal builds, in which no seeded bug is ever enabled.
#[cfg(not(feature = "seeded-bugs"))]
mod disabled {
    use std::convert::Infallible;

    pub const fn as_hashed<T>(_: &mut Vec<T>) {}
    pub const fn own_clock_ms(now: u64) -> u64 {
        now
    }
    pub const fn any_number(number: u64) -> u64 {
        number
    }
    /// Does nothing, because a normal build has no seeded bugs.
    ///
    /// # Errors
    /// Never fails.
    pub const fn check() -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(feature = "seeded-bugs")]
mod enabled {
    use std::collections::HashMap;
    use std::hash::{BuildHasher, RandomState};
    use std::sync::OnceLock;

    use super::{Bug, VARIABLE};

    /// The environment variable names no seeded bug.
    #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
    #[error(
        "{VARIABLE}={name}: unknown seeded bug; choose one of {}",
        known_names()
    )]
    pub struct UnknownBug {
        name: String,
    }

    fn known_names() -> String {
        let names: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        names.join(", ")
    }

    /// Returns the selected bug. The variable is read once, so the choice is fixed for the life of
    /// the process.
    fn chosen() -> &'static Result<Option<Bug>, UnknownBug> {
        static CHOSEN: OnceLock<Result<Option<Bug>, UnknownBug>> = OnceLock::new();
        #[allow(clippy::disallowed_methods)]
        // Read the environment variable directly, because the lowest layers call this and may not
        // depend on the settings module.
        CHOSEN.get_or_init(|| match std::env::var(VARIABLE) {
            Ok(name) if !name.is_empty() => from_name(&name).map(Some),
            _ => Ok(None),
        })
    }

    /// Looks up a seeded bug by name.
    ///
    /// # Errors
    /// The name is unknown. The message lists the valid names.
    pub(super) fn from_name(name: &str) -> Result<Bug, UnknownBug> {
        let found = Bug::ALL.iter().find(|bug| bug.name() == name);
        found.copied().ok_or_else(|| UnknownBug {
            name: name.to_owned(),
        })
    }

    /// Returns whether this seeded bug is enabled.
    ///
    /// # Panics
    /// Panics if the variable names an unknown bug. Call [`check`] at startup to report that as an
    /// error instead.
    pub fn on(bug: Bug) -> bool {
        match chosen() {
            Ok(chosen) => *chosen == Some(bug),
            Err(reason) => panic!("{reason}"),
        }
    }

    /// Validates the environment variable, and prints a warning if it enables a bug.
    ///
    /// # Errors
    /// The name is unknown. The message lists the valid names.
    pub fn check() -> Result<(), UnknownBug> {
        if let Some(bug) = chosen().clone()? {
            eprintln!("{} is enabled. {}", bug.name(), bug.stands_for());
        }
        Ok(())
    }

    /// Reorders `items` in the nondeterministic iteration order of a hash map.
    pub fn as_hashed<T>(items: &mut Vec<T>) {
        let map: HashMap<usize, T> = items.drain(..).enumerate().collect();
        items.extend(map.into_values());
    }

    /// Returns the local system time in milliseconds, ignoring the argument.
    #[allow(clippy::disallowed_methods)] // Reading the clock is the seeded bug.
    pub fn own_clock_ms(_: u64) -> u64 {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |now| now.as_millis() as u64)
    }

    /// Returns a different random number on each call.
    pub fn any_number(number: u64) -> u64 {
        RandomState::new().hash_one(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bug_names_are_unique_and_well_formed() {
        let mut names: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Bug::ALL.len());
        assert!(names.len() >= 22);
        let plain = |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c == '-');
        assert!(names.iter().all(|name| plain(name)));
        assert!(Bug::ALL.iter().all(|bug| bug.stands_for().ends_with('.')));
    }

    /// In a normal build `on` is a constant `false`, so the compiler removes the seeded bugs.
    #[cfg(not(feature = "seeded-bugs"))]
    #[test]
    fn normal_build_enables_no_bugs() {
        const NONE: bool = !on(Bug::AckBeforeSync);
        const { assert!(NONE) };
    }

    #[cfg(feature = "seeded-bugs")]
    #[test]
    fn unknown_name_error_lists_all_bugs() {
        let error = enabled::from_name("none-such").unwrap_err().to_string();
        assert!(error.starts_with("HOROLOG_BUG=none-such: "), "{error}");
        assert!(Bug::ALL.iter().all(|bug| error.contains(bug.name())));
        assert_eq!(enabled::from_name("own-clock"), Ok(Bug::OwnClock));
    }
}
