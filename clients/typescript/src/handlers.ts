/** A worker's handlers and middleware, and the dispatch of a task to them. */

import { inheritedTraceparent } from "./context.js";
import type { TaskDefinition } from "./definition.js";
import { Snooze } from "./errors.js";
import type { InvokeHandler, Job, JobHandler, LeasedTask } from "./job.js";
import { failure, type Settlement, success } from "./outcome.js";
import { validate } from "./schema.js";

/** Wraps every handler. What it returns or throws becomes the outcome, so return the result of `next()`. */
export type Middleware = (job: Job, next: () => Promise<unknown>) => unknown;

export class Handlers {
  readonly queues = new Set<string>();
  readonly middleware: Middleware[] = [];
  readonly #byQueue = new Map<string, JobHandler>();
  readonly #byMethod = new Map<string, InvokeHandler>();
  /** Handlers of typed tasks, which cannot be replaced. */
  readonly #typed = new WeakSet<InvokeHandler>();

  addQueue(queue: string, handler: JobHandler): void {
    this.#add(this.#byQueue, queue, handler);
    this.queues.add(queue);
  }

  addMethod(method: string, handler: InvokeHandler): void {
    this.#add(this.#byMethod, method, handler);
  }

  addTyped<Payload>({ queue, name, schema }: TaskDefinition<Payload>, handler: JobHandler<Payload>): void {
    const typed: JobHandler = async (job) =>
      handler(schema ? Object.assign(job, { payload: await validate(schema, job.payload) }) : job);
    this.#typed.add(typed);
    if (name) this.addMethod(name, typed);
    else this.addQueue(queue, typed);
    this.queues.add(queue);
  }

  #add(handlers: Map<string, InvokeHandler>, key: string, handler: InvokeHandler): void {
    const existing = handlers.get(key);
    if (existing && (this.#typed.has(existing) || this.#typed.has(handler))) {
      throw new TypeError(`${key} already has a handler`);
    }
    handlers.set(key, handler);
  }

  /** Runs the task's handler inside the middleware. Never rejects. */
  async run(task: LeasedTask, job: Job, onError: (error: unknown) => void): Promise<Settlement> {
    const layer = async (index: number): Promise<unknown> => {
      const middleware = this.middleware[index];
      return middleware ? middleware(job, () => layer(index + 1)) : this.#dispatch(task, job);
    };
    try {
      return success(task.lease, await inheritedTraceparent.run(job.traceparent, layer, 0));
    } catch (thrown) {
      const error = readable(thrown);
      if (!job.signal.aborted && !(error instanceof Snooze)) onError(error);
      return { ...failure(task.lease, error), ...progressOf(job) };
    }
  }

  #dispatch({ invoke, queue }: LeasedTask, job: Job): unknown {
    if (!invoke) {
      const handler = this.#byQueue.get(queue);
      if (!handler) throw new Error(`this worker runs tasks of the queue ${queue} only if they name a method`);
      return handler(job);
    }
    const handler = this.#byMethod.get(invoke.name);
    if (!handler) throw new Error(`this worker has no method ${invoke.name}`);
    return handler(job, ...invoke.arguments.map(({ type, value }) => (type === "long" ? BigInt(value) : value)));
  }
}

/** Replaces a thrown value that cannot even be inspected, such as a revoked proxy. */
function readable(thrown: unknown): unknown {
  try {
    void (thrown instanceof Error && thrown.cause);
    return thrown;
  } catch (error) {
    return new Error("the handler threw a value that cannot be read", { cause: error });
  }
}

/** The job's latest progress, as a field of a settlement or extension. */
export function progressOf(job: Job): { progress?: unknown } {
  return job.reported ? { progress: job.reported.value } : {};
}
