import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { format } from "node:util";
import { Client, Final, Retry, Worker } from "horolog";
import { test } from "./deadline.js";
import { sendProblem, serve, textOf, until } from "./support.js";

/** Lease duration. The client subtracts one second as a safety margin. */
const LEASE = 6000;

/**
 * Starts a mock queue server with these tasks and records its requests. `override` can replace a response.
 * @param {import("node:test").TestContext} t
 * @param {object[]} tasks
 * @param {(path: string, body: any, socket: import("node:net").Socket) => object | undefined} [override]
 */
async function queue(t, tasks, override = () => undefined) {
  /** @type {{ path: string, body: any }[]} */
  const requests = [];
  const waiting = [...tasks];
  const url = await serve(t, async (request, response) => {
    const path = `${request.method} ${request.url}`;
    const body = JSON.parse((await textOf(request)) || "{}");
    requests.push({ path, body });
    const until = new Date(Date.now() + LEASE).toISOString();
    const states = (body.settle ?? body.leases ?? []).map((/** @type {any} */ { lease }) => ({
      lease,
      until,
      stage: "x",
    }));
    let reply = override(path, body, request.socket);
    if (path === "POST /v1/leases") {
      const tasks = waiting.splice(0, body.max).map((task, n) => ({
        ...{ lease: `${requests.length}.${n}`, app: "shop", id: "a", queue: "mail", attempt: 1, fence: "1", until },
        ...{ due_at: until, payload: {}, progress: null },
        ...task,
      }));
      if (!tasks.length) await sleep(Math.min(body.wait, 50));
      reply ??= { settled: states, tasks };
    }
    response.setHeader("content-type", "application/json").end(JSON.stringify(reply ?? { leases: states }));
  });
  /** @type {(Error & { job?: string })[]} */
  const errors = [];
  const onError = (/** @type {any} */ error, /** @type {any} */ job) =>
    errors.push(Object.assign(error, { job: job?.id }));
  const client = new Client({ servers: url });
  const worker = new Worker(client, { slots: 2, grace: 3000, onError });
  const settled = () =>
    requests.flatMap(({ path, body }) => (path.endsWith("extend") ? [] : (body.settle ?? body.leases ?? [])));
  return { client, worker, requests, errors, settled };
}

test("settles each task once with its handler's outcome", async (t) => {
  const invoke = {
    name: "stock.take",
    arguments: [
      { type: "text", value: "nails" },
      { type: "long", value: "3" },
    ],
  };
  const { worker, settled, requests, errors } = await queue(t, [
    { lease: "done", payload: { n: 1 } },
    { lease: "large", payload: { n: 2 } },
    { lease: "circular", payload: { n: 6 } },
    { lease: "failed", payload: { n: 3 } },
    { lease: "final", payload: { n: 4 } },
    { lease: "retry", payload: { n: 5 } },
    { lease: "invoke", invoke },
    { lease: "nobody", invoke: { ...invoke, name: "other.take" } },
  ]);
  worker.onInvoke("stock.take", (_, article, count) => `${count} ${article} ${typeof count}`);
  worker.on("mail", async (job) => {
    const { n } = job.payload;
    // Truncation must not leave half a character.
    if (n === 2) return `x${"😀".repeat(5000)}`;
    if (n === 6) {
      const cycle = {};
      return Object.assign(cycle, { self: cycle });
    }
    if (n === 3) {
      assert.throws(() => job.report("x".repeat(5000)), /at most 4096/);
      job.report(17);
      throw new Error("no");
    }
    if (n === 4) throw new Final("never");
    if (n === 5) throw new Retry("later", 1500);
    return { n };
  });
  const running = worker.run();
  while (settled().length < 8) await sleep(5);
  worker.stop();
  await running;
  assert.deepEqual(
    settled().sort((a, b) => a.lease.localeCompare(b.lease)),
    [
      { lease: "circular", result: "[object Object]" },
      { lease: "done", result: '{"n":1}' },
      { lease: "failed", ok: false, error: "no", progress: 17 },
      { lease: "final", ok: false, error: "never", final: true },
      { lease: "invoke", result: "3 nails bigint" },
      { lease: "large", result: `x${"😀".repeat(511)}\ufffd` },
      { lease: "nobody", ok: false, error: "this worker has no method other.take" },
      { lease: "retry", ok: false, error: "later", retry_after: 1500 },
    ],
  );
  assert.equal(errors.length, 4);
  // A poll that was in flight when the worker stopped may arrive after the DELETE.
  const withoutPolls = requests.filter(({ path, body }) => path !== "POST /v1/leases" || body.settle?.length);
  assert.equal(withoutPolls.at(-1)?.path, `DELETE /v1/workers/${worker.id}`);
});

