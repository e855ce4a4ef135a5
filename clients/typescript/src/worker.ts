/** Fetches tasks from queues and runs them. */

import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { type Client, uuid } from "./client.js";
import { Final, HorologError, Retry } from "./errors.js";
import { formatResult, stringify } from "./json.js";
import type { Schedules } from "./schedules.js";
import { isRetryable, type Request } from "./transport.js";

const DEFAULT_SLOTS = 10;
const DEFAULT_GRACE = 30_000;
/** Long-poll timeout of a request for tasks. */
const LONG_POLL_WAIT = 20_000;
/** Interval between checks for leases that need extending. */
const LEASE_CHECK_INTERVAL = 250;
/** Minimum interval between progress reports for one task. */
const PROGRESS_INTERVAL = 1000;
/** How long results are batched while a long poll is pending. */
const FLUSH_DELAY = 5;
/** The server truncates results and errors to this length. */
const RESULT_MAX = 1024;
const PROGRESS_MAX = 4096;
/** Timeout of a request on top of its long-poll wait. Also bounds deregistration. */
const REQUEST_TIMEOUT = 5_000;
/** Maximum number of leases in one request. */
const LEASES_MAX = 1000;

export interface WorkerOptions {
  /** Maximum number of concurrent tasks; 10 by default. */
  slots?: number;
  /** Queues to poll in addition to those passed to `on`, for tasks that invoke a method. */
  queues?: string[];
  /** How long running tasks may continue after `stop`, in milliseconds; 30 s by default. */
  grace?: number;
  /** Signals that stop the worker; SIGTERM and SIGINT by default. */
  signals?: NodeJS.Signals[];
  /** Called for handler exceptions, results that arrived too late, and unreachable servers. */
  onError?: (error: unknown, task?: Job) => void;
}

/** Runs a task. Up to 1 KiB of the return value is stored with the task; throwing fails the attempt. */
export type JobHandler = (job: Job) => unknown;
/** Runs a task that invokes a method. A 64-bit argument (`2L`) is passed as a `bigint`. */
export type InvokeHandler = (job: Job, ...args: any[]) => unknown;

/** A method invocation, `bean.method(…)`. A `long` is encoded as a string. */
interface Invocation {
  name: string;
  arguments: { type: "text" | "bool" | "int" | "long" | "double"; value: any }[];
}

/** A leased task as the server returns it. */
interface LeasedTask {
  lease: string;
  app: string;
  id: string;
  queue: string;
  key: string | null;
  attempt: number;
  fence: string;
  due_at: string;
  payload: any;
  invoke?: Invocation;
  progress: any;
  until: string;
  run_of?: { schedule: string; planned: string };
}

/** The outcome of a lease, as reported to the server. */
interface Settlement {
  lease: string;
  ok?: false;
  result?: string;
  error?: string;
  retry_after?: number;
  final?: true;
  release?: true;
  progress?: unknown;
}

/** A task leased by this worker. */
export class Job {
  readonly app: string;
  readonly id: string;
  readonly queue: string;
  readonly key: string | null;
  readonly attempt: number;
  /** Fencing token, which increases with every attempt. A 64-bit integer as a string: compare `BigInt(fence)`. */
  readonly fence: string;
  readonly due_at: Date;
  /** The task's payload, or its `params` if it invokes a method. */
  readonly payload: any;
  /** The last progress reported by the previous attempt. */
  readonly progress: any;
  /** The schedule id, if the task is a run of a schedule. */
  readonly schedule: string | undefined;
  readonly planned_at: Date | undefined;
  /** Aborted when the worker loses the task: it was cancelled, it timed out, or the worker is stopping. */
  readonly signal: AbortSignal;
  /** @internal */
  unsent: { value: unknown } | undefined;

  /** @internal */
  constructor(task: LeasedTask, signal: AbortSignal) {
    this.app = task.app;
    this.id = task.id;
    this.queue = task.queue;
    this.key = task.key;
    this.attempt = task.attempt;
    this.fence = task.fence;
    this.due_at = new Date(task.due_at);
    this.payload = task.payload;
    this.progress = task.progress;
    this.schedule = task.run_of?.schedule;
    this.planned_at = task.run_of && new Date(task.run_of.planned);
    this.signal = signal;
  }

