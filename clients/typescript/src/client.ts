/** Submits, reads and updates tasks. */

import { randomUUID } from "node:crypto";
import { inheritedTraceparent } from "./context.js";
import { type EagerResults, startEagerly } from "./eager.js";
import { Endpoints } from "./endpoints.js";
import { errorOf, type HorologError, Invalid, type Problem, Unknown } from "./errors.js";
import { stringifyRequest } from "./json.js";
import type { Patch, Submission } from "./models.js";
import { NotificationRules } from "./notifications.js";
import { describeError } from "./outcome.js";
import { isProblem } from "./response.js";
import { isTask, type TaskRead, taskOf } from "./task.js";
import { backoff, encodeSegment, isRetryable, type Options, pause, type Request, Transport } from "./transport.js";

/** A `/v1/tasks/batch` request is sent once it reaches either of these limits. */
const BATCH_TASKS = 500;
const BATCH_CHARACTERS = 1 << 20;
/** Timeout for one try of a batch request, in milliseconds. */
const BATCH_TIMEOUT = 10_000;
/** The polling interval of `wait` grows from the first value to the second, in milliseconds. */
const POLL_INTERVAL_MIN = 50;
const POLL_INTERVAL_MAX = 2000;

const FINAL_STAGES = new Set(["done", "dead", "cancelled"]);

/** Options of every call: a total timeout in milliseconds, including retries, and an abort signal. */
export type CallOptions = Pick<Request, "timeout" | "signal">;

/** The result for one task of `submitMany`. */
export interface Submitted {
  app: string;
  id: string;
  /** Missing if the task was accepted. */
  error?: HorologError;
}

export interface ClientOptions extends Options {
  /** Returns the current W3C `traceparent` for a submit. Takes precedence over that of the running job. */
  traceparent?: () => string | null | undefined;
}

export class Client extends Transport {
  readonly endpoints = new Endpoints(this);
  readonly notificationRules = new NotificationRules(this);
  readonly #traceparent: ClientOptions["traceparent"];

  constructor(options: ClientOptions = {}) {
    super(options);
    this.#traceparent = options.traceparent;
  }

