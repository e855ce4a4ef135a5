/** Typed tasks: one definition enqueues a task and registers its handler. */

import type { CallOptions, Client } from "./client.js";
import { stringify } from "./json.js";
import type { Duration, Submission, Target } from "./models.js";
import type { StandardSchema } from "./schema.js";
import type { TaskRead } from "./task.js";

const METHOD_NAME = /^(?!\p{N})[\p{Alphabetic}\p{N}_$]+(?:\.(?!\p{N})[\p{Alphabetic}\p{N}_$]+)+$/u;

export type EnqueueOptions = Omit<Submission, "app" | "target"> & Pick<Target, "key" | "priority" | "timeout">;

/** Where a task runs, and its default options. */
export interface TaskSettings<Payload> extends Omit<EnqueueOptions, "id" | "due_at" | "expires_at"> {
  app: string;
  queue: string;
  /** A method name such as `mail.send`. Named tasks can share a queue, and their payload must be an object. */
  name?: string;
  /** Validates the payload's JSON before the handler runs, and revives values such as dates. */
  schema?: StandardSchema<Payload>;
}

export function defineTask<Payload>(settings: TaskSettings<Payload>): TaskDefinition<Payload> {
  return new TaskDefinition(settings);
}

export class TaskDefinition<Payload> {
  readonly app: string;
  readonly queue: string;
  readonly name: string | undefined;
  readonly schema: StandardSchema<Payload> | undefined;
  readonly #defaults: EnqueueOptions;

  constructor({ app, queue, name, schema, ...defaults }: TaskSettings<Payload>) {
    if (name !== undefined && !METHOD_NAME.test(name)) throw new TypeError(`"${name}" is not a name such as mail.send`);
    this.app = app;
    this.queue = queue;
    this.name = name;
    this.schema = schema;
    this.#defaults = defaults;
  }

  /** Returns the plain task, for `submitMany` or an `Outbox`. Options override the defaults; labels are merged. */
  submission(payload: Payload, options: EnqueueOptions = {}): Submission {
    const merged = Object.assign({}, this.#defaults, defined(options));
    if (options.due_at !== undefined) merged.delay = options.delay;
    // A default `max_delay` is for upserts, and the server rejects it elsewhere.
    if (merged.replace !== "always") merged.max_delay = options.max_delay;
    if (options.labels) merged.labels = { ...this.#defaults.labels, ...options.labels };
    if (this.name && !stringify(payload ?? null).startsWith("{")) {
      throw new TypeError(`the payload of ${this.name} must be an object`);
    }
    const { key, priority, timeout, ...rest } = merged;
    const content = this.name ? { invoke: `${this.name}()`, params: payload as object } : { payload };
    const target = defined({ queue: this.queue, key, priority, timeout, ...content });
    return Object.assign(defined(rest), { app: this.app, target });
  }

  async enqueue(client: Client, payload: Payload, options?: EnqueueOptions, call?: CallOptions): Promise<TaskRead> {
    return client.submit(this.submission(payload, options), call);
  }

  /** Enqueues the task, replacing the one with the same id. */
  async upsert(
    client: Client,
    payload: Payload,
    options: Omit<EnqueueOptions, "replace"> & { id: string },
    call?: CallOptions,
  ): Promise<TaskRead> {
    if (!options?.id) throw new TypeError("replacing a task needs an `id`");
    return this.enqueue(client, payload, { ...options, replace: "always" }, call);
  }

  /** Runs the task `delay` after the last call with this id, but at most `max_delay` after the first. */
  async debounce(
    client: Client,
    payload: Payload,
    options: Omit<EnqueueOptions, "replace" | "due_at"> & { id: string; delay: Duration },
    call?: CallOptions,
  ): Promise<TaskRead> {
    if (options?.delay === undefined) throw new TypeError("debouncing needs a `delay`");
    return this.upsert(client, payload, options, call);
  }
}

function defined<T extends object>(options: T): T {
  const copy = {} as T;
  for (const name of Object.keys(options) as (keyof T)[]) if (options[name] !== undefined) copy[name] = options[name];
  return copy;
}