  /** Reports progress to operators and the next attempt: any JSON up to 4 KiB, sent within a second. */
  report(progress: unknown): void {
    const size = Buffer.byteLength(stringify(progress));
    if (size > PROGRESS_MAX) throw new RangeError(`progress is ${size} bytes; at most ${PROGRESS_MAX} are allowed`);
    this.unsent = { value: progress };
  }
}

/** The lease of a running task. Times are on the monotonic clock. */
interface ActiveLease {
  job: Job;
  controller: AbortController;
  until: number;
  extendAt: number;
  reportAt: number;
}

export class Worker {
  /** Unique per process, so that no other worker inherits its leases. */
  readonly id = uuid();
  readonly #handlers = new Map<string, JobHandler>();
  readonly #methods = new Map<string, InvokeHandler>();
  readonly #queues: Set<string>;
  readonly #active = new Map<string, ActiveLease>();
  /** `#stop` is aborted to stop fetching tasks, `#deregistered` after deregistration. */
  readonly #stop = new AbortController();
  readonly #deregistered = new AbortController();
  readonly #options: Required<Omit<WorkerOptions, "queues">>;
  #settlements: Settlement[] = [];
  #flushing: Promise<void> | undefined;
  /** Set while all slots are busy; called when one becomes free. */
  #onSlotFree: (() => void) | undefined;

  constructor(
    readonly client: Client,
    { queues = [], ...options }: WorkerOptions = {},
  ) {
    this.#queues = new Set(queues);
    const onError = (error: unknown, job?: Job) => console.error(job ? `${job.app}/${job.id}:` : "horolog:", error);
    this.#options = { slots: DEFAULT_SLOTS, grace: DEFAULT_GRACE, signals: ["SIGTERM", "SIGINT"], onError, ...options };
  }

  /** Registers the handler for a queue. */
  on(queue: string, handler: JobHandler): this {
    this.#queues.add(queue);
    this.#handlers.set(queue, handler);
    return this;
  }

  /** Registers the handler for tasks that invoke `method`, such as `stock.take`, from any queue. */
  onInvoke(method: string, handler: InvokeHandler): this {
    this.#methods.set(method, handler);
    return this;
  }

  /** Registers the handlers of these schedules. */
  serve(schedules: Schedules): this {
    for (const { queue, method, handler } of schedules.functions) {
      this.#queues.add(queue);
      this.onInvoke(method, handler);
    }
    return this;
  }

  /** Stops fetching tasks. `run` returns once the running tasks have finished or been released. */
  stop(): void {
    this.#stop.abort();
    this.#notifySlotFree();
  }

