//! Compile-time check of the public API that release e84fe9e added.

use horolog::bridge::SourceOptions;
use horolog::model::{CodecError, Key, Level, Span, Time, decode_first, limits};
use horolog::node::settings::{Settings, load::SettingsError};
use horolog::node::{Config, Node, Options, settings_keys, settings_load};
use horolog::raft::TimingProfile;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

// These structs and `TimingProfile` are `non_exhaustive`, so they may grow.
fields! {
    Options { timing: Option<TimingProfile>, sources: BTreeMap<String, SourceOptions> }
    SourceOptions { due_from: Option<Time> }
}

functions! {
    Options::default() -> Options;
    Settings::read_with_options(Option<&Path>, Vec<(&'static str, String)>) -> Result<(Settings, Options), SettingsError>;
    SourceOptions::default() -> SourceOptions;
    TimingProfile::name(TimingProfile) -> &'static str;
    TimingProfile::owner_lease(TimingProfile) -> Duration;
    TimingProfile::parse(&str) -> Option<TimingProfile>;
    decode_first(&[u8]) -> Result<(Key, usize), CodecError>;
    settings_keys::find(&str) -> Option<&'static settings_keys::Key>;
    settings_load::Sources::default() -> settings_load::Sources;
}

constants! {
    Level::SAFETY: Level, Level::SCALE: Level, Level::FLOWS: Level, Level::IMPORTS: Level, Level::SNOOZE: Level,
    Level::OPERATIONS: Level, Level::NOTIFICATIONS: Level, TimingProfile::ALL: &[TimingProfile],
    TimingProfile::Fast: TimingProfile, TimingProfile::Balanced: TimingProfile,
    TimingProfile::Steady: TimingProfile, limits::ALERT_ERROR_BYTES_MAX: usize, limits::ALL_MEMOS_BYTES_MAX: usize,
    limits::APP_RULES_MAX: usize, limits::BRIDGES_BYTES_MAX: usize, limits::BRIDGES_MAX: usize,
    limits::CALENDARS_BYTES_MAX: usize, limits::CALENDAR_IMPORT_YEARS: i16, limits::CALENDAR_WARNING_LEAD: Span,
    limits::CATCH_UP_FROM_MAX: Span, limits::CONSOLE_FORM_BYTES_MAX: usize, limits::CONSOLE_URL_BYTES_MAX: usize,
    limits::DESCRIPTION_BYTES_MAX: usize, limits::ENDPOINTS_BYTES_MAX: usize, limits::ENDPOINTS_MAX: usize,
    limits::FAILING_TRIGGERS_PER_SECOND: u64, limits::FLOWS_MAX: usize, limits::FLOW_WINDOW_MAX: usize,
    limits::FORECAST_SAMPLE: usize, limits::FORECAST_SAMPLE_MIN: usize, limits::GROUP_ACTIVE_FLOWS_MAX: usize,
    limits::GROUP_FLOWS_AHEAD_MAX: usize, limits::NOTIFICATION_ATTEMPTS: u32,
    limits::NOTIFICATION_BACKOFF_MAX: Span, limits::OTHER_MEMOS_BYTES_MAX: usize, limits::OUTCOME_RESOLUTION: Span,
    limits::PLACEHOLDERS_MAX: usize, limits::QUEUE_SETTINGS_BYTES_MAX: usize, limits::QUEUE_SETTINGS_MAX: usize,
    limits::REQUEST_IDS_KEPT: usize, limits::RULES_BYTES_MAX: usize, limits::RULES_MAX: usize,
    limits::RULE_ALERTS_MAX: usize, limits::RULE_BYTES_MAX: usize, limits::RULE_EVALUATION_INTERVAL: Span,
    limits::RULE_STATES_BYTES_MAX: usize, limits::RULE_STREAKS_MAX: usize, limits::RUN_INPUTS_BYTES_MAX: usize,
    limits::RUN_INPUTS_MAX: usize, limits::SCHEDULES_PER_APP_DEFAULT: u64, limits::SCHEDULES_READ_MAX: usize,
    limits::SCHEDULES_SEARCHED_MAX: usize, limits::SCHEDULES_TOTAL_DEFAULT: u64,
    limits::SCHEDULE_SEARCH_TIME_MAX: Span, limits::SCHEDULE_TIMEOUT_DEFAULT: Span, limits::SIGNING_APPS_MAX: usize,
    limits::SIGNING_KEYS_BYTES_MAX: usize, limits::STREAKS_MAX: usize, limits::TOKENS_BYTES_MAX: usize,
    limits::TOKENS_MAX: usize, limits::TRIGGERED_BUDGET: usize, limits::TRIGGER_LEAD: Span,
    limits::TRIGGER_STEP: Span, limits::WATERMARK_STEP_MAX: usize,
}

async fn embed(config: Config, options: Options) -> anyhow::Result<Node> {
    Node::start_with(config, options, Arc::new(|_: String| {})).await
}

fn shared_between_threads() -> impl Send + Sync + Clone + Eq {
    super::any::<Options>()
}
