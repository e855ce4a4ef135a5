/** Fetches tasks from queues and runs them. */

import { once, setMaxListeners } from "node:events";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Attempt } from "./attempt.js";
import { type Client, uuid } from "./client.js";
import { answersEach, Connection, isTransient, REPORT_TRY_TIMEOUT } from "./connection.js";
import type { TaskDefinition } from "./definition.js";
import { toMilliseconds, warnIfLikelySeconds } from "./duration.js";
import { Invalid } from "./errors.js";
import { Extender } from "./extension.js";
import { Handlers, type Middleware } from "./handlers.js";
import type { InvokeHandler, Job, JobHandler, LeasedTask } from "./job.js";
import { logError } from "./log.js";
import type { Duration } from "./models.js";
import { describeError } from "./outcome.js";
import type { ApplyOptions } from "./reconcile.js";
import type { Schedules } from "./schedules.js";
import { Settlements } from "./settlements.js";
import { stopOnSignals } from "./signals.js";
import { withCauses } from "./thrown.js";
import { backoff, pause } from "./transport.js";

const DEFAULT_SLOTS = 10;
const DEFAULT_GRACE = 30_000;
/** How long handlers may clean up after the grace period. */
const CLEANUP_TIME = 5_000;
const LONG_POLL_WAIT = 4_000;
/** Limits one try of a poll, including its wait, so that an unresponsive node delays a task by less than 10 s. */
const POLL_TRY_TIMEOUT = 9_000;
/**
 * The wait of a poll that carries outcomes, which delays only their confirmation. With no wait at all, the server
 * would record them and lease tasks in two writes instead of one.
 */
const CARRYING_POLL_WAIT = 100;
/** Interval between checks for timeouts and for leases that need extending. */
const TICK_INTERVAL = 100;
/** Interval between checks for the end of a shutdown phase. */
const SHUTDOWN_INTERVAL = 5;
/** Bounds the last reports, and deregistration. */
const SHUTDOWN_TIMEOUT = 5_000;
/** The server's limit on the tasks of one poll. */
const LEASES_MAX = 1000;

export interface WorkerOptions {
  /** Maximum number of concurrent tasks; 10 by default. */
  slots?: number | undefined;
  /** Queues to poll in addition to those passed to `on`, for tasks that invoke a method. */
  queues?: string[] | undefined;
  /** How long running tasks may continue after `stop`; 30 s by default. */
  grace?: Duration | undefined;
  /** Signals that stop the worker; SIGTERM and SIGINT by default. Pass `[]` inside a server. */
  signals?: NodeJS.Signals[] | undefined;
  /** Called instead of logging for handler exceptions, results that arrived too late, and failed requests. */
  onError?: ((error: unknown, task?: Job) => void) | undefined;
  /** Called once if the worker stops for good. `run` rejects with the same error after its running tasks have ended. */
  onFailure?: ((error: unknown) => void) | undefined;
}

export interface Health {
  ok: boolean;
  /** True if the worker has stopped for good, but not during an outage. Suits a liveness probe. */
  failed?: boolean;
  /** Why the worker is unhealthy. */
  reason: string | undefined;
  slots: number;
  /** Slots in use, including those of handlers that were told to stop. */
  busy: number;
}

export class Worker {
  /** Unique per process, so that no other worker inherits its leases. */
  readonly id = uuid();
  /** @internal */
  readonly handlers = new Handlers();
  readonly #options: WorkerOptions;
  readonly #grace: number;
  readonly #slots: number;
  readonly #connection: Connection;
  readonly #settlements: Settlements;
  readonly #attempts = new Set<Attempt>();
  /** Attempts whose handlers have returned, and that deregistration will release. */
  readonly #unreleased: Attempt[] = [];
  readonly #declarations: { schedules: Schedules; options: ApplyOptions }[] = [];
  readonly #stop = new AbortController();
  /** The pending poll, which resolves once its tasks have started. */
  #polling: { done: Promise<void>; hasSettlements: boolean } | undefined;
  #running = false;
  /** What stopped the worker. */
  #failure: unknown;
  /** Set while all slots are busy; called when one becomes free. */
  #onSlotFree: (() => void) | undefined;