  #traceHeaders(): Record<string, string> {
    const traceparent = this.#traceparent?.() || inheritedTraceparent.getStore();
    return traceparent ? { traceparent: String(traceparent).trim() } : {};
  }

  async #requestTask(method: string, path: string, request: Request): Promise<TaskRead> {
    return taskOf(await this.request(method, path, { expects: isTask, ...request }));
  }

  /**
   * Submits a task. Idempotent for the same app, id and content, so automatic retries are safe. A failed call can be
   * repeated safely too if the caller supplies the id. Concurrent submits share requests.
   */
  async submit(task: Submission, options: CallOptions = {}): Promise<TaskRead> {
    const body = Object.assign({}, task, { id: task.id ?? uuid() });
    const headers = this.#traceHeaders();
    if (task.replace === "always") headers["idempotency-key"] = uuid();
    const request = Object.assign({}, options, { body, headers, expects: isTask, shareable: true });
    return taskOf(await this.request("POST", "/v1/tasks", request));
  }

  /**
   * Submits any number of tasks in batches, with one result per task in input order. `await` returns all results.
   * `for await` streams them instead, and reads the input only one batch ahead.
   */
  submitMany(
    tasks: Iterable<Submission> | AsyncIterable<Submission>,
    options: CallOptions = {},
  ): EagerResults<Submitted> {
    // The caller may reuse its array before the submits have run.
    const input = Array.isArray(tasks) ? [...tasks] : tasks;
    return startEagerly(this.#submitBatches(input, { ...options, headers: this.#traceHeaders() }));
  }

  async *#submitBatches(
    tasks: Iterable<Submission> | AsyncIterable<Submission>,
    options: Request,
  ): AsyncGenerator<Submitted, void, undefined> {
    let batch: BatchLine[] = [];
    let size = 0;
    for await (const task of tasks) {
      const line = lineOf(task);
      batch.push(line);
      size += line.text.length;
      if (batch.length === BATCH_TASKS || size > BATCH_CHARACTERS) {
        yield* await this.#submitBatch(batch, options);
        [batch, size] = [[], 0];
      }
    }
    if (batch.length) yield* await this.#submitBatch(batch, options);
  }

  async #submitBatch(lines: BatchLine[], options: Request): Promise<Submitted[]> {
    const results = new Map(lines.map((line) => [line, line.error]));
    const deadline = performance.now() + (options.timeout ?? this.timeout);
    for (let tries = 0, pending = lines.filter(({ error }) => !error); pending.length; tries++) {
      const timeout = Math.max(1, deadline - performance.now());
      let responses: (Problem | { status: number })[] = [];
      let fallbackError: HorologError = new Unknown("the response ended before this task's result");
      try {
        const text = pending.map((line) => line.text).join("\n");
        const request = { ...options, timeout, tryTimeout: BATCH_TIMEOUT, lines: text, expects: isBatchResponse };
        const response = await this.request("POST", "/v1/tasks/batch", request);
        responses = response.body as typeof responses;
      } catch (error) {
        if (options.signal?.aborted) throw error;
        fallbackError = error as HorologError;
      }
      pending.forEach((line, index) => {
        const response = responses[index];
        results.set(line, response ? ("type" in response ? errorOf(response) : undefined) : fallbackError);
      });
      pending = pending.filter((line) => isRetryable(results.get(line)));
      const delay = Math.max(backoff(tries), ...pending.map((line) => results.get(line)?.retryAfter ?? 0));
      if (!pending.length || performance.now() + delay >= deadline) break;
      await pause(delay, options.signal);
    }
    return lines.map((line) => {
      const error = results.get(line);
      return { app: line.app, id: line.id, ...(error && { error }) };
    });
  }

  async get(app: string, id: string, options: CallOptions = {}): Promise<TaskRead> {
    return this.#requestTask("GET", pathOf(app, id), options);
  }

  /** Cancels a pending or leased task. No delivery starts after a successful cancellation. */
  async cancel(app: string, id: string, options: CallOptions = {}): Promise<TaskRead> {
    return this.#requestTask("DELETE", pathOf(app, id), options);
  }

  /** Updates a task that has not started. With `ifMatch`, fails unless the task still has that `etag`. */
  async change(
    app: string,
    id: string,
    patch: Patch,
    { ifMatch, ...options }: CallOptions & { ifMatch?: string } = {},
  ): Promise<TaskRead> {
    const headers: Record<string, string> = ifMatch ? { "if-match": ifMatch } : {};
    // If the first try took effect, a retry would fail the precondition.
    const request = { ...options, headers, body: patch, repeatable: !ifMatch };
    return this.#requestTask("PATCH", pathOf(app, id), request);
  }

  /**
   * Completes a task externally, for example after a handler returned `LATER`. `fence` selects the attempt. By default,
   * the attempt fails if there is an `error`.
   */
  async done(
    app: string,
    id: string,
    end: { ok?: boolean; error?: string; result?: unknown; fence?: string } = {},
    options: CallOptions = {},
  ): Promise<TaskRead> {
    const body = { ...end, ok: end.ok ?? !end.error, ...(end.fence && { fence: BigInt(end.fence) }) };
    return this.#requestTask("POST", `${pathOf(app, id)}/done`, { ...options, body });
  }

  /**
   * Waits until a task is done, dead or cancelled. To time out after a minute, pass
   * `{ signal: AbortSignal.timeout(60_000) }`. With a signal, it also waits through an outage.
   */
  async wait(app: string, id: string, options: CallOptions = {}): Promise<TaskRead> {
    const request = { ...options, persistent: true };
    for (let delay = POLL_INTERVAL_MIN; ; delay = Math.min(delay * 1.5, POLL_INTERVAL_MAX)) {
      const task = await this.get(app, id, request).catch((error) => {
        if (!options.signal || !isRetryable(error)) throw error;
      });
      if (task && FINAL_STAGES.has(task.stage)) return task;
      await pause(delay, options.signal);
    }
  }
}

interface BatchLine {
  app: string;
  id: string;
  text: string;
  /** Set if the task cannot be written as JSON. */
  error?: HorologError;
}

function lineOf(task: Submission): BatchLine {
  const [app, id] = [task?.app, task?.id ?? uuid()];
  try {
    return { app, id, text: stringifyRequest(Object.assign({}, task, { id })) };
  } catch (error) {
    // Throwing would lose the results of the earlier batches.
    return { app, id, text: "", error: new Invalid(`cannot be written as JSON: ${describeError(error)}`) };
  }
}

function isBatchResponse(lines: any): boolean {
  return Array.isArray(lines) && lines.every((line) => isProblem(line) || (line?.status < 300 && "index" in line));
}

function pathOf(app: string, id: string): string {
  return `/v1/tasks/${encodeSegment(app)}/${encodeSegment(id)}`;
}

/** Returns a UUIDv7. Time-ordered ids keep new tasks adjacent in the server's store. */
export function uuid(): string {
  const time = Date.now().toString(16).padStart(12, "0");
  // After its version digit, a UUIDv4 has the same layout.
  return `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
}
