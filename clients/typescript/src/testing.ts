/** Helpers for testing an application without a server. */

import { isDeepStrictEqual } from "node:util";

import { Client, uuid } from "./client.js";
import type { TaskDefinition } from "./definition.js";
import { errorOf, HorologError, type Problem } from "./errors.js";
import { Job, type LeasedTask } from "./job.js";
import { parse, stringify, stringifyRequest } from "./json.js";
import type { Submission } from "./models.js";
import { TEXT_BYTES_MAX } from "./outcome.js";
import type { Answer } from "./response.js";
import { validate } from "./schema.js";
import type { Request } from "./transport.js";
import type { Worker } from "./worker.js";

type Recorded = Submission & { id: string };

/** A client that records submits. Tasks never run, and any other request throws. */
export class FakeClient extends Client {
  readonly #tasks = new Map<string, Recorded>();

  constructor() {
    super({ servers: "http://horolog.invalid" });
  }

  /** Every recorded task, after a round trip through JSON. */
  get submissions(): Recorded[] {
    return [...this.#tasks.values()];
  }

  /** The recorded tasks of a definition, each with the payload that its handler would get. */
  async enqueued<Payload>(task: TaskDefinition<Payload>): Promise<(Recorded & { payload: Payload })[]> {
    const invoke = task.name && `${task.name}()`;
    const matching = this.submissions.filter(
      ({ app, target }) => app === task.app && target.queue === task.queue && target.invoke === invoke,
    );
    return Promise.all(
      matching.map(async (submission) => {
        const json = submission.target.params ?? submission.target.payload ?? null;
        return { ...submission, payload: task.schema ? await validate(task.schema, json) : (json as Payload) };
      }),
    );
  }

  override async request(method: string, path: string, request: Request = {}): Promise<Answer> {
    const headers = new Headers();
    if (method === "POST" && path === "/v1/tasks/batch") {
      const body = (request.lines ?? "").split("\n").map((line) => this.#record(line) ?? { status: 201 });
      return { status: 200, headers, body };
    }
    if (method !== "POST" || path !== "/v1/tasks")
      throw new HorologError(`FakeClient does not support ${method} ${path}`);
    const text = stringifyRequest(request.body);
    const problem = this.#record(text);
    if (problem) throw errorOf(problem);
    const now = Date.now();
    const state = { stage: "scheduled", attempt: 0, due_at: now, created_at: now, finished_at: null, index: 0 };
    return { status: 201, headers, body: { labels: {}, ...state, ...(parse(text) as Recorded) } };
  }

  #record(text: string): Problem | undefined {
    const task = parse(text) as Recorded;
    const key = `${task.app}/${task.id}`;
    const existing = this.#tasks.get(key);
    if (existing && task.replace !== "always" && !isDeepStrictEqual(existing, task)) {
      return {
        type: "/problems/content-differs",
        title: "Conflict",
        status: 409,
        detail: `${key} exists with other content`,
      };
    }
    this.#tasks.set(key, task);
    return undefined;
  }
}

/** What the worker would report to the server. */
export interface Outcome {
  status: "done" | "failed" | "final" | "retry" | "snoozed";
  result?: string;
  error?: string;
  /** The delay of a retry or snooze, in milliseconds. */
  after?: number;
  /** The handler's last progress report. */
  progress?: unknown;
}

/** Runs the worker's handler for a task, with its middleware. An `invoke` target cannot have arguments. */
export async function runHandler(
  worker: Worker,
  task: Submission,
  options: { attempt?: number; progress?: unknown; traceparent?: string; signal?: AbortSignal } = {},
): Promise<Outcome> {
  const { app, id = uuid(), target } = parse(stringify(task)) as Submission;
  if (!target.queue || !worker.handlers.queues.has(target.queue)) {
    throw new TypeError(`the worker does not poll the queue ${target.queue}`);
  }
  const name = target.invoke?.replace(/\(\s*\)$/, "");
  if (name?.includes("(")) throw new TypeError("`runHandler` does not support arguments in `invoke`");
  const now = new Date().toISOString();
  const leased: LeasedTask = {
    lease: "test",
    app,
    id,
    queue: target.queue,
    key: target.key ?? null,
    attempt: options.attempt ?? 1,
    fence: "1",
    due_at: now,
    until: now,
    payload: target.params ?? target.payload ?? null,
    progress: parse(stringify(options.progress ?? null)),
    traceparent: options.traceparent,
    ...(name && { invoke: { name, arguments: [] } }),
  };
  const job = new Job(leased, options.signal ?? new AbortController().signal);
  const { ok, final, retry_after, snooze, ...texts } = await worker.handlers.run(leased, job, () => {});
  const [result, error] = [texts.result, texts.error].map((text) => text && asStored(text));
  const progress = job.reported && { progress: job.reported.value };
  if (snooze !== undefined) return { status: "snoozed", after: snooze, ...progress };
  if (ok !== false) return { status: "done", ...(result !== undefined && { result }), ...progress };
  if (retry_after !== undefined) return { status: "retry", error, after: retry_after, ...progress };
  return { status: final ? "final" : "failed", error, ...progress };
}

/** Cuts text at a character boundary, as the server does. */
function asStored(text: string): string {
  const bytes = Buffer.alloc(TEXT_BYTES_MAX);
  return bytes.toString("utf8", 0, new TextEncoder().encodeInto(text, bytes).written);
}
