//! Limits and defaults, each with its rationale. Settings can lower some of the limits.

use super::span::Span;

pub use super::span::SPAN_MAX;

/// Maximum length of an application name, in bytes. The name is part of every key on disk and of
/// metric labels.
pub const APP_BYTES_MAX: usize = 64;
/// Maximum length of a task id, in bytes. Fits an order number or a prefixed UUID.
pub const ID_BYTES_MAX: usize = 128;
/// Maximum size of a task's JSON, in bytes. Tasks should carry references, not documents.
pub const TASK_BYTES_MAX: usize = 1 << 20;
/// Maximum body size of a batch submit, in bytes.
pub const BATCH_BODY_BYTES_MAX: usize = 64 << 20;
/// Maximum number of independent submits in one request. They are all in progress at once.
pub const SUBMITS_PER_REQUEST_MAX: usize = 256;
/// Maximum size of a form posted to the console. Percent-encoding can triple the size of a task.
pub const CONSOLE_FORM_BYTES_MAX: usize = 4 * TASK_BYTES_MAX;
/// Maximum size of a file uploaded to the console. A form can hold a new file and the previous one.
pub const CONSOLE_UPLOAD_BYTES_MAX: usize = 1 << 20;
/// Maximum number of bytes to read and discard from an oversized request body, so that the client
/// still receives the error response.
pub const DRAIN_BYTES_MAX: usize = 16 << 20;
/// Maximum URL length, in bytes. Matches what common servers accept.
pub const URL_BYTES_MAX: usize = 8 << 10;
/// Maximum number of headers in an HTTP target.
pub const HEADERS_MAX: usize = 64;
/// Maximum length of a header value, in bytes.
pub const HEADER_BYTES_MAX: usize = 8 << 10;
/// Maximum number of labels per task. Each label costs an index entry.
pub const LABELS_MAX: usize = 16;
/// Maximum length of a label key or value, in bytes.
pub const LABEL_BYTES_MAX: usize = 128;
/// Maximum number of delays in a back-off that is given as an explicit list.
pub const BACKOFF_LIST_MAX: usize = 64;
/// Maximum number of attempts in a retry policy.
pub const ATTEMPTS_MAX: u32 = 10_000;
/// Maximum timeout of one delivery. It bounds the duplicated work when a shard changes owner and
/// deliveries that are still in flight are repeated.
pub const TIMEOUT_MAX: Span = Span::minutes(15);
/// Default timeout of one delivery.
pub const TIMEOUT_DEFAULT: Span = Span::seconds(10);
/// Maximum timeout of one attempt by a queue worker. Can be long, because heartbeats detect a dead
/// worker much earlier.
pub const WORK_TIMEOUT_MAX: Span = Span::days(7);
/// Default timeout of one attempt by a queue worker.
pub const WORK_TIMEOUT_DEFAULT: Span = Span::hours(1);
/// Highest priority of a queue task.
pub const PRIORITY_MAX: u8 = 9;
/// Default priority of a queue task.
pub const PRIORITY_DEFAULT: u8 = 5;
/// In a worker queue, each priority level ranks a task as if it had already waited this much
/// longer. A low-priority task therefore eventually overtakes newer high-priority ones and cannot
/// starve.
pub const PRIORITY_STEP: Span = Span::hours(1);
/// Maximum size of a worker's progress report, in bytes of JSON. Reports are stored in the log and
/// in the task history.
pub const PROGRESS_BYTES_MAX: usize = 4 << 10;
/// Maximum length of a worker name, in bytes.
pub const WORKER_BYTES_MAX: usize = 128;
/// Maximum number of tasks per worker fetch. A single event leases all of them.
pub const FETCH_MAX: usize = 1_000;
/// Default time to wait for a completion after a 202 response.
pub const ACCEPT_TIMEOUT_DEFAULT: Span = Span::hours(1);
/// The attempt limit, including the first attempt, for a stored task whose retry policy has none,
/// such as a task stored by an older version. Newly submitted tasks get [`ATTEMPTS_NEW`] written
/// into their policy instead.
pub const ATTEMPTS_DEFAULT: u32 = 3;
/// The attempt limit that a new task gets if it sets none. With the default back-off the attempts
/// span 8½ minutes, longer than most deployments.
pub const ATTEMPTS_NEW: u32 = 10;
/// The window in which a submit that asks to replace a finished task can be taken for a client's
/// retry after a lost response. Such a retry replaces nothing.
///
/// This applies if the existing task has the same key and content, was submitted within this
/// window, and has run. It does not apply to a submit with an idempotency key.
pub const REPLACE_REPEATED_WITHIN: Span = Span::minutes(5);
/// Number of idempotency keys remembered per task id. A retry is recognised until this many later
/// submits with a key have arrived. Each key takes 8 bytes in the task's record.
pub const REQUEST_IDS_KEPT: usize = 32;
/// Default retry jitter, in thousandths of the delay.
pub const JITTER_DEFAULT_MILLI: u32 = 100;
/// Maximum number of tasks per `Trigger` event, so that applying it locks the state for at most 5
/// ms.
pub const TRIGGER_MAX: u32 = 8_192;
/// Tasks are triggered at least this long before they are due and held by their owner, so that
/// replication adds no delay. Most fsyncs take a millisecond, but some take a hundred.
pub const TRIGGER_LEAD: Span = Span::millis(200);
/// One trigger covers the tasks that fall due within this span, so a steady load needs only one log
/// entry per span. It is short because a triggered task is harder to cancel.
pub const TRIGGER_STEP: Span = Span::millis(50);
/// Maximum number of waiting tasks that one log entry counts as due. Takes about a millisecond.
pub const WATERMARK_STEP_MAX: usize = 8_192;
/// Maximum number of attempts that one flow may have triggered but not started. Covers
/// [`TRIGGER_LEAD`] at 30,000 tasks per second.
pub const FLOW_WINDOW_MAX: usize = 8_192;
/// The number of triggered attempts that all flows share. Bounds their memory, and the work after a
/// node fails.
pub const TRIGGERED_BUDGET: usize = 32_768;
/// The rate at which failing flows are triggered, all together. It takes about half a core if every
/// attempt opens a connection.
pub const FAILING_TRIGGERS_PER_SECOND: u64 = 2_000;
/// Maximum number of flows that have triggered attempts and none in progress, for deliveries and
/// again for queues. Further flows wait on disk. Bounds memory and the time that a restart takes.
pub const ACTIVE_FLOWS_MAX: usize = 32_768;
/// The part of [`ACTIVE_FLOWS_MAX`] that one application's queue, endpoint or origin can get.
pub const GROUP_ACTIVE_FLOWS_MAX: usize = ACTIVE_FLOWS_MAX / 4;
/// An application's queue that workers poll gets this many active flows, whatever other queues hold.
pub const POLLED_FLOWS_MIN: usize = 256;
/// How long a queue counts as polled after its owner has last said so, at least.
pub const DEMAND_LIFETIME: Span = Span::seconds(5);
/// The longest time for which a blocked flow gives up its room, and so the longest that it takes to
/// notice a higher limit.
pub const DEFERRAL_MAX: Span = Span::minutes(5);
/// Beyond this many flows, a node evicts those that it does not need from memory. Each takes about
/// a kilobyte.
pub const FLOWS_CACHED: usize = 16_384;
/// Maximum number of applications, those with the oldest tasks, whose backlogs the rules for all
/// applications measure each second.
pub const BACKLOGGED_APPS_MAX: usize = 1_000;
/// Maximum number of applications in which a search by id looks, unless it names them.
pub const SEARCHED_APPS_MAX: usize = 1_000;
/// Maximum number of queues in one response.
pub const QUEUES_LISTED_MAX: usize = 10_000;
/// Maximum number of flows below feature level 15, apart from the first of each group.
pub const FLOWS_MAX: usize = 131_072;
/// Maximum number of flows that a group gets below feature level 15 before their tasks are due.
/// Further tasks share one flow until then.
pub const GROUP_FLOWS_AHEAD_MAX: usize = 1_024;
/// Maximum size of a checkpoint's header, which below feature level 15 lists all flows, applications
/// and memos. A node stops rather than write a larger one.
pub const CHECKPOINT_HEADER_BYTES_MAX: usize = 1 << 30;
/// Maximum number of in-flight attempts that one `Assign` event redispatches. Bounds how long the
/// state is locked.
pub const ASSIGN_MAX: usize = 8_192;
/// Maximum number of finished tasks that one `Retire` event purges. Bounds how long the state is
/// locked.
pub const RETIRE_MAX: u32 = 4_096;
/// A task id can be reused after its task is purged. This is the maximum number of such earlier
/// tasks, newest first, whose histories one response includes.
pub const PAST_SHOWN_MAX: usize = 16;
/// Maximum number of events per log entry. Bounds how long applying an entry locks the state.
pub const BATCH_EVENTS_MAX: usize = 1_024;
/// Maximum size of a log entry, in bytes, unless a single event is larger.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum memory that decoding one record may allocate. Four times the largest snapshot frame,
/// because decoded values are larger than their encoding.
pub const DECODE_BYTES_MAX: usize = 256 << 20;
/// Maximum number of events in a task's history. The oldest are evicted, except the very first.
pub const HISTORY_ROWS_MAX: usize = 512;
/// Number of response body bytes stored with an attempt.
pub const ANSWER_KEPT_BYTES: usize = 1 << 10;
/// Unused, and kept for compatibility: a response is read to its end, whatever its size.
pub const ANSWER_READ_BYTES: usize = 64 << 10;
/// Maximum length of the error text stored with a task, in bytes.
pub const ERROR_BYTES_MAX: usize = 512;
/// Number of shards in a new cluster. Enough to balance a dozen nodes evenly.
pub const SHARDS_DEFAULT: u16 = 64;
/// Maximum number of shard sets (task partitionings for external consumers), not counting the
/// built-in set `default`. Limited because every replica stores each set's name and size.
pub const SHARD_SETS_MAX: usize = 64;
/// Maximum length of a shard set name, in bytes.
pub const SHARD_SET_BYTES_MAX: usize = 64;
/// Maximum number of partitions in a shard set (a partitioning of tasks for external consumers).
/// Enough to give a thousand consumers four each.
pub const SHARD_SET_TOTAL_MAX: u16 = 4_096;
/// Default look-ahead for shard sets: the partitions handed to external consumers cover tasks that
/// are due within this time from now.
pub const SHARD_FILL_WINDOW: Span = Span::minutes(2);
/// Interval, in log entries, at which replicas compare their state hashes.
pub const HASH_EVERY: u64 = 256;
/// Number of recent state hashes that a node keeps for comparison.
pub const HASHES_KEPT: usize = 64;
/// Default page size of list responses.
pub const PAGE_DEFAULT: usize = 100;
/// Maximum page size of list responses.
pub const PAGE_MAX: usize = 1_000;
/// Maximum number of records scanned per page, so that a filter with few matches stays cheap.
pub const PAGE_EXAMINED_MAX: usize = 20_000;
/// A receiver's message is cut to this many characters, so that it fits into a list.
pub const MESSAGE_CHARS_MAX: usize = 200;
/// Maximum number of tasks per category (dead, retrying, archived and so on) that a search for
/// activity in a time window scans. Takes a few tenths of a second.
pub const AROUND_EXAMINED_MAX: usize = 20_000;
/// Grace period after a delivery's timeout before the cluster stops waiting for its outcome.
pub const OUTCOME_GRACE: Span = Span::seconds(30);
/// Log2 of the initial width of a progress bucket, in log indexes. Narrower buckets are more
/// precise, but more of them are needed.
///
/// Each shard counts its unfinished tasks in these buckets, by the log index at which they were
/// submitted. The counts show up to which index all tasks have finished.
pub const PROGRESS_BUCKET_BITS: u32 = 10;
/// Maximum number of buckets in which a shard's unfinished tasks are counted by log index. Keeps
/// the counts of 64 shards within 100 kB, which hashes in well under a millisecond.
pub const PROGRESS_BUCKETS_MAX: usize = 64;
/// Maximum number of memos (small replicated key-value records) in the cluster. From
/// feature level 10, it covers only the memos that have no limit of their own below.
pub const MEMOS_MAX: usize = 1_000;
/// Maximum total size of the memos, as the sum of the limits for each kind. Every node
/// holds them in memory.
pub const ALL_MEMOS_BYTES_MAX: usize = 56 << 20;
/// Maximum number of API tokens.
pub const TOKENS_MAX: usize = 10_000;
/// Maximum total size of all API tokens. A token for one application takes about 200 bytes.
pub const TOKENS_BYTES_MAX: usize = 4 << 20;
/// Maximum number of applications that have signing keys.
pub const SIGNING_APPS_MAX: usize = 10_000;
/// Maximum total size of all signing keys. Lets every application rotate its key at the same time.
pub const SIGNING_KEYS_BYTES_MAX: usize = 6 << 20;
/// Maximum number of queues that have settings or pauses. Other queues are not limited.
pub const QUEUE_SETTINGS_MAX: usize = 10_000;
/// Maximum total size of all queue settings. Without overrides, a queue takes up to 300 bytes.
pub const QUEUE_SETTINGS_BYTES_MAX: usize = 4 << 20;
/// Maximum number of endpoints, across all applications.
pub const ENDPOINTS_MAX: usize = 10_000;
/// Maximum total size of all endpoints, including their credentials.
pub const ENDPOINTS_BYTES_MAX: usize = 10 << 20;
/// Maximum total size of all calendars. Fits [`CALENDARS_MAX`] entries of [`MEMO_BYTES_MAX`].
pub const CALENDARS_BYTES_MAX: usize = 13 << 20;
/// Maximum number of bridges that have a stored offset.
pub const BRIDGES_MAX: usize = 1_000;
/// Maximum total size of the offsets and statuses of all bridges.
pub const BRIDGES_BYTES_MAX: usize = 2 << 20;
/// Maximum total size of the cluster's own memos, of which there are only a few.
pub const OTHER_MEMOS_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a memo (a small replicated key-value record), in bytes. Enough for a
/// message broker bridge to store its offsets for several hundred partitions.
pub const MEMO_BYTES_MAX: usize = 64 << 10;
/// Maximum number of paused applications, apart from those that a restore holds. Every node keeps
/// the set in memory, hashes it, and sends all of it to its executor on each change.
pub const PAUSED_APPS_MAX: usize = 1_000;
/// Maximum length of the reason for pausing an application or a schedule, in bytes.
pub const REASON_BYTES_MAX: usize = 512;
/// Maximum length of a cron expression, in bytes. A list of all 60 minutes takes 170.
pub const EXPRESSION_BYTES_MAX: usize = 512;
/// Maximum number of expressions per schedule. Each is evaluated to find the next occurrence.
pub const EXPRESSIONS_MAX: usize = 32;
/// Maximum number of excluded dates per schedule. Fits a century of holidays.
pub const EXCLUDED_DATES_MAX: usize = 2_000;
/// Maximum number of named calendars in the cluster.
pub const CALENDARS_MAX: usize = 200;
/// Maximum size of a calendar, in bytes. Only half of [`MEMO_BYTES_MAX`], because the memo
/// that stores the calendar also holds a few of its earlier versions.
pub const CALENDAR_BYTES_MAX: usize = MEMO_BYTES_MAX / 2;
/// Maximum number of excluded time-of-day ranges in one calendar, and likewise of its freeze
/// periods (one-off intervals in which nothing runs). Limited because each is checked for every
/// occurrence.
pub const CALENDAR_SPANS_MAX: usize = 100;
/// Maximum number of names of days in one calendar. About as many short ones fit
/// [`CALENDAR_BYTES_MAX`].
pub const DAY_NAMES_MAX: usize = 1_000;
/// Maximum length of the name of a day. Fits 66 characters of any script.
pub const DAY_NAME_BYTES_MAX: usize = 200;
/// How long before a calendar's last date responses start to warn that it runs out.
pub const CALENDAR_WARNING_LEAD: Span = Span::days(30);
/// For how many years ahead an imported event that repeats without end is listed, unless it falls
/// on the same date every year.
pub const CALENDAR_IMPORT_YEARS: i16 = 10;
/// Maximum number of calendars that one schedule can use to exclude occurrences.
pub const CALENDARS_OBSERVED_MAX: usize = 8;
/// Maximum number of days by which a calendar can postpone an occurrence.
pub const NEXT_DAY_WITHIN: i64 = 366;
/// An excluded occurrence moves back by at most this many days. The planner looks at each of them.
pub const PREVIOUS_DAY_WITHIN: i64 = 31;
/// Maximum runs per day for a schedule that postpones calendar-excluded occurrences to the next
/// allowed day. Each postponed run is checked against that day's regular runs, and this limit
/// bounds the cost.
pub const NEXT_DAY_RUNS_MAX: usize = 24;
/// The search for a schedule's next occurrence gives up after skipping this many excluded ones.
/// That is about a year of hourly runs.
pub const PASSED_OVER_MAX: usize = 10_000;
/// Minimum period of `@every`. Equal to the resolution of a cron expression.
pub const EVERY_MIN: Span = Span::seconds(1);
/// Maximum jitter of a schedule.
pub const SCHEDULE_JITTER_MAX: Span = Span::days(1);
/// Maximum number of occurrences that one query (count, forecast, comparison) enumerates. Takes
/// about a second.
pub const OCCURRENCES_ENUMERATED_MAX: u64 = 1_000_000;
/// Maximum number of occurrences listed in one response.
pub const OCCURRENCES_LISTED_MAX: usize = 1_000;
/// Maximum length of an invoke target (a handler call such as `bean.method("a", 2L)`), in bytes.
pub const INVOKE_BYTES_MAX: usize = 4 << 10;
/// Maximum number of follow-up tasks that one task can define, including the follow-ups of its
/// follow-ups.
pub const TEMPLATES_MAX: usize = 16;
/// Maximum number of tasks in a task group.
pub const GROUP_TASKS_MAX: u32 = 100_000;
/// Maximum number of task handler functions that an embedding program can register on one node.
/// Limited because the node's heartbeats carry their names.
pub const HANDLERS_MAX: usize = 256;
/// Maximum length of a handler name, in bytes.
pub const HANDLER_BYTES_MAX: usize = 128;
/// Maximum number of arguments in an invoke target (a handler call such as `bean.method("a", 2L)`).
pub const INVOKE_ARGS_MAX: usize = 64;
/// Schedule ids have the form `group.name`. This group is assumed if an id gives only a name, as in
/// the Quartz scheduler.
pub const SCHEDULE_GROUP_DEFAULT: &str = "DEFAULT";
/// Maximum length of a schedule name, in bytes. A run's task id must fit the name, a version and a
/// timestamp.
pub const SCHEDULE_NAME_BYTES_MAX: usize = 90;
/// Maximum length of the idempotency key (`tag`) of a manual run or backfill, in bytes. It becomes
/// part of the task ids.
pub const SCHEDULE_TAG_BYTES_MAX: usize = 20;
/// Maximum number of schedules below feature level 13, where all of them are held in memory.
pub const SCHEDULES_MAX: usize = 10_000;
/// Default limit on the number of schedules in a cluster.
pub const SCHEDULES_TOTAL_DEFAULT: u64 = 2_000_000;
/// Default limit on the number of schedules of one application. It leaves room for the others.
pub const SCHEDULES_PER_APP_DEFAULT: u64 = 1_000_000;
/// Maximum number of schedules that one request of a listing or bulk action reads. A cluster within
/// [`SCHEDULES_MAX`] always gets full pages.
pub const SCHEDULES_READ_MAX: usize = SCHEDULES_MAX + SCHEDULES_DELETED_KEPT;
/// Maximum number of schedules whose id, description and labels one such request searches.
pub const SCHEDULES_SEARCHED_MAX: usize = 250_000;
/// Beyond [`SCHEDULES_READ_MAX`] schedules, a search also ends after this long, as on a cold disk.
pub const SCHEDULE_SEARCH_TIME_MAX: Span = Span::millis(150);
/// The number of schedules from which a forecast is estimated if there are more than
/// [`SCHEDULES_MAX`].
pub const FORECAST_SAMPLE: usize = 2_000;
/// The size of that sample if the disk is slow.
pub const FORECAST_SAMPLE_MIN: usize = 250;
/// Default timeout of a new schedule's HTTP target. Recurring jobs tend to take longer than tasks.
pub const SCHEDULE_TIMEOUT_DEFAULT: Span = Span::minutes(3);
/// Number of deleted schedules that are retained for their run history. The oldest are evicted.
pub const SCHEDULES_DELETED_KEPT: usize = 1_000;
/// Maximum size of a schedule definition, in bytes.
pub const SCHEDULE_BYTES_MAX: usize = 64 << 10;
/// Maximum length of a schedule's description: Quartz's 250 characters in any script.
pub const DESCRIPTION_BYTES_MAX: usize = 1 << 10;
/// How far in the past a new schedule may begin. Bounds the occurrences that the planner replays.
pub const CATCH_UP_FROM_MAX: Span = Span::days(31);
/// Maximum number of queued manual runs that have parameters of their own, across all schedules.
pub const RUN_INPUTS_MAX: usize = 10_000;
/// Maximum total size of those parameters.
pub const RUN_INPUTS_BYTES_MAX: usize = 1 << 20;
/// Maximum length of the `detail` of an error response, in characters.
pub const PROBLEM_DETAIL_CHARS_MAX: usize = 2_000;
/// Maximum number of notification rules. The leader evaluates all of them every second.
pub const RULES_MAX: usize = 1_000;
/// Maximum number of notification rules of one application. Each finished task is matched with all.
pub const APP_RULES_MAX: usize = 100;
/// Maximum size of a stored notification rule.
pub const RULE_BYTES_MAX: usize = 16 << 10;
/// Maximum total size of all notification rules.
pub const RULES_BYTES_MAX: usize = 2 << 20;
/// Upper bound on the state of all rules: 8.5 KiB per status, and 1.25 KiB per streak.
pub const RULE_STATES_BYTES_MAX: usize = 13 << 20;
/// Maximum number of failing schedules and targets that a rule reports one by one. More would flood
/// a chat.
pub const RULE_ALERTS_MAX: usize = 20;
/// Maximum number of schedules whose consecutive failures one rule counts at a time.
pub const RULE_STREAKS_MAX: usize = 500;
/// The same for all rules together. Streaks are held in memory.
pub const STREAKS_MAX: usize = 3_000;
/// Maximum number of targets whose consecutive failures one rule counts at a time.
pub const RULE_TARGETS_MAX: usize = 100;
/// A target that has not failed for this long no longer counts as failing, because nothing calls
/// it.
pub const TARGET_ALERT_LIFETIME: Span = Span::days(7);
/// The number of leading bytes by which a rule tells targets apart.
pub const ALERT_TARGET_BYTES_MAX: usize = 128;
/// The notifications per minute that a new rule sends to its webhook. This is DingTalk's limit.
pub const NOTIFICATIONS_PER_MINUTE: u32 = 20;
/// Maximum length of the error in a notification, and of its excerpt of the response, in bytes.
pub const ALERT_ERROR_BYTES_MAX: usize = 256;
/// Maximum number of placeholders in a body template, which bounds the size of a notification.
pub const PLACEHOLDERS_MAX: usize = 32;
/// Maximum length of the console's address in a rule, in bytes.
pub const CONSOLE_URL_BYTES_MAX: usize = 256;
/// How often the leader evaluates the notification rules.
pub const RULE_EVALUATION_INTERVAL: Span = Span::seconds(1);
/// A rule's last success and failure are recorded at most this often, so most tasks write nothing.
pub const OUTCOME_RESOLUTION: Span = Span::seconds(1);
/// The attempts of a notification. With [`NOTIFICATION_BACKOFF_MAX`], they last about a day.
pub const NOTIFICATION_ATTEMPTS: u32 = 300;
/// The longest delay between two attempts of a notification.
pub const NOTIFICATION_BACKOFF_MAX: Span = Span::minutes(5);
/// Approximate maximum total size of all schedule definitions, including earlier versions, in
/// bytes. Applies only below feature level 13.
pub const SCHEDULES_BYTES_MAX: usize = 128 << 20;
/// Number of versions retained per schedule.
pub const VERSIONS_KEPT: usize = 30;
/// Maximum number of versions that a schedule can accumulate, since an old version is kept until
/// all its occurrences have been processed. At this limit, updates to the schedule are rejected.
pub const VERSIONS_WAITING_MAX: usize = 60;
/// Approximate total number of run history entries kept across all schedules (32 MB). Older entries
/// are evicted, but each schedule keeps a count and a checksum of its occurrences, so an audit can
/// still verify that none was lost.
pub const FIRES_KEPT: usize = 500_000;
/// Each schedule can keep at least this many run history entries, however small its share of
/// [`FIRES_KEPT`] is.
pub const FIRES_KEPT_LEAST: usize = 50;
/// Each schedule keeps at most this many run history entries, however large its share of
/// [`FIRES_KEPT`] is.
pub const FIRES_KEPT_MOST: usize = 5_000;
/// The highest `pause_after_failures`. The failures are counted in the run history, which also has
/// to hold the occurrences that were skipped between them.
pub const PAUSE_AFTER_FAILURES_MAX: u32 = 100;
/// Maximum number of occurrences per `Fire` event. Bounds how long the state is locked.
pub const FIRE_MAX: usize = 1_024;
/// Maximum number of a schedule's occurrences that can be queued until its current run finishes.
/// Also the maximum number of runs in one backfill, or in one catch-up of missed occurrences.
pub const QUEUE_MAX: usize = 1_000;
/// Maximum number of unfinished runs that a schedule keeps in its list of running tasks. Further
/// runs still start, but are not added to the list.
pub const RUNNING_MAX: usize = 1_000;
/// Maximum number of a schedule's queued occurrences (those that waited for an earlier run to
/// finish) that are started while applying one event.
pub const START_MAX: usize = 64;
/// By default, a schedule occurrence that is more than this late counts as missed (a misfire), and
/// the catch-up policy decides whether it runs. Same as in the Quartz scheduler.
pub const MISFIRE_DEFAULT: Span = Span::minutes(1);
/// Start delay above which an occurrence is recorded as late.
pub const LATE_AFTER: Span = Span::seconds(1);
/// Default interval between catch-up or backfill runs.
pub const PACE_DEFAULT: Span = Span(100);
/// Default maximum number of catch-up runs.
pub const CATCH_UP_MAX_DEFAULT: u32 = 100;
