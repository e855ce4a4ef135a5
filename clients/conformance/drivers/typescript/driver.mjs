/** The conformance driver of the TypeScript client; see ../../README.md for the protocol. */

import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, defineTask, Final, HorologError, Outbox, Retry, Schedules, Snooze, Worker } from "horolog";

/** @type {AsyncLocalStorage<string | undefined>} */
const trace = new AsyncLocalStorage();
const client = new Client({ traceparent: () => trace.getStore() });
const emit = (/** @type {string} */ event, fields = {}) => console.log(JSON.stringify({ event, ...fields }));

/** @type {import("horolog").StandardSchema<{ to: string, count: number }>} */
const schema = {
  "~standard": {
    validate: (/** @type {any} */ value) => {
      if (typeof value?.to !== "string") return { issues: [{ path: ["to"], message: "expected a string" }] };
      if (!Number.isInteger(value.count)) return { issues: [{ path: ["count"], message: "expected an integer" }] };
      return { value: { to: value.to, count: value.count } };
    },
  },
};

/** @type {Record<string, string>} */
const ERRORS = {
  Invalid: "invalid",
  Denied: "denied",
  NotFound: "not_found",
  Conflict: "conflict",
  TooFast: "too_fast",
  Unavailable: "unavailable",
  Unreachable: "unavailable",
  Unknown: "unknown",
};

/** @param {unknown} error */
function failureOf(error) {
  if (!(error instanceof HorologError)) throw error;
  return { error: ERRORS[error.name], type: error.type };
}

/** @param {Promise<import("horolog").TaskRead>} call */
const resultOf = (call) => call.then(({ id, stage, etag }) => ({ id, stage, etag }), failureOf);

/**
 * Runs the command's action on endpoints or rules.
 * @type {(resources: any, command: any, settings: object, summarize: (read: any) => object) => Promise<void>}
 */
async function manage(resources, { action, app, name }, settings, summarize) {
  const act = async () => {
    if (action === "list") return (await resources.list(app)).map((/** @type {any} */ each) => each.name);
    const read = await (action === "put" ? resources.put(app, name, settings) : resources[action](app, name));
    return action === "put" || action === "get" ? summarize(read) : null;
  };
  emit("managed", { result: await act().catch(failureOf) });
}

/** @param {any} command */
function mail({ app, queue, name }) {
  return defineTask({ app, queue, name: name ?? undefined, schema, retry: { attempts: 3 } });
}

/** @param {any} command */
function schedulesOf({ owner, queue, schedules: crons, paused, catch_up_from, end }) {
  const schedules = new Schedules(owner);
  for (const [id, cron] of Object.entries(crons)) {
    schedules.every(cron, { id, queue, paused, catch_up_from, end }, ({ schedule }) => emit("scheduled", { schedule }));
  }
  return schedules;
}

/** @type {Record<string, (step: any, job: import("horolog").Job) => unknown>} */
const steps = {
  return: ({ value }) => value,
  fail: ({ message }) => Promise.reject(new Error(message)),
  final: ({ message }) => Promise.reject(new Final(message)),
  retry: ({ ms }) => Promise.reject(new Retry("retry", ms ?? Number.POSITIVE_INFINITY)),
  snooze: ({ ms, progress }, job) => {
    if (progress !== undefined) job.report(progress);
    throw new Snooze(ms);
  },
  crash: () => Promise.reject(Object.assign(Object.create(null), { reason: "boom" })),
  unsendable: (/** @type {{ kind: "huge" | "nan" | "cycle" | "malformed" }} */ { kind }) => {
    const cycle = { self: {} };
    cycle.self = cycle;
    return { huge: "x".repeat(3_000_000), nan: Number.NaN, cycle, malformed: "a\ud800b" }[kind];
  },
  block: async ({ file }) => {
    while (!existsSync(file)) await sleep(20);
  },
  hog: ({ ms }) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms),
  await_stop: async ({ ms }, job) => {
    if (!job.signal.aborted) await once(job.signal, "abort");
    emit("stopped", { id: job.id });
    await sleep(ms ?? 0);
    job.report("cleaned");
  },
  submit: async ({ id, queue }, { app }) => void (await client.submit({ app, id, target: { queue } })),
};

