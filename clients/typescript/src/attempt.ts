/** One running handler and its lease. Times are on the monotonic clock. */

import { toMilliseconds } from "./duration.js";
import { progressOf } from "./handlers.js";
import { Job, type LeasedTask } from "./job.js";
import { failure, type Settlement } from "./outcome.js";

export type StopCause = "timeout" | "lost" | "shutdown";

export class Attempt {
  readonly job: Job;
  until = 0;
  extendAt = 0;
  reportAt = 0;
  extending = false;
  /** Why the handler was told to stop. A lost lease overrides the other causes. */
  stopped: StopCause | undefined;
  /** The lease is lost, but counts against the queue's concurrency limits until it is released. */
  revoked = false;
  readonly #controller = new AbortController();
  readonly #deadline: number;

  constructor(
    readonly task: LeasedTask,
    serverTime: number,
  ) {
    this.job = new Job(task, this.#controller.signal);
    this.#deadline = performance.now() + (task.timeout ? toMilliseconds(task.timeout) : Number.POSITIVE_INFINITY);
    this.renew(task.until, serverTime);
  }

  /** `serverTime` is truncated to whole seconds, so one second is subtracted to be safe. */
  renew(until: string, serverTime: number): void {
    const remaining = Math.max(0, Date.parse(until) - serverTime - 1000);
    this.until = performance.now() + remaining;
    this.extendAt = performance.now() + remaining / 3;
  }

  stop(cause: StopCause, reason: string): void {
    if (!this.stopped || cause === "lost") this.stopped = cause;
    this.#controller.abort(new Error(reason));
  }

  /** Returns whether this call has stopped the handler. */
  stopIfTimedOut(): boolean {
    if (this.stopped || performance.now() < this.#deadline) return false;
    this.stop("timeout", `timed out after ${this.task.timeout}`);
    return true;
  }

  /** What to report instead of the handler's outcome once it was told to stop. */
  stoppedSettlement(): Settlement {
    const { lease } = this.task;
    if (this.stopped === "timeout") return { ...failure(lease, this.job.signal.reason), ...progressOf(this.job) };
    return { lease, release: true, ...(this.stopped === "shutdown" && progressOf(this.job)) };
  }
}