  constructor(
    readonly client: Client,
    options: WorkerOptions = {},
  ) {
    this.#options = { ...options };
    const grace = options.grace ?? DEFAULT_GRACE;
    warnIfLikelySeconds("grace", grace);
    this.#grace = typeof grace === "string" ? toMilliseconds(grace) : grace;
    this.#slots = options.slots ?? DEFAULT_SLOTS;
    this.#connection = new Connection(client);
    setMaxListeners(0, this.#connection.closed.signal);
    this.#settlements = new Settlements(this.#connection, (error) => this.#reportError(error));
    for (const queue of options.queues ?? []) this.handlers.queues.add(queue);
  }

  /** Registers the handler for a queue. */
  on(queue: string, handler: JobHandler): this {
    this.handlers.addQueue(queue, handler);
    return this;
  }

  /** Registers the handler for tasks that invoke `method`, such as `stock.take`, from any queue. */
  onInvoke(method: string, handler: InvokeHandler): this {
    this.handlers.addMethod(method, handler);
    return this;
  }

  /** Registers the handler for a typed task. Throws if its name, or its queue if it has no name, is taken. */
  handle<Payload>(task: TaskDefinition<Payload>, handler: JobHandler<Payload>): this {
    this.handlers.addTyped(task, handler);
    return this;
  }

  /** Wraps every handler. The first middleware is the outermost. */
  use(middleware: Middleware): this {
    this.handlers.middleware.push(middleware);
    return this;
  }

  /** Registers the handlers of these schedules. */
  serve(schedules: Schedules): this {
    for (const { queue, method, handler } of schedules.functions) {
      this.handlers.queues.add(queue);
      this.onInvoke(method, handler);
    }
    return this;
  }

  /** Like `serve`, and `run` also applies the schedules as soon as the cluster is reachable. */
  declare(schedules: Schedules, options: Pick<ApplyOptions, "revision" | "onWarning"> = {}): this {
    this.#declarations.push({ schedules, options });
    return this.serve(schedules);
  }

  health(): Health {
    const stuck = [...this.#attempts].filter(({ stopped }) => stopped).length;
    let reason = this.#connection.problem;
    if (this.#failure) reason = `the worker has failed: ${describeError(this.#failure)}`;
    else if (!this.#running) reason = "the worker is not running";
    else if (this.#stop.signal.aborted) reason = "the worker is stopping";
    else if (stuck >= this.#slots) reason ??= "every slot is held by a handler that was told to stop";
    const failed = this.#failure !== undefined;
    return { ok: reason === undefined, failed, reason, slots: this.#slots, busy: this.#attempts.size };
  }

  /** Stops fetching tasks. `run` returns once the running tasks have finished or been released. */
  stop(): void {
    this.#stop.abort();
    this.#onSlotFree?.();
  }

  /** Runs until `stop` or one of the `signals`. Throws if the server rejects the worker or a declared schedule. */
  async run(): Promise<void> {
    if (!this.handlers.queues.size) throw new TypeError("the worker has no queue: use `on`, or the option `queues`");
    if (this.#running) throw new TypeError("the worker is already running");
    this.#running = true;
    const restoreSignals = stopOnSignals(this.#options.signals ?? ["SIGTERM", "SIGINT"], () => this.stop());
    const extender = new Extender(this.#connection, this.id, (error) => this.#reportError(error));
    const ticks = setInterval(() => {
      for (const attempt of this.#attempts) {
        if (attempt.stopIfTimedOut()) this.#reportError(attempt.job.signal.reason, attempt.job);
      }
      void extender.extendDue(this.#attempts);
    }, TICK_INTERVAL);
    try {
      const loops = [this.#fetch(), this.#applySchedules()].map((loop) => loop.catch((error) => this.#fail(error)));
      if (!this.#stop.signal.aborted) await once(this.#stop.signal, "abort");
      await this.#shutdown(extender);
      await Promise.all(loops);
      if (this.#failure) throw this.#failure;
    } finally {
      clearInterval(ticks);
      this.#running = false;
      restoreSignals();
    }
  }

  #fail(error: unknown): void {
    // Stopping aborts requests on purpose.
    if (this.#stop.signal.aborted) return;
    this.#failure = error;
    this.stop();
    console.error(`horolog: the worker has failed, and takes no more tasks: ${withCauses(error)}`);
    try {
      this.#options.onFailure?.(error);
    } catch (thrown) {
      console.error("horolog: `onFailure` failed:", withCauses(thrown));
    }
  }

  async #applySchedules(): Promise<void> {
    const { signal } = this.#stop;
    for (const { schedules, options } of this.#declarations) {
      for (let tries = 0; ; tries++) {
        try {
          await schedules.apply(this.#connection, { ...options, signal });
          break;
        } catch (error) {
          if (!isTransient(error)) throw error;
          this.#reportError(error);
          await pause(backoff(tries), signal);
        }
      }
    }
  }

  /** Polls in a loop, requesting one task per free slot. */
  async #fetch(): Promise<void> {
    let request = uuid();
    let carrySettlements = true;
    while (!this.#stop.signal.aborted) {
      const max = Math.min(LEASES_MAX, this.#slots - this.#attempts.size);
      if (max <= 0) {
        await new Promise<void>((resolve) => {
          this.#onSlotFree = resolve;
        });
        await nextTurn();
        continue;
      }
      const settle = carrySettlements ? this.#settlements.take() : [];
      const isLong = !settle.length && !this.#connection.problem;
      // A recovery needs a prompt response.
      const wait = isLong ? LONG_POLL_WAIT : this.#connection.problem ? 0 : CARRYING_POLL_WAIT;
      const body = { worker: this.id, queues: [...this.handlers.queues], max, wait, request, settle };
      const onOutage = (): void => {
        body.wait = 0;
        // On their own, outcomes can be split if they are what a gateway objects to.
        this.#settlements.add(...settle.splice(0));
      };
      const expects = (reply: any): boolean =>
        Array.isArray(reply?.tasks) && (!settle.length || answersEach(reply.settled, settle));
      const tryTimeout = settle.length ? REPORT_TRY_TIMEOUT : POLL_TRY_TIMEOUT;
      const limits = { timeout: isLong ? 2 * tryTimeout : undefined, tryTimeout, onOutage, expects };
      const done = this.#connection.post("/v1/leases", body, limits).then((response) => {
        this.#settlements.confirm(settle, response.settled ?? []);
        for (const task of response.tasks) {
          if (this.#stop.signal.aborted) this.#settlements.add({ lease: task.lease, release: true });
          else void this.#execute(task, response.now);
        }
      });
      this.#polling = { done, hasSettlements: settle.length > 0 };
      try {
        await done.finally(() => {
          this.#polling = undefined;
        });
        request = uuid();
        carrySettlements = true;
        // Quick handlers finish meanwhile, so that the next poll carries their outcomes and refills their slots.
        await nextTurn();
      } catch (error) {
        this.#settlements.add(...settle);
        carrySettlements = false;
        if (error instanceof Invalid && settle.length) continue;
        if (!isTransient(error)) throw error;
        // Keep the `request` id: the retry then returns any tasks that the server already leased.
        this.#reportError(error);
        await pause(backoff(1), this.#stop.signal);
      }
    }
  }

  async #execute(task: LeasedTask, serverTime: number): Promise<void> {
    const attempt = new Attempt(task, serverTime);
    this.#attempts.add(attempt);
    // Start in a later microtask, so that a handler that blocks cannot delay the bookkeeping of its neighbours.
    await undefined;
    const settlement = await this.handlers.run(task, attempt.job, (error) => this.#reportError(error, attempt.job));
    this.#attempts.delete(attempt);
    if (attempt.stopped === "shutdown" && this.#polling) {
      // The pending poll would lease a released task again. Deregistering ends the poll first, then releases it.
      this.#unreleased.push(attempt);
    } else if (attempt.stopped !== "lost" || attempt.revoked) {
      this.#settlements.add(attempt.stopped ? attempt.stoppedSettlement() : settlement);
    }
    this.#onSlotFree?.();
  }

  #reportError(error: unknown, job?: Job): void {
    // Requests in flight are aborted on purpose after deregistration.
    if (this.#connection.closed.signal.aborted) return;
    try {
      (this.#options.onError ?? logError)(error, job);
    } catch (thrown) {
      console.error("horolog: reporting an error failed:", withCauses(thrown));
    }
  }

  /** Waits for running tasks, stops those that exceed the grace period, and deregisters. */
  async #shutdown(extender: Extender): Promise<void> {
    const graceEnd = performance.now() + this.#grace;
    await waitUntil(() => !this.#attempts.size, graceEnd);
    for (const attempt of this.#attempts) attempt.stop("shutdown", "the worker is stopping");
    await waitUntil(() => !this.#attempts.size, performance.now() + CLEANUP_TIME);
    for (const attempt of this.#attempts) {
      if (attempt.stopped === "timeout") this.#settlements.add(attempt.stoppedSettlement());
    }

    const deadline = Math.max(graceEnd, performance.now() + SHUTDOWN_TIMEOUT);
    let reported = false;
    void this.#reportLast(extender, deadline).then(() => {
      reported = true;
    });
    await waitUntil(() => reported, deadline);
    if (!reported) this.#reportError(new Error("timed out reporting the last results; their tasks will run again"));
    try {
      // This ends the pending poll first, and then releases every lease that the worker still holds.
      const limits = { timeout: SHUTDOWN_TIMEOUT, tryTimeout: REPORT_TRY_TIMEOUT };
      await this.#connection.request("DELETE", `/v1/workers/${this.id}`, limits);
    } catch (error) {
      this.#reportError(error);
    }
    this.#connection.closed.abort();
  }

  /** Sends the remaining outcomes, and the final progress of the tasks that deregistration will release. */
  async #reportLast(extender: Extender, deadline: number): Promise<void> {
    const released = [...this.#unreleased, ...this.#attempts].filter(({ stopped }) => stopped === "shutdown");
    await waitUntil(() => released.every(({ extending }) => !extending), deadline);
    for (const attempt of released) attempt.reportAt = 0;
    await extender.extendDue(released);
    if (this.#polling?.hasSettlements) await this.#polling.done.catch(() => {});
    await this.#settlements.flushing;
  }
}

async function waitUntil(condition: () => boolean, deadline: number): Promise<void> {
  while (!condition() && performance.now() < deadline) await pause(SHUTDOWN_INTERVAL);
}
