import assert from "node:assert/strict";
import { Client, Conflict, Invalid, NotFound, Schedules, TooFast, Unavailable, Unknown } from "horolog";
import { test } from "./deadline.js";
import { sendProblem, serve, textOf } from "./support.js";

const TASK = { app: "shop", target: { http: { url: "http://127.0.0.1:1/" } } };
const TASK_RESPONSE = { app: "shop", id: "a", stage: "done", due_at: "2030-01-01T00:00:00.000Z", index: 1 };

/** @param {import("node:http").ServerResponse} response */
const accept = (response, body = TASK_RESPONSE) => {
  response.writeHead(201, { "content-type": "application/json", etag: '"1-1"' }).end(JSON.stringify(body));
};

test("retries a submit with the same id", async (t) => {
  /** @type {string[]} */
  const ids = [];
  const url = await serve(t, async (request, response) => {
    ids.push(JSON.parse(await textOf(request)).id);
    if (ids.length === 1) request.socket.destroy();
    else if (ids.length === 2) sendProblem(response, 504, "outcome-unknown");
    else if (ids.length === 3) sendProblem(response, 503, "no-leader");
    else accept(response);
  });
  const task = await new Client({ servers: url }).submit(TASK);
  assert.deepEqual(task.due_at, new Date("2030-01-01"));
  assert.equal(ids.length, 4);
  assert.match(ids[0], /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
  assert.equal(new Set(ids).size, 1);
});

test("retries an upsert with the same idempotency key", async (t) => {
  /** @type {unknown[]} */
  const keys = [];
  const url = await serve(t, async (request, response) => {
    if (keys.push(request.headers["idempotency-key"]) === 1) request.socket.destroy();
    else accept(response);
  });
  const client = new Client({ servers: url });
  for (let n = 0; n < 2; n++) await client.submit({ ...TASK, id: "a", replace: "always", max_delay: "1m" });
  assert.ok(keys[0] && keys[0] === keys[1] && keys[1] !== keys[2], String(keys));
});

test("fails over immediately and avoids the failed node", async (t) => {
  let requests = 0;
  const broken = await serve(t, (_, response) => {
    requests++;
    sendProblem(response, 503, "starting", { retry_after: 60 });
  });
  const healthy = await serve(t, (_, response) => accept(response));
  const client = new Client({ servers: [broken, healthy], timeout: 30_000 });
  for (let n = 0; n < 3; n++) await client.get("shop", "a");
  assert.equal(requests, 1);
});

test("honours retry_after", async (t) => {
  /** @type {number[]} */
  const times = [];
  const url = await serve(t, (_, response) => {
    times.push(performance.now());
    if (times.length === 1) sendProblem(response, 429, "too-fast", { retry_after: 1 });
    else accept(response);
  });
  await new Client({ servers: [url, url] }).submit(TASK);
  assert.ok(times[1] - times[0] >= 1000, `${times[1] - times[0]} ms`);
});

test("the timeout stops retries and the error type reflects the outcome", async (t) => {
  const timeout = 300;
  const dead = new Client({ servers: "http://127.0.0.1:1", timeout });
  await assert.rejects(dead.submit(TASK), Unavailable);
  const silent = await serve(t, () => {});
  await assert.rejects(new Client({ servers: silent, timeout }).submit(TASK), Unknown);
  const busy = await serve(t, (_, response) => sendProblem(response, 429, "too-fast", { retry_after: 30 }));
  // The requested delay exceeds this timeout, so the client gives up immediately.
  await assert.rejects(new Client({ servers: busy, timeout: 20_000 }).submit(TASK), (/** @type {any} */ error) => {
    return error instanceof TooFast && error.type === "too-fast" && error.retryAfter === 30_000;
  });
  // The last try was rejected, but the first one may have arrived.
  let tries = 0;
  const interrupted = await serve(t, (request, response) => {
    if (tries++) sendProblem(response, 503, "no-leader", { retry_after: 30 });
    else request.socket.destroy();
  });
  await assert.rejects(new Client({ servers: interrupted, timeout: 20_000 }).submit(TASK), Unknown);
});

test("does not retry permanent errors", async (t) => {
  let tries = 0;
  /** @type {[number, string]} */
  let reply = [409, "content-differs"];
  const url = await serve(t, (_, response) => {
    tries++;
    sendProblem(response, ...reply);
  });
  const client = new Client({ servers: url });
  await assert.rejects(client.submit(TASK), Conflict);
  reply = [422, "invalid"];
  await assert.rejects(client.submit(TASK), Invalid);
  reply = [404, "unknown-task"];
  await assert.rejects(client.get("shop", "a"), NotFound);
  reply = [503, "feature-level"];
  await assert.rejects(client.submit(TASK), Unavailable);
  assert.equal(tries, 4);
  // A conditional update with an unknown outcome must not be retried.
  reply = [504, "outcome-unknown"];
  await assert.rejects(client.change("shop", "a", { delay: "1s" }, { ifMatch: '"1-1"' }), Unknown);
  assert.equal(tries, 5);
  assert.throws(() => new Client({ servers: "127.0.0.1:7400" }), /is not a URL/);
});

test("an abort signal rejects the call with its reason", async (t) => {
  const url = await serve(t, (_, response) => sendProblem(response, 503, "no-leader"));
  const call = new Client({ servers: url }).get("shop", "a", { signal: AbortSignal.timeout(100) });
  await assert.rejects(call, { name: "TimeoutError" });
});

test("resends only the retryable tasks of a batch", async (t) => {
  /** @type {string[][]} */
  const batches = [];
  const url = await serve(t, async (request, response) => {
    const ids = (await textOf(request)).split("\n").map((line) => JSON.parse(line).id);
    batches.push(ids);
    const problem = (/** @type {number} */ status) => ({ type: "/problems/x", title: "x", status, detail: "x" });
    const replies = ids.map((id, at) => {
      if (id === "b") return problem(422);
      return batches.length === 1 && id === "c" ? problem(429) : { status: 201, id, index: at };
    });
    // The connection closes before the last result.
    if (batches.length === 1) replies.pop();
    response.writeHead(200, { "content-type": "application/x-ndjson" });
    response.end(replies.map((reply) => `${JSON.stringify(reply)}\n`).join(""));
  });
  const results = [];
  for await (const result of new Client({ servers: url }).submitMany(
    ["a", "b", "c", "d"].map((id) => ({ ...TASK, id })),
  )) {
    results.push(`${result.id} ${result.error?.name ?? "accepted"}`);
  }
  assert.deepEqual(results, ["a accepted", "b Invalid", "c accepted", "d accepted"]);
  assert.deepEqual(batches, [
    ["a", "b", "c", "d"],
    ["c", "d"],
  ]);
});

test("preserves 64-bit integers in both directions", async (t) => {
  let sent = "";
  const long =
    '{"app":"shop","id":"a","index":9007199254740993,"target":{"http":{"body":{"n":9007199254740993,"t":"9007199254740993","f":0.1234567890123456789}}}}';
  const url = await serve(t, async (request, response) => {
    sent = await textOf(request);
    response.writeHead(200, { "content-type": "application/json" }).end(long);
  });
  const client = new Client({ servers: url });
  const task = await client.submit({ ...TASK, id: "a", target: { http: { url: "x", body: { n: 2n ** 60n } } } });
  assert.match(sent, /"n":1152921504606846976}/);
  assert.equal(task.index, "9007199254740993");
  assert.deepEqual(task.target.http?.body, { n: 9007199254740993n, t: "9007199254740993", f: 0.12345678901234568 });
  await client.done("shop", "a", { fence: "9007199254740993" });
  assert.match(sent, /"fence":9007199254740993/);
});

test("wait with a signal outlasts an outage", async (t) => {
  let requests = 0;
  const servers = await serve(t, (_, response) =>
    ++requests <= 3 ? sendProblem(response, 503, "no-leader", { retry_after: 60 }) : accept(response),
  );
  await assert.rejects(new Client({ servers }).wait("shop", "a"), Unavailable);
  const task = await new Client({ servers }).wait("shop", "a", { signal: new AbortController().signal });
  assert.equal(task.stage, "done");
});

test("done with an error is a failure", async (t) => {
  /** @type {boolean[]} */
  const sent = [];
  const servers = await serve(t, async (request, response) => {
    sent.push(JSON.parse(await textOf(request)).ok);
    accept(response);
  });
  await new Client({ servers }).done("shop", "a", { error: "export failed" });
  await new Client({ servers }).done("shop", "a");
  assert.deepEqual(sent, [false, true]);
});

test("apply rejects an unknown option", async () => {
  const client = new Client({ servers: "http://127.0.0.1:1" });
  await assert.rejects(new Schedules("shop").apply(client, /** @type {any} */ ({ dry_run: true })), /`dry_run`/);
});
