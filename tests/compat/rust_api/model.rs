//! Compile-time check that `horolog::model` still has its released public API.

use horolog::model::*;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

// The previous release also exported some types under these names, so the imports must still
// compile.
#[allow(unused_imports)]
use horolog::model::{
    AcceptedV1 as _, AgainV1 as _, AssignV1 as _, CancelV1 as _, ChangeTask as _, CompleteV1 as _,
    DeleteScheduleV1 as _, DoneV1 as _, FailedV1 as _, FillSetsV1 as _, FireObserved as _,
    FireSchedules as _, KeepMemoV1 as _, LeaseV1 as _, MakeSetV1 as _, MendV1 as _, PauseApp as _,
    PauseScheduleV1 as _, PopShardV1 as _, ProgressV1 as _, PutScheduleV1 as _, RaiseV1 as _,
    ReplaceV1 as _, ResumeApp as _, RetireV1 as _, RewindV1 as _, RunScheduleV1 as _, RunV1 as _,
    StartedV1 as _, SubmitV1 as _, TriggerV1 as _,
};

structs! {
    Accepted { seq: Seq, fence: Fence, node: NodeId, end: AttemptEnd }
    Again { attempts: Vec<(Seq, Fence)>, cause: Arc<str> }
    Ahead { id: Arc<str>, born: u64, after: Time, taken: Vec<(u32, u64, u64)> }
    Assign { shards: Vec<Shard>, node: NodeId, boot: Boot, cause: Arc<str>, kept: Vec<(Seq, Fence)> }
    AttemptEnd {
        started: Time, ended: Time, queued: Span, waited_for: Wait, status: u16, error: Option<Arc<str>>,
        answer: Option<Arc<str>>,
    }
    Batch { stamp: Time, now: Time, events: Vec<Event> }
    Cancel { key: Key, if_match: IfMatch, withdrawn: Option<Fence>, by: By }
    ChangeV1 {
        key: Key, if_match: IfMatch, withdrawn: Option<Fence>, when: Option<When>, spec: Option<Arc<[u8]>>, by: By,
    }
    Complete {
        key: Key, fence: Option<u64>, asked: Option<Fence>, ok: bool, error: Option<Arc<str>>,
        result: Option<Arc<str>>, mark: bool, by: By,
    }
    Definition {
        plan: Arc<str>, task: Arc<[u8]>, invoke: Option<Arc<str>>, params: Option<Arc<str>>, overlap: OverlapPolicy,
        queue_max: u32, catch_up: CatchUp, misfire: Span, max_runs: Option<u64>,
    }
    DeleteSchedule { id: Arc<str>, if_version: Option<u32>, by: By }
    Done { seq: Seq, fence: Fence, node: NodeId, end: AttemptEnd }
    Epoch { 0: u32 }
    Excluded { planned: Time, calendar: Arc<str>, instead: Instead }
    Failed { seq: Seq, fence: Fence, node: NodeId, verdict: Verdict, end: AttemptEnd }
    Fence { epoch: Epoch, attempt: u32 }
    Fill { index: u64, total: u16, until: Time, next: u16 }
    FillSets { name: Option<Arc<str>>, window: Span, by: By }
    Fire {
        planned: Time, version: u32, cause: Cause, fate: Fate, decided: Time, index: u64, tag: Option<Arc<str>>,
        seq: Option<Seq>, ended: Option<(Time, Stage)>,
    }
    FireV1 { now: Time, tz: Arc<str>, stretches: Vec<Stretch> }
    FireV2 { now: Time, tz: Arc<str>, stretches: Vec<Observed> }
    Group { tasks: u32, done: u32, dead: u32, cancelled: u32 }
    Handled { invoke: String, params: Option<String>, timeout: Option<Span>, run_of: Option<RunOf> }
    Http { method: Option<String>, url: String, headers: BTreeMap<String, String>, body: Body, timeout: Option<Span> }
    InvokeError { column: usize, what: String }
    KeepMemo { name: Arc<str>, if_version: u64, text: Option<Arc<str>> }
    Key { app: Arc<str>, id: Arc<str> }
    Lease { node: NodeId, worker: Arc<str>, attempts: Vec<(Seq, Fence)> }
    Level { 0: u16 }
    MakeSet { name: Arc<str>, total: Option<u16>, by: By }
    Mend { repairs: Vec<Repair> }
    Mistake { app: Arc<str>, target: String, error: String }
    Notice { at: Time, kind: NoticeKind, name: Arc<str>, version: Option<u32>, reason: Option<Arc<str>>, by: By }
    Observed { stretch: Stretch, memos: Vec<(Arc<str>, u64)>, excluded: Vec<Excluded> }
    PauseSchedule { id: Arc<str>, paused: bool, reason: Option<Arc<str>>, by: By }
    PauseV1 { app: Arc<str>, reason: Option<Arc<str>>, by: By }
    Paused { at: Time, index: u64, reason: Option<Arc<str>>, by: By }
    PlacementError { 0: String }
    PopShard { name: Arc<str>, by: By }
    Progress { seq: Seq, fence: Fence, progress: Arc<str> }
    PutSchedule { id: Arc<str>, create: bool, if_version: Option<u32>, definition: Definition, why: Arc<str>, by: By }
    Queued { line: u64, version: u32, planned: Time, cause: Cause, tag: Option<Arc<str>> }
    Raise { level: Level }
    Replace { submit: Submit }
    ResumeV1 { app: Arc<str>, by: By }
    Retire { finished_up_to: Time, dead_up_to: Time, marks_up_to: Time, history_up_to: Time, max: u32 }
    Retry { attempts: Option<u32>, backoff: Option<Backoff>, jitter_milli: Option<u32>, max_age: Option<Span> }
    Rewind { to: Time, schedules: Vec<Ahead> }
    Row {
        index: u64, at: Time, kind: RowKind, fence: Fence, node: NodeId, until: Time, error: Option<Arc<str>>,
        by: Option<By>, end: Option<Box<AttemptEnd>>,
    }
    Run { key: Key, if_match: IfMatch, again: bool, by: By }
    RunOf { schedule: String, version: u32, planned: Time, cause: Cause }
    RunSchedule { id: Arc<str>, tag: Arc<str>, planned: Vec<Time>, pace: Span, by: By }
    Running { seq: Seq, line: u64 }
    Schedule {
        id: Arc<str>, created: Time, born: u64, index: u64, versions: VecDeque<Version>, watermark: Time,
        paused: Option<SchedulePause>, pauses: Vec<(Time, Time)>, deleted: Option<(Time, By)>, totals: [u64; 9],
        next: Option<Time>, running: Vec<Running>, queue: VecDeque<Queued>, catch_until: Time,
        held: VecDeque<(u32, Time)>, fires: VecDeque<Fire>, first: u64, lost: Time, chain: u64,
    }
    SchedulePause { since: Time, reason: Option<Arc<str>>, by: By }
    Seq { 0: u64 }
    Shard { 0: u16 }
    ShardSet { name: Arc<str>, total: u16, fill: Option<Fill> }
    Span { 0: u64 }
    Spec {
        labels: BTreeMap<String, String>, target: Target, retry: Option<Retry>, accept_timeout: Option<Span>,
        expires_at: Option<Time>, placement: Option<Placement>, next: Next,
    }
    SpecError { field: String, reason: String }
    Started { node: NodeId, attempts: Vec<(Seq, Fence, Time)> }
    Stretch {
        id: Arc<str>, born: u64, version: u32, after: Time, until: Time, occurrences: Vec<(Time, Time)>,
        next: Option<Time>,
    }
    Submit { key: Key, when: When, spec: Arc<[u8]>, digest: Digest, by: By }
    Task {
        seq: Seq, key: Key, spec: Arc<[u8]>, digest: Digest, stage: Stage, due: Time, at: Time, fence: Fence,
        tries: u32, owner: NodeId, created: Time, finished: Option<Time>, submitted: u64, index: u64, version: u32,
        outcome: Option<Arc<str>>, error: Option<Arc<str>>, ended: bool, group: Option<Group>,
    }
    Template { app: Option<String>, id: Option<String>, delay: Span, spec: Arc<[u8]> }
    Ticket<'static> { queue: &str, key: Option<&str>, priority: u8 }
    Time { 0: u64 }
    TraceParent { trace: u128, span: u64, sampled: bool }
    Trigger { until: Time, max: u32 }
    Version {
        number: u32, definition: Definition, digest: Digest, from: Time, until: Option<Time>, at: Time, index: u64,
        by: By, why: Arc<str>, taken: u64, proof: u64, runs: u64,
    }
    Work {
        queue: String, key: Option<String>, priority: u8, payload: Option<String>, invoke: Option<String>,
        timeout: Option<Span>, run_of: Option<RunOf>, trace: Option<String>,
    }
}

