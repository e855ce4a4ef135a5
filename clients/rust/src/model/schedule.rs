//! What a schedule is declared with.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{Json, Placement, Retry, Submission, Target, wire};

type FollowUp = Box<Submission>;

settings! {
    /// What runs and when. Declare it with [`Schedules`](crate::Schedules).
    pub struct Schedule {
        required {
            /// `group.name`. The group is the application of the schedule's runs.
            id: String,
            /// Where each run goes.
            target: Target,
        }
        optional {
            /// Expressions such as `0 9 * * MON-FRI` or `@every 90s`. See [`cron`](Self::cron).
            crons: Vec<String>,
            /// A fixed interval, such as `90s`, `90s phase 10s` or `2w local`.
            every: Option<String>,
            /// The time of a single run.
            at: Option<SystemTime> as "wire",
            /// Runs at once, and then this long after each run has ended.
            fixed_delay: Option<Duration> as "wire",
            /// The time zone, such as `Europe/Berlin`. The default is UTC.
            zone: Option<String>,
            /// A JSON object that the target gets.
            params: Option<Json>,
            /// What happens if the previous run has not finished.
            overlap: Option<Overlap>,
            /// The most runs that wait with [`Overlap::QueueAll`].
            queue_max: Option<u32>,
            /// What happens to missed occurrences.
            catch_up: Option<CatchUp>,
            /// How late a run may start before it counts as missed.
            misfire: Option<Duration> as "wire",
            /// The retry policy of each run.
            retry: Option<Retry>,
            /// How long the server waits for a completion after a 202 response.
            accept_timeout: Option<Duration> as "wire",
            /// The labels. `owner` and `owner-revision` are reserved.
            labels: BTreeMap<String, String>,
            /// Which node delivers a run.
            placement: Option<Placement>,
            /// No run is planned before this time.
            start: Option<SystemTime> as "wire",
            /// No run is planned after this time.
            end: Option<SystemTime> as "wire",
            /// The schedule finishes after this many runs.
            max_runs: Option<u64>,
            /// Which runs count towards `max_runs`: `version`, the default, or `schedule`.
            max_runs_scope: Option<String>,
            /// Delays each run by up to this long.
            jitter: Option<Duration> as "wire",
            /// How expressions of six or seven fields are read: `quartz`, `spring` or `unix`.
            dialect: Option<String>,
            /// How a day of the month and a day of the week combine: `cron` or `either`.
            day_rule: Option<String>,
            /// What happens when daylight saving time starts or ends.
            dst: Option<Dst>,
            /// Days on which nothing runs.
            exclude: Option<Exclusions>,
            /// Shared calendars whose days and hours are excluded.
            calendars: Option<Calendars>,
            /// The task that starts when a run is done.
            on_success: Option<FollowUp>,
            /// The task that starts when a run is dead.
            on_failure: Option<FollowUp>,
            /// What the schedule is for.
            description: Option<String>,
            /// Whether the schedule is deleted after its last run.
            delete_when_finished: bool,
            /// The schedule pauses when this many runs in a row are dead.
            pause_after_failures: Option<u32>,
            /// Whether a new schedule starts paused.
            paused: bool,
            /// For a new schedule, the occurrences since this time count as missed.
            catch_up_from: Option<SystemTime> as "wire",
        }
    }
}

impl Schedule {
    /// Adds an expression such as `0 9 * * MON-FRI` or `@every 90s`.
    #[must_use]
    pub fn cron(mut self, expression: impl Into<String>) -> Self {
        self.crons.push(expression.into());
        self
    }
}

/// What happens to an occurrence while the previous run has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Overlap {
    /// It runs too. This is the default.
    Allow,
    /// It is skipped.
    Skip,
    /// At most one waits.
    QueueOne,
    /// All wait.
    QueueAll,
    /// It cancels the previous run.
    CancelRunning,
}

/// What happens to occurrences that could not start on time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CatchUp {
    /// None runs.
    Skip,
    /// One run stands for them all. This is the default.
    Once,
    /// Each one runs.
    All {
        /// How far back occurrences still run.
        #[serde(with = "wire")]
        window: Duration,
        /// The most that run.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max: Option<u32>,
        /// The interval between them.
        #[serde(default, skip_serializing_if = "Option::is_none", with = "wire")]
        pace: Option<Duration>,
    },
}

settings! {
    /// What happens when daylight saving time starts or ends.
    #[derive(Default)]
    pub struct Dst {
        optional {
            /// For a local time that the clocks skip: `skip` or `after`.
            gap: Option<String>,
            /// For a local time that occurs twice: `once`, `last` or `twice`.
            overlap: Option<String>,
        }
    }
}

settings! {
    /// Days on which nothing runs.
    #[derive(Default)]
    pub struct Exclusions {
        optional {
            /// Dates such as `12-25`.
            dates: Vec<String>,
            /// Days such as `SUN`.
            weekdays: Vec<String>,
        }
    }
}

settings! {
    /// The shared calendars that a schedule observes.
    #[derive(Default)]
    pub struct Calendars {
        optional {
            /// The names of the calendars.
            except: Vec<String>,
            /// What happens to an excluded occurrence: `skip`, `next_day` or `previous_day`.
            then: Option<String>,
        }
    }
}