test("reports outcomes in requests that the server accepts", async (t) => {
  for (const [count, result] of /** @type {const} */ ([
    [1100, undefined],
    [200, "\0".repeat(1024)],
  ])) {
    const { client, requests, settled } = await queue(t, Array(count).fill({}));
    const started = new EventEmitter().setMaxListeners(0);
    const worker = new Worker(client, { slots: count, signals: [] });
    const running = worker.on("mail", () => once(started, "all").then(() => result)).run();
    await until(() => worker.health().busy === count);
    started.emit("all");
    await until(() => settled().length === count);
    worker.stop();
    await running;
    for (const { body } of requests) {
      assert.ok((body.settle ?? body.leases ?? []).length <= 1000 && JSON.stringify(body).length <= 1 << 20);
    }
  }
});

test("extends a lease and sends progress until the lease is lost", async (t) => {
  let extended = 0;
  const { worker, requests, settled, errors } = await queue(t, [{ lease: "a", id: "long" }], (path, { leases }) => {
    if (!path.endsWith("extend") || ++extended < 3) return undefined;
    return {
      leases: leases.map((/** @type {any} */ { lease }) => ({ lease, lost: "it was cancelled", revoked: true })),
    };
  });
  const start = performance.now();
  /** @type {Promise<string>} */
  const reason = new Promise((resolve) => {
    worker.on("mail", async (job) => {
      job.report({ row: 400 });
      await once(job.signal, "abort");
      resolve(job.signal.reason.message);
      throw new Error("stopped");
    });
  });
  const running = worker.run();
  assert.equal(await reason, "it was cancelled");
  worker.stop();
  await running;
  assert.ok(performance.now() - start < 2 * LEASE);
  const extensions = requests.filter(({ path }) => path.endsWith("extend")).map(({ body }) => body.leases);
  assert.deepEqual(extensions, [[{ lease: "a", progress: { row: 400 } }], [{ lease: "a" }], [{ lease: "a" }]]);
  assert.deepEqual([settled(), errors], [[{ lease: "a", release: true }], []]);
});

test("reuses the request id after a lost response", async (t) => {
  let fetches = 0;
  const { worker, requests, settled } = await queue(t, [{ lease: "a" }, { lease: "b" }], (path, _, socket) => {
    if (path === "POST /v1/leases" && ++fetches === 1) socket.destroy();
    return undefined;
  });
  worker.on("mail", () => {});
  const running = worker.run();
  while (fetches < 3) await sleep(5);
  worker.stop();
  await running;
  const ids = requests.filter(({ path }) => path === "POST /v1/leases").map(({ body }) => body.request);
  assert.equal(ids[0], ids[1]);
  assert.notEqual(ids[1], ids[2]);
  assert.equal(settled().length, 0);
});