fields! {
    Next { on_success: Option<Template>, on_failure: Option<Template>, part_of: Option<String>, waits_for: Option<u32> }
}

enums! {
    Argument { Text(String), Bool(bool), Int(i32), Long(i64), Double(f64) }
    Backoff {
        Fixed(Span), Linear { first: Span, step: Span, max: Span },
        Exponential { first: Span, factor_milli: u32, max: Span }, List(Vec<Span>),
    }
    Body { Empty, Text(String), Json(String), Bytes(Vec<u8>) }
    CatchUp { Skip, Once, All { window: Span, max: u32, pace: Span } }
    Cause { Planned, Manual, Backfill }
    Change {
        Triggered { seq: Seq, fence: Fence, at: Time, owner: NodeId, hash: u64 }, Closed { seq: Seq, fence: Fence },
        Finished { seq: Seq, stage: Stage }, Fetchable, Assigned { node: NodeId, boot: Boot, epoch: Epoch },
        Paused { apps: Arc<BTreeSet<Arc<str>>> },
    }
    CodecError { UnknownKind(u16), UnknownSchema(u8), Malformed(String) }
    Decision { To(Stage), Same, Withdraw(Stage), Again(Stage), RetryOrDead, Refuse }
    Event {
        Submit(Submit), Cancel(Cancel), Change(ChangeV1), Run(Run), Complete(Complete), Pause(PauseV1),
        Resume(ResumeV1), Trigger(Trigger), Started(Started), Accepted(Accepted), Done(Done), Failed(Failed),
        Assign(Assign), Again(Again), MakeSet(MakeSet), FillSets(FillSets), PopShard(PopShard), Raise(Raise),
        Retire(Retire), PutSchedule(PutSchedule), PauseSchedule(PauseSchedule), DeleteSchedule(DeleteSchedule),
        RunSchedule(RunSchedule), Fire(FireV1), Mend(Mend), Rewind(Rewind), Replace(Replace), KeepMemo(KeepMemo),
        FireObserved(FireV2), Lease(Lease), Progress(Progress),
    }
    Fate { Queued, Fired, Late, SkippedOverlap, SkippedPaused, SkippedCatchUp, Coalesced, Missed, Cancelled }
    IdError {
        Empty { field: &'static str }, Long { field: &'static str, len: usize, max: usize },
        Character { field: &'static str, found: char },
    }
    Instead { Nothing, Another, Later(Time) }
    News { Task(Arc<(Task, Row)>), Retired(Arc<(Task, Time)>), Notice(Arc<Notice>) }
    NoticeKind {
        ScheduleCreated, ScheduleChanged, SchedulePaused, ScheduleResumed, ScheduleDeleted, AppPaused, AppResumed,
    }
    Outcome {
        Task { new: bool, task: Box<Task> }, Marked, Folded, Counted { count: u32, more: bool },
        Stale { held: Fence }, Refused(Refusal), Set { set: Box<ShardSet>, popped: Option<u16> },
        App(Option<Box<Paused>>), Schedule { new: bool, schedule: Box<Schedule> },
    }
    OverlapPolicy { Allow, Skip, QueueOne, QueueAll, CancelRunning }
    Placement { Owner, RoundRobin, Random, Hash, Leader, Broadcast, Label { name: String, value: String } }
    Refusal {
        Unknown, Content, Stage { stage: Stage }, AlreadyDone, Changed, StaleFence { held: u64 },
        Withdraw { seq: Seq, fence: Fence, owner: NodeId }, Moved, NoGroup { group: String }, NoSet, NotFilled,
        TooManySets, DefaultSet { held: u16 }, TooManyPaused, NoSchedule, ScheduleExists,
        ScheduleChanged { version: u32 }, ScheduleRuns, SchedulesFull { most: u64, what: ScheduleBound },
        ScheduleBusy, Ended { stage: Stage }, MemoChanged, MemosFull,
    }
    Repair {
        Run { schedule: Arc<str>, seq: Seq }, Stray { seq: Seq }, Line { schedule: Arc<str>, line: u64 },
        Wake { seq: Seq },
    }
    RowKind {
        Submitted, Changed, Run, Triggered, Started, Accepted, Retry, Redispatched, Done, Dead, Cancelled, Expired,
        Stale, Followed, Gathered, Progress,
    }
    ScheduleBound { Schedules, Bytes, Waiting }
    Stage { Scheduled, Triggered, Running, Accepted, Retrying, Done, Dead, Cancelled }
    Target { Http(Http), Handler(Handled), Queue(Work) }
    Verb {
        Cancel, Change, Run, Trigger, Started, Accepted, Done, Failed, Redispatch, Deadline, Expired, CompleteOk,
        CompleteFailed,
    }
    Verdict { Retry { not_before: Span }, Final, Expired }
    Wait { Turn, Breaker, Paused, Node }
    When { Now, At(Time), After(Span) }
}

functions! {
    Backoff::delay(&Backoff, u32) -> Span;
    Batch::encode(&Batch) -> Vec<u8>;
    Batch::decode(&[u8]) -> Result<Batch, CodecError>;
    Cause::name(Cause) -> &'static str;
    Definition::digest(&Definition) -> Digest;
    Definition::bytes(&Definition) -> usize;
    Event::kind(&Event) -> u16;
    Event::name(&Event) -> &'static str;
    Event::level(&Event) -> Level;
    Fate::names(Fate) -> (&'static str, Option<&'static str>);
    Fate::ran(Fate) -> bool;
    Fence::number(Fence) -> u64;
    Fence::from_number(u64) -> Fence;
    Group::of(u32) -> Group;
    Group::left(&Group) -> u32;
    Group::add(&mut Group, Stage);
    Group::take_back(&mut Group, Stage);
    Handled::name(&Handled) -> &str;
    Http::method(&Http) -> &str;
    Http::called_url(&Http) -> Cow<'_, str>;
    Http::literal_address(&Http) -> Option<IpAddr>;
    Invoke::bean(&Invoke) -> &str;
    Invoke::method(&Invoke) -> &str;
    Invoke::name(&Invoke) -> &str;
    Invoke::arguments(&Invoke) -> &[Argument];
    Key::new(&str, &str) -> Result<Key, IdError>;
    Key::hash(&Key) -> u64;
    Key::shard(&Key, u16) -> Shard;
    Mistake::of(&Task) -> Mistake;
    Mistake::id(&Mistake) -> u64;
    News::bytes(&News) -> usize;
    News::at(&News) -> Time;
    News::kind(&News) -> &'static str;
    News::task(&News) -> Option<&Task>;
    News::app(&News) -> &str;
    Next::new(Option<Template>, Option<Template>) -> Next;
    Next::grouped(Next, Option<String>, Option<u32>) -> Next;
    Next::group_of(&Next, &Key) -> Option<Key>;
    Next::after(&Next, Stage) -> Option<&Template>;
    Next::names_ids(&Next) -> bool;
    Placement::label(&str) -> Result<Placement, PlacementError>;
    Repair::task(&Repair) -> Option<Seq>;
    Retry::attempts(&Retry) -> u32;
    Retry::delay(&Retry, u32, Seq) -> Span;
    RowKind::name(RowKind) -> &'static str;
    Schedule::version(&Schedule) -> Option<&Version>;
    Schedule::version_of(&Schedule, u32) -> Option<&Version>;
    Schedule::due_version(&Schedule) -> Option<(&Version, Time)>;
    Schedule::is_paused_at(&Schedule, Time) -> bool;
    Schedule::key(&Schedule, u32, Time, Cause, Option<&str>) -> Key;
    Schedule::key_of(&Schedule, &Fire) -> Key;
    Schedule::line(&Schedule, u64) -> Option<&Fire>;
    Schedule::write(&mut Schedule, Fire, usize) -> u64;
    Schedule::bytes(&Schedule) -> usize;
    Schedule::head(&Schedule) -> Schedule;
    Shard::of(u64, u16) -> Shard;
    ShardSet::new(Arc<str>, u16) -> ShardSet;
    ShardSet::check(&str, u16) -> Result<(), String>;
    ShardSet::check_name(&str) -> Result<(), String>;
    ShardSet::hit(&ShardSet, u64) -> Shard;
    Span::millis(u64) -> Span;
    Span::seconds(u64) -> Span;
    Span::minutes(u64) -> Span;
    Span::hours(u64) -> Span;
    Span::days(u64) -> Span;
    Span::std(Span) -> Duration;
    Span::parse(&str) -> Result<Span, String>;
    Spec::content(&Spec, When) -> Digest;
    Spec::is_content_of(&Task, &Digest, When) -> bool;
    Spec::says_the_same(&Spec, &Spec) -> bool;
    Spec::with_attempts(Spec, u32) -> Spec;
    Spec::retry(&Spec) -> Retry;
    Spec::accept_timeout(&Spec) -> Span;
    Spec::timeout(&Spec) -> Span;
    Spec::encode(&Spec) -> Arc<[u8]>;
    Spec::decode(&[u8]) -> Result<Spec, CodecError>;
    Spec::labels_of(&[u8]) -> Vec<(&str, &str)>;
    Spec::concerns_others(&[u8]) -> bool;
    Spec::waits(&[u8]) -> bool;
    Spec::digest(&[u8], When) -> Digest;
    Spec::check(&Spec) -> Result<(), SpecError>;
    Spec::traced(Spec, &Trace) -> Spec;
    Stage::name(Stage) -> &'static str;
    Stage::parse(&str) -> Option<Stage>;
    Stage::is_final(Stage) -> bool;
    Stage::is_waiting(Stage) -> bool;
    Stage::is_open(Stage) -> bool;
    Stage::decide(Stage, Verb) -> Decision;
    Stage::asks_owner(Stage, Verb) -> bool;
    Target::http(&Target) -> Option<&Http>;
    Target::handler(&Target) -> Option<&str>;
    Target::work(&Target) -> Option<&Work>;
    Target::timeout(&Target) -> Span;
    Task::etag(&Task) -> String;
    Task::parse_etag(&str) -> Option<(Seq, u32)>;
    Task::shard(&Task, u16) -> Shard;
    Template::key(&Template, &Key, Stage) -> Option<Key>;
    Ticket::of(&[u8]) -> Option<Ticket<'_>>;
    Ticket::hash(&Ticket) -> u64;
    Time::plus(Time, Span) -> Time;
    Time::since(Time, Time) -> Span;
    Time::parse(&str) -> Result<Time, String>;
    TraceParent::parse(&str) -> Option<TraceParent>;
    When::resolve(When, Time) -> Time;
    Work::timeout(&Work) -> Span;
    all_that_follow(&Key, &[u8]) -> Vec<Key>;
    check_label(&str, &str) -> Result<(), String>;
    check_lane(&str) -> Result<(), String>;
    check_queue(&str) -> Result<(), String>;
    is_fetched(&[u8]) -> bool;
    is_secret(&str) -> bool;
    proof_with(u64, Time) -> u64;
    queue_hash(&str) -> u64;
    schedule_id(&str) -> Result<Arc<str>, IdError>;
    unmarked(&[u8]) -> Result<&[u8], String>;
    utf8(&[u8]) -> Result<&str, String>;
    without_comma(&[u8]) -> &[u8];
}

constants! {
    Backoff::DEFAULT: Backoff, Event::KINDS: &'static [(u16, &'static str)], Fate::ALL: [Fate; 9],
    HEADERS_MASKED: [&str; 3], Level::TASKS: Level, Level::SCHEDULES: Level, Level::GUARDED: Level,
    Level::DEFAULTS: Level, Level::MEMOS: Level, Level::CALENDARS: Level, Level::QUEUES: Level,
    Level::NEWEST: Level, MASK: &str, MEMOS_HIDDEN: &str, NEEDS_DELAY: &str, RowKind::ALL: &'static [RowKind],
    SIGNING_SECRET: &str, ShardSet::DEFAULT: &'static str, Span::ZERO: Span, Stage::ALL: [Stage; 8],
    TRACEPARENT: &str, TRACESTATE: &str, Time::MAX: Time, Verb::ALL: [Verb; 13],
    limits::ACCEPT_TIMEOUT_DEFAULT: Span, limits::ANSWER_KEPT_BYTES: usize, limits::ANSWER_READ_BYTES: usize,
    limits::APP_BYTES_MAX: usize, limits::AROUND_EXAMINED_MAX: usize, limits::ASSIGN_MAX: usize,
    limits::ATTEMPTS_DEFAULT: u32, limits::ATTEMPTS_MAX: u32, limits::ATTEMPTS_NEW: u32,
    limits::BACKOFF_LIST_MAX: usize, limits::BATCH_BODY_BYTES_MAX: usize, limits::BATCH_BYTES_MAX: usize,
    limits::BATCH_EVENTS_MAX: usize, limits::CALENDARS_MAX: usize, limits::CALENDARS_OBSERVED_MAX: usize,
    limits::CALENDAR_BYTES_MAX: usize, limits::CALENDAR_SPANS_MAX: usize, limits::CATCH_UP_MAX_DEFAULT: u32,
    limits::DECODE_BYTES_MAX: usize, limits::DRAIN_BYTES_MAX: usize, limits::ERROR_BYTES_MAX: usize,
    limits::EVERY_MIN: Span, limits::EXCLUDED_DATES_MAX: usize, limits::EXPRESSIONS_MAX: usize,
    limits::EXPRESSION_BYTES_MAX: usize, limits::FETCH_MAX: usize, limits::FIRES_KEPT: usize,
    limits::FIRES_KEPT_LEAST: usize, limits::FIRES_KEPT_MOST: usize, limits::FIRE_MAX: usize,
    limits::GROUP_TASKS_MAX: u32, limits::HANDLERS_MAX: usize, limits::HANDLER_BYTES_MAX: usize,
    limits::HASHES_KEPT: usize, limits::HASH_EVERY: u64, limits::HEADERS_MAX: usize,
    limits::HEADER_BYTES_MAX: usize, limits::HISTORY_ROWS_MAX: usize, limits::ID_BYTES_MAX: usize,
    limits::INVOKE_ARGS_MAX: usize, limits::INVOKE_BYTES_MAX: usize, limits::JITTER_DEFAULT_MILLI: u32,
    limits::LABELS_MAX: usize, limits::LABEL_BYTES_MAX: usize, limits::LATE_AFTER: Span,
    limits::MEMOS_MAX: usize, limits::MEMO_BYTES_MAX: usize, limits::MISFIRE_DEFAULT: Span,
    limits::NEXT_DAY_RUNS_MAX: usize, limits::NEXT_DAY_WITHIN: i64, limits::OCCURRENCES_ENUMERATED_MAX: u64,
    limits::OCCURRENCES_LISTED_MAX: usize, limits::OUTCOME_GRACE: Span, limits::PACE_DEFAULT: Span,
    limits::PAGE_DEFAULT: usize, limits::PAGE_EXAMINED_MAX: usize, limits::PAGE_MAX: usize,
    limits::PASSED_OVER_MAX: usize, limits::PAST_SHOWN_MAX: usize, limits::PAUSED_APPS_MAX: usize,
    limits::PRIORITY_DEFAULT: u8, limits::PRIORITY_MAX: u8, limits::PRIORITY_STEP: Span,
    limits::PROGRESS_BUCKETS_MAX: usize, limits::PROGRESS_BUCKET_BITS: u32, limits::PROGRESS_BYTES_MAX: usize,
    limits::QUEUE_MAX: usize, limits::REASON_BYTES_MAX: usize, limits::REPLACE_REPEATED_WITHIN: Span,
    limits::RETIRE_MAX: u32, limits::RUNNING_MAX: usize, limits::SCHEDULES_BYTES_MAX: usize,
    limits::SCHEDULES_DELETED_KEPT: usize, limits::SCHEDULES_MAX: usize, limits::SCHEDULE_BYTES_MAX: usize,
    limits::SCHEDULE_GROUP_DEFAULT: &str, limits::SCHEDULE_JITTER_MAX: Span,
    limits::SCHEDULE_NAME_BYTES_MAX: usize, limits::SCHEDULE_TAG_BYTES_MAX: usize, limits::SHARDS_DEFAULT: u16,
    limits::SHARD_FILL_WINDOW: Span, limits::SHARD_SETS_MAX: usize, limits::SHARD_SET_BYTES_MAX: usize,
    limits::SHARD_SET_TOTAL_MAX: u16, limits::SPAN_MAX: Span, limits::START_MAX: usize,
    limits::TASK_BYTES_MAX: usize, limits::TEMPLATES_MAX: usize, limits::TIMEOUT_DEFAULT: Span,
    limits::TIMEOUT_MAX: Span, limits::TRIGGER_MAX: u32, limits::URL_BYTES_MAX: usize,
    limits::VERSIONS_KEPT: usize, limits::VERSIONS_WAITING_MAX: usize, limits::WORKER_BYTES_MAX: usize,
    limits::WORK_TIMEOUT_DEFAULT: Span, limits::WORK_TIMEOUT_MAX: Span,
}