  /** Runs until `stop`, SIGTERM or SIGINT. Throws if the server rejects the worker, as for an invalid token. */
  async run(): Promise<void> {
    if (!this.#queues.size) throw new TypeError("the worker has no queue: use `on`, or the option `queues`");
    const stop = () => this.stop();
    for (const signal of this.#options.signals) process.on(signal, stop);
    const ticks = setInterval(() => void this.#extend(), LEASE_CHECK_INTERVAL);
    try {
      let rejection: unknown;
      const fetching = this.#fetch().catch((error) => {
        rejection = error;
        this.stop();
      });
      if (!this.#stop.signal.aborted) await once(this.#stop.signal, "abort");
      await this.#shutdown();
      await fetching;
      if (rejection) throw rejection;
    } finally {
      clearInterval(ticks);
      for (const signal of this.#options.signals) process.off(signal, stop);
    }
  }

  /** Polls in a loop, requesting one task per free slot. */
  async #fetch(): Promise<void> {
    let request = uuid();
    while (!this.#stop.signal.aborted) {
      const free = Math.min(LEASES_MAX, this.#options.slots - this.#active.size);
      if (free <= 0) {
        await new Promise<void>((resolve) => {
          this.#onSlotFree = resolve;
        });
        continue;
      }
      const settle = this.#settlements.splice(0, LEASES_MAX);
      // Results need prompt confirmation, so only a request without results long-polls.
      const wait = settle.length ? 0 : LONG_POLL_WAIT;
      const body = { worker: this.id, queues: [...this.#queues], max: free, wait, request, settle };
      try {
        const response = await this.#post("/v1/leases", body, {
          timeout: 2 * wait || undefined,
          tryTimeout: wait + REQUEST_TIMEOUT,
        });
        request = uuid();
        this.#reportLateResults(response.settled);
        for (const task of response.tasks as LeasedTask[]) this.#start(task, response.now);
      } catch (error) {
        for (const settlement of settle) this.#queueSettlement(settlement);
        if (this.#stop.signal.aborted) return;
        if (!(error instanceof HorologError && isRetryable(error))) throw error;
        // Keep the `request` id: the retry then returns any tasks that the server already leased.
        this.#reportError(error);
      }
    }
  }

  #start(task: LeasedTask, now: number): void {
    if (this.#stop.signal.aborted) {
      this.#queueSettlement({ lease: task.lease, release: true });
      return;
    }
    const controller = new AbortController();
    const job = new Job(task, controller.signal);
    const active = { job, controller, until: 0, extendAt: 0, reportAt: 0 };
    updateExpiry(active, task.until, now);
    this.#active.set(task.lease, active);
    void this.#execute(task, job).then((settlement) => {
      // Discard the result if the lease was lost in the meantime.
      if (this.#active.delete(task.lease)) this.#queueSettlement(settlement);
    });
  }

  async #execute(task: LeasedTask, job: Job): Promise<Settlement> {
    const { lease, invoke } = task;
    try {
      const result = await (invoke ? this.#invoke(invoke, job) : this.#handler(task.queue)(job));
      return result === undefined ? { lease } : { lease, result: sanitize(formatResult(result)) };
    } catch (error) {
      if (!job.signal.aborted) this.#reportError(error, job);
      const message = sanitize(error instanceof Error ? error.message : String(error));
      // Pass unsent progress on to the next attempt.
      const progress = job.unsent && { progress: job.unsent.value };
      const failed: Settlement = { lease, ok: false, error: message, ...progress };
      if (error instanceof Final) return { ...failed, final: true };
      return error instanceof Retry ? { ...failed, retry_after: Math.max(0, Math.ceil(error.after)) } : failed;
    }
  }

  #handler(queue: string): JobHandler {
    const handler = this.#handlers.get(queue);
    if (!handler) throw new Error(`this worker does tasks of the queue ${queue} only if they name a method`);
    return handler;
  }

  #invoke(invoke: Invocation, job: Job): unknown {
    const handler = this.#methods.get(invoke.name);
    if (!handler) throw new Error(`this worker has no method ${invoke.name}`);
    return handler(job, ...invoke.arguments.map(({ type, value }) => (type === "long" ? BigInt(value) : value)));
  }

