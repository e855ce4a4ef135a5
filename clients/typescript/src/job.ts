/** A leased task, as handlers see it. */

import { parse, stringify } from "./json.js";

export const PROGRESS_MAX = 4096;

/** Runs a task. Up to 1 KiB of the return value is stored with the task; throwing fails the attempt. */
export type JobHandler<Payload = any> = (job: Job<Payload>) => unknown;
/** Runs a task that invokes a method. A 64-bit argument (`2L`) is passed as a `bigint`. */
export type InvokeHandler = (job: Job, ...args: any[]) => unknown;

/** A method invocation, `bean.method(…)`. A `long` is encoded as a string. */
interface Invocation {
  name: string;
  arguments: { type: "text" | "bool" | "int" | "long" | "double"; value: any }[];
}

/** A leased task as the server returns it. */
export interface LeasedTask {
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
  timeout?: string;
  traceparent?: string | null;
  run_of?: { schedule: string; planned: string };
}

/** A task leased by this worker. */
export class Job<Payload = any> {
  readonly app: string;
  readonly id: string;
  readonly queue: string;
  readonly key: string | null;
  readonly attempt: number;
  /** Fencing token, which increases with every attempt. A 64-bit integer as a string: compare `BigInt(fence)`. */
  readonly fence: string;
  readonly due_at: Date;
  /** The task's payload, or its `params` if it invokes a method. */
  readonly payload: Payload;
  /** The last progress reported by the previous attempt. */
  readonly progress: any;
  /** The schedule id, if the task is a run of a schedule. */
  readonly schedule: string | undefined;
  readonly planned_at: Date | undefined;
  /** The W3C trace context of the submit. Tasks that the handler submits inherit it. */
  readonly traceparent: string | undefined;
  /** Aborted when the worker loses the task: it was cancelled, it timed out, or the worker is stopping. */
  readonly signal: AbortSignal;
  /** @internal */
  reported: { value: unknown } | undefined;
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
    this.traceparent = task.traceparent ?? undefined;
    this.signal = signal;
  }

  /** Reports progress to operators and the next attempt: any JSON up to 4 KiB, sent within a second. */
  report(progress: unknown): void {
    const text = stringify(progress ?? null);
    const size = Buffer.byteLength(text);
    if (size > PROGRESS_MAX) throw new RangeError(`progress is ${size} bytes; at most ${PROGRESS_MAX} are allowed`);
    // A copy, so that later changes to the object cannot make it unsendable.
    this.unsent = { value: parse(text) };
    this.reported = this.unsent;
  }
}
