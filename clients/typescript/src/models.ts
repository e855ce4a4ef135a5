/** Request and response types. Field names match the HTTP API; see docs/reference/api.md. */

/** A `Date`, a string with an offset (`2030-01-01T09:00:00+01:00`), or epoch milliseconds. */
export type Instant = Date | string | number;
/** `250ms`, `10s`, `1h30m`, `1d`, `PT5M`, or milliseconds. */
export type Duration = string | number;

/** Execution options shared by tasks, successors and schedules. */
export interface TaskOptions {
  accept_timeout?: Duration;
  retry?: RetryPolicy;
  labels?: Record<string, string>;
  placement?: Placement;
  on_success?: NextTask;
  on_failure?: NextTask;
}

/** A task to submit. Without `due_at` or `delay` it is due immediately. */
export interface Submission extends TaskOptions {
  app: string;
  /** Defaults to a new UUID. */
  id?: string;
  target: Target;
  due_at?: Instant;
  delay?: Duration;
  expires_at?: Instant;
  /** The group that waits for this task. */
  part_of?: string;
  /** Makes the task a group, which becomes due once this many members have finished. */
  waits_for?: number;
  /**
   * `final` replaces a finished task with the same id, and `always` also an unfinished one. With `always`, a retry by
   * `submitMany` can run the task twice; one by `submit` cannot.
   */
  replace?: "final" | "always";
  /** With `always`, how long repeated submits may postpone the task. */
  max_delay?: Duration;
}

/** Where a task runs: a URL, a handler in a program that embeds a node, or a queue that workers poll. */
export interface Receiver {
  http?: Http;
  /** The method that the handler or worker calls: `bean.method("a", true, 2L, 3D, 4)`. */
  invoke?: string;
  timeout?: Duration;
  queue?: string;
  /** Data for a worker, as an alternative to `invoke`. */
  payload?: unknown;
  /** Fairness key, such as a tenant. Keys are served round-robin and can have limits. */
  key?: string;
  /** 0 to 9, 5 by default; higher runs first. */
  priority?: number;
}

/** The target of a task. */
export interface Target extends Receiver {
  /** Parameters passed along with `invoke`. */
  params?: object;
}

export interface Http {
  url: string;
  /** `POST` by default. */
  method?: string;
  headers?: Record<string, string>;
  /** A string is sent verbatim, anything else as JSON. */
  body?: unknown;
  body_base64?: string;
  timeout?: Duration;
}

export interface RetryPolicy {
  /** Maximum number of attempts, including the first; 10 by default. */
  attempts?: number;
  backoff?: Backoff;
  jitter?: number;
  max_age?: Duration | null;
}

export type Backoff =
  | { fixed: Duration }
  | { linear: { first: Duration; step: Duration; max: Duration } }
  | { exponential: { first: Duration; factor: number; max: Duration } }
  | { list: Duration[] };

export type Placement = "owner" | "round_robin" | "random" | "hash" | "leader" | "broadcast" | { label: string };

/** A successor task, started when another task finishes. */
export interface NextTask extends TaskOptions {
  target: Target;
  app?: string;
  id?: string;
  delay?: Duration;
  part_of?: string;
  waits_for?: number;
}

/** A partial update of a task that has not started. */
export interface Patch {
  due_at?: Instant;
  delay?: Duration;
  expires_at?: Instant;
  accept_timeout?: Duration;
  retry?: RetryPolicy;
  /** `null` removes a label. */
  labels?: Record<string, string | null>;
  placement?: Placement;
  /** Merged into the target. */
  target?: object;
}

export type Stage = "scheduled" | "triggered" | "running" | "accepted" | "retrying" | "done" | "dead" | "cancelled";

/** The current state of a task. */
export interface Task {
  app: string;
  id: string;
  stage: Stage;
  due_at: Date;
  created_at: Date;
  finished_at: Date | null;
  /** Number of attempts started so far. */
  attempt: number;
  outcome: string | null;
  /** What the handler returned, cut to 1 KiB. Set by `get` and `wait` once the task is done. */
  result?: string | null;
  error: string | null;
  shard: number;
  owner: number | null;
  /** Log index of the last change, as a string because it has 64 bits. */
  index: string;
  labels: Record<string, string>;
  target: Target;
  retry: RetryPolicy;
  accept_timeout?: string | null;
  expires_at?: Date | null;
  placement: Placement | null;
  on_success?: NextTask | null;
  on_failure?: NextTask | null;
  part_of?: string | null;
  group?: Group | null;
  /** The submit with `replace: "always"` that will replace this task when its attempt ends. */
  successor?: Record<string, unknown> | null;
  /** What about the task is unlikely to work as intended. */
  warning?: string | null;
}

/** Outcome counts of a group's members. */
export interface Group {
  tasks: number;
  done: number;
  dead: number;
  cancelled: number;
}

/** The timing and options of a schedule; see docs/reference/schedules.md. */
export interface ScheduleDefinition extends TaskOptions {
  /** `group.name` */
  id: string;
  /** What the schedule is for. */
  description?: string;
  target?: ScheduleTarget;
  /** Passed to the target of each run. */
  params?: object;
  /** Additional cron expressions. */
  crons?: string[];
  every?: string;
  at?: Instant;
  /** An IANA name; UTC by default. */
  zone?: string;
  dialect?: "quartz" | "spring" | "unix";
  day_rule?: "cron" | "either";
  dst?: { gap?: "skip" | "after"; overlap?: "once" | "last" | "twice" };
  exclude?: { dates?: string[]; weekdays?: string[] };
  /** Calendars whose days and hours are excluded. */
  calendars?: { except: string[]; then?: "skip" | "next_day" | "previous_day" };
  start?: Instant;
  end?: Instant;
  max_runs?: number;
  /** `schedule` counts the runs of all versions towards `max_runs`. */
  max_runs_scope?: "version" | "schedule";
  /** Runs at once, and then this long after each run has ended. */
  fixed_delay?: Duration;
  delete_when_finished?: boolean;
  /** Pauses the schedule when this many runs in a row are dead. */
  pause_after_failures?: number;
  jitter?: Duration;
  overlap?: "allow" | "skip" | "queue_one" | "queue_all" | "cancel_running";
  queue_max?: number;
  catch_up?: "skip" | "once" | { all: { window: Duration; max?: number; pace?: Duration } };
  misfire?: Duration;
  /** Starts the schedule paused. Has no effect once the schedule exists. */
  paused?: boolean;
  /** Occurrences since this time count as missed. Has no effect once the schedule exists. */
  catch_up_from?: Instant;
}

/** If both `url` and `invoke` are set, the invocation is sent to that URL. */
export interface ScheduleTarget extends Receiver {
  url?: string;
  headers?: Record<string, string>;
}