test("releases tasks that exceed the grace period on shutdown", async (t) => {
  const { worker, settled, errors, requests } = await queue(t, [
    { lease: "quick" },
    { lease: "slow", payload: { slow: true } },
  ]);
  let started = 0;
  worker.on("mail", async ({ payload, signal }) => {
    started++;
    await sleep(payload.slow ? 60_000 : 100, undefined, { signal });
  });
  const running = worker.run();
  while (started < 2) await sleep(5);
  process.emit("SIGTERM");
  await running;
  assert.deepEqual(settled(), [{ lease: "quick" }, { lease: "slow", release: true }]);
  assert.ok(requests.some(({ path }) => path === `DELETE /v1/workers/${worker.id}`));
  assert.deepEqual(errors, []);
  assert.equal(process.listenerCount("SIGTERM"), 0);
});

test("a rejected worker fails loudly", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const url = await serve(t, (_, response) => sendProblem(response, 401, "unauthorized"));
  const onFailure = t.mock.fn();
  const worker = new Worker(new Client({ servers: url }), { onError: () => {}, onFailure }).on("mail", () => {});
  assert.equal(worker.health().failed, false);
  await assert.rejects(worker.run(), { name: "Denied" });
  assert.match(worker.health().reason ?? "", /^the worker has failed: Denied/);
  assert.deepEqual([worker.health().failed, onFailure.mock.callCount()], [true, 1]);
  assert.match(log.mock.calls[0].arguments[0], /the worker has failed.*it is unauthorized/);
  await assert.rejects(new Worker(new Client()).run(), /has no queue/);
});

test("logs a failure with all its causes, but no requested retry", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const { client, settled } = await queue(t, [{ id: "later" }, { id: "broken" }]);
  const worker = new Worker(client, { signals: [] }).on("mail", ({ id }) => {
    if (id === "later") throw new Retry("busy", "1m");
    throw [1, 2, 3, 4, 5].reduce((cause, n) => new Error(`layer ${n}`, { cause }), new Error("the root"));
  });
  const running = worker.run();
  await until(() => settled().length === 2);
  worker.stop();
  await running;
  assert.equal(log.mock.callCount(), 1);
  assert.match(log.mock.calls[0].arguments[0], /attempt 1 of shop\/broken.*layer 5.*layer 2.*the root\n +at /s);
});

test("logs and stores nothing that is attached to an error", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const attached = { code: "E_HTTP", config: { headers: { authorization: "Bearer SECRET" } }, body: "card=SECRET" };
  const failed = Object.assign(new Error("status 404"), attached);
  const circular = new Error("status 404");
  circular.cause = new Error("again", { cause: circular });
  const thrown = [
    failed,
    new Error("wrapped", { cause: failed }),
    new Error("status 404", { cause: attached }),
    new AggregateError([new Error("first"), failed]),
    { message: "status 404", ...attached },
    { error: failed },
    [failed],
    circular,
  ];
  const tasks = thrown.map((_, n) => ({ id: String(n) }));
  const { client, settled } = await queue(t, tasks);

  const worker = new Worker(client, { signals: [] }).on("mail", ({ id }) => Promise.reject(thrown[Number(id)]));
  const running = worker.run();
  await until(() => settled().length === thrown.length);
  worker.stop();
  await running;

  const entries = log.mock.calls.map((call) => format(...call.arguments));
  assert.doesNotMatch(entries.join() + JSON.stringify(settled()), /SECRET/);
  assert.equal(entries.length, thrown.length);
  for (const entry of entries) assert.match(entry, /status 404/);
  assert.match(entries[0], /worker\.test\.js.*E_HTTP/s);
});

test("logs at most 100 errors of one failure", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const { client, settled } = await queue(t, [{ id: "many" }]);
  const errors = Array.from({ length: 200 }, (_, n) => new Error(`part ${n + 1}`));

  const worker = new Worker(client, { signals: [] }).on("mail", () => Promise.reject(new AggregateError(errors)));
  const running = worker.run();
  await until(() => settled().length === 1);
  worker.stop();
  await running;

  const [entry] = log.mock.calls[0].arguments;
  assert.match(entry, /part 99\n.*further errors/s);
  assert.doesNotMatch(entry, /part 100/);
});