/** @type {(handler: import("horolog").JobHandler) => import("horolog").JobHandler} */
const announced = (handler) => async (job) => {
  emit("start", { id: job.id, attempt: job.attempt, progress: job.progress, traceparent: job.traceparent ?? null });
  try {
    return await handler(job);
  } finally {
    emit("end", { id: job.id });
  }
};

/** @param {any} command */
async function work({ app, queue, slots, grace_ms, typed, middleware, declare }) {
  const onFailure = (/** @type {unknown} */ error) => emit("failed", { message: String(error) });
  const worker = new Worker(client, { slots, grace: grace_ms, onFailure });
  for (const name of middleware ? ["outer", "inner"] : []) {
    worker.use((_, next) => {
      emit("before", { name });
      return next().finally(() => emit("after", { name }));
    });
  }
  for (const name of typed ?? []) {
    worker.handle(
      mail({ app, queue, name }),
      announced(({ payload }) => ({ name, ...payload })),
    );
  }
  if (!typed) {
    worker.on(
      queue,
      announced((job) => {
        const step = job.payload.steps[job.attempt - 1] ?? job.payload.steps.at(-1);
        return steps[step.do](step, job);
      }),
    );
  }
  if (declare) worker.declare(schedulesOf(declare), { revision: declare.revision ?? undefined });
  /** @type {boolean | undefined} */
  let previous;
  const watchHealth = () => {
    const { ok } = worker.health();
    if (ok !== previous) emit("health", { ok });
    previous = ok;
  };
  watchHealth();
  setInterval(watchHealth, 10);
  try {
    await worker.run();
  } catch (error) {
    emit("error", { message: String(error) });
    process.exitCode = 1;
  }
  watchHealth();
  // A handler that ignores the stop signal would keep the process alive.
  process.stdout.write("", () => process.exit());
}

/** @type {Record<string, (command: any) => Promise<void>>} */
const commands = {
  submit_many: async ({ app, queue, ids }) => {
    await client.submitMany(ids.map((/** @type {string} */ id) => ({ app, id, target: { queue } })));
    emit("ok");
  },
  enqueue: async (command) => {
    const { id, to, count, upsert, debounce_ms: delay, max_delay_ms } = command;
    const [task, payload] = [mail(command), { to, count }];
    await trace.run(command.traceparent, () => {
      if (delay != null) return task.debounce(client, payload, { id, delay, max_delay: max_delay_ms ?? undefined });
      return upsert ? task.upsert(client, payload, { id }) : task.enqueue(client, payload, { id });
    });
    emit("ok");
  },
  submit_each: async ({ app, tasks, timeout_ms: timeout }) => {
    const submit = (/** @type {any} */ { id, queue, payload, delay_ms: delay, replace, traceparent }) =>
      trace.run(traceparent, () => client.submit({ app, id, delay, replace, target: { queue, payload } }, { timeout }));
    emit("submitted", { results: await Promise.all(tasks.map(submit).map(resultOf)) });
  },
  get: async ({ app, id, timeout_ms: timeout }) => {
    emit("found", { result: await resultOf(client.get(app, id, { timeout })) });
  },
  endpoint: ({ url, concurrency, ...command }) =>
    manage(client.endpoints, command, { url, concurrency }, ({ settings: { url, concurrency }, paused }) => ({
      url,
      concurrency,
      paused: paused !== null,
    })),
  rule: ({ url, failures, ...command }) =>
    manage(client.notificationRules, command, { url, failures }, ({ settings: { url, failures } }) => ({
      url,
      failures,
    })),
  outbox: async (command) => {
    let recorded = {};
    const task = mail(command).submission({ to: command.to, count: command.count }, { delay: command.delay_ms });
    const id = await new Outbox({ dialect: "sqlite" }).enqueue((statement, parameters) => {
      recorded = { statement, parameters };
    }, task);
    emit("sql", { ...recorded, id });
  },
  wait: async ({ app, id }) => {
    const { stage, result } = await client.wait(app, id);
    emit("task", { stage, result });
  },
  apply: async (command) => {
    const options = { revision: command.revision ?? undefined, dryRun: command.dry_run };
    const changes = await schedulesOf(command).apply(client, options);
    emit("applied", { changes: Object.fromEntries(changes.map(({ id, change }) => [id, change])) });
  },
  worker: async (command) => void work(command).catch((error) => emit("error", { message: String(error) })),
};

emit("ready");
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  await commands[command.command](command).catch((error) => emit("error", { message: String(error) }));
}