  /** Queues a result. It goes with the next poll if that comes soon, otherwise in a separate request. */
  #queueSettlement(settlement: Settlement): void {
    this.#settlements.push(settlement);
    this.#notifySlotFree();
    this.#flushing ??= this.#flush();
  }

  async #flush(): Promise<void> {
    await sleep(FLUSH_DELAY);
    while (this.#settlements.length && !this.#deregistered.signal.aborted) {
      const leases = this.#settlements.splice(0, LEASES_MAX);
      try {
        this.#reportLateResults((await this.#post("/v1/leases/settle", { leases })).leases);
      } catch (error) {
        this.#reportError(error);
        if (error instanceof HorologError && isRetryable(error)) this.#settlements.push(...leases);
      }
    }
    this.#flushing = undefined;
  }

  #reportLateResults(leases: { lease: string; lost?: string }[]): void {
    for (const { lease, lost } of leases) {
      if (lost) this.#reportError(new Error(`the result of lease ${lease} arrived too late: ${lost}`));
    }
  }

  /** Extends leases that are a third elapsed or have progress to report, and abandons lost ones. */
  async #extend(): Promise<void> {
    const now = performance.now();
    const due = [...this.#active].filter(
      ([, active]) => active.extendAt <= now || (active.job.unsent && active.reportAt <= now),
    );
    if (!due.length) return;
    const leases = due.map(([lease, active]) => {
      const { unsent } = active.job;
      active.job.unsent = undefined;
      active.extendAt = Number.POSITIVE_INFINITY;
      active.reportAt = now + PROGRESS_INTERVAL;
      return { lease, ...(unsent && { progress: unsent.value }) };
    });
    const timeout = Math.max(LEASE_CHECK_INTERVAL, Math.min(...due.map(([, active]) => active.until)) - now);
    try {
      const response = await this.#post("/v1/leases/extend", { worker: this.id, leases }, { timeout });
      for (const { lease, until, lost } of response.leases as { lease: string; until?: string; lost?: string }[]) {
        const active = this.#active.get(lease);
        if (active && until) updateExpiry(active, until, response.now);
        else if (active) this.#abandon(lease, lost ?? "the lease is lost");
      }
    } catch (error) {
      this.#reportError(error);
      for (const [lease, active] of due) {
        if (active.until <= performance.now()) this.#abandon(lease, "the lease could not be extended");
        else active.extendAt = 0;
      }
    }
  }

  /** Aborts a task and drops its lease. Another worker may now run the task. */
  #abandon(lease: string, reason: string): void {
    this.#active.get(lease)?.controller.abort(new Error(reason));
    this.#active.delete(lease);
    this.#notifySlotFree();
  }

  #reportError(error: unknown, job?: Job): void {
    // Requests in flight are aborted on purpose after deregistration.
    if (!this.#deregistered.signal.aborted) this.#options.onError(error, job);
  }

  #notifySlotFree(): void {
    this.#onSlotFree?.();
    this.#onSlotFree = undefined;
  }

  /** Waits for running tasks, releases those that exceed the grace period, and deregisters. */
  async #shutdown(): Promise<void> {
    const deadline = performance.now() + this.#options.grace;
    while (this.#active.size && performance.now() < deadline) await sleep(FLUSH_DELAY);
    for (const lease of [...this.#active.keys()]) {
      this.#abandon(lease, "the worker is stopping");
      this.#queueSettlement({ lease, release: true });
    }
    const remaining = Math.max(REQUEST_TIMEOUT, deadline - performance.now());
    const timedOut = sleep(remaining, "late", { ref: false });
    if (this.#flushing && (await Promise.race([this.#flushing, timedOut])) === "late") {
      this.#reportError(new Error("timed out reporting the last results; their tasks will run again"));
    }
    try {
      // Deregistering also releases any tasks that a pending long poll has leased in the meantime.
      await this.client.request("DELETE", `/v1/workers/${this.id}`, { timeout: REQUEST_TIMEOUT });
    } catch (error) {
      this.#reportError(error);
    }
    this.#deregistered.abort();
  }

  /** Sends a POST and returns the response body, with the server's time as `now`. */
  async #post(path: string, body: unknown, limits: Pick<Request, "timeout" | "tryTimeout"> = {}): Promise<any> {
    const response = await this.client.request("POST", path, { body, signal: this.#deregistered.signal, ...limits });
    return { ...(response.body as object), now: Date.parse(response.headers.get("date") ?? "") || Date.now() };
  }
}

/**
 * Sets the expiry and renewal times. `until` and `now` are server times; `now` is truncated to whole seconds, so one
 * second is subtracted to be safe.
 */
function updateExpiry(active: ActiveLease, until: string, now: number): void {
  const remaining = Math.max(0, Date.parse(until) - now - 1000);
  active.until = performance.now() + remaining;
  active.extendAt = performance.now() + remaining / 3;
}

/** Truncates and repairs text. One malformed string would make the server reject the whole batch of results. */
function sanitize(text: string): string {
  return text.slice(0, RESULT_MAX).toWellFormed();
}
