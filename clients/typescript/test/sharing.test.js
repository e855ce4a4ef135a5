import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { Client, Unavailable, Unknown } from "horolog";
import { test } from "./deadline.js";
import { sendProblem, serve, textOf, until } from "./support.js";

const SHARED = "/v1/tasks/submits";
const taskOf = (/** @type {string} */ id, payload = "") => ({ app: "shop", id, target: { queue: "mail", payload } });
const stored = (/** @type {string} */ id) => ({ id, stage: "scheduled" });

/**
 * Returns a client with two submits in flight, whose server responds to a request only when the test says so.
 * @param {import("node:test").TestContext} t
 */
async function busyClient(t) {
  /** @type {{ path?: string, ids: string[], response: import("node:http").ServerResponse, accept(): void }[]} */
  const requests = [];
  const servers = await serve(t, async (request, response) => {
    const body = JSON.parse(await textOf(request));
    /** @type {string[]} */
    const ids = body.submits?.map((/** @type {any} */ { task }) => task.id) ?? [body.id];
    const reply = body.submits ? { results: ids.map((id) => ({ status: 201, body: stored(id) })) } : stored(body.id);
    const accept = () => response.setHeader("content-type", "application/json").end(JSON.stringify(reply));
    requests.push({ path: request.url, ids, response, accept });
  });
  const client = new Client({ servers, timeout: 60_000 });
  const ended = new AbortController();
  t.after(() => ended.abort());
  for (const id of ["busy-1", "busy-2"]) client.submit(taskOf(id), { signal: ended.signal }).catch(() => {});
  const sent = () => requests.filter(({ ids }) => !ids[0].startsWith("busy"));
  /** Waits for this many further requests, and returns them with the largest first. */
  const take = async (/** @type {number} */ count) => {
    await until(() => sent().length >= count);
    const taken = sent().sort((a, b) => b.ids.length - a.ids.length);
    requests.length = 0;
    return taken;
  };
  return { client, take };
}

test("submits leave while others hang, in requests of limited count and size", async (t) => {
  const { client, take } = await busyClient(t);
  for (const [count, payload, sizes] of /** @type {const} */ ([
    [300, "", [256, 44]],
    [5, "李".repeat(50_000), [3, 2]],
    [2, "x".repeat(256 << 10), [1, 1]],
  ])) {
    const ids = Array.from({ length: count }, (_, n) => `${n}`);
    const calls = ids.map((id) => client.submit(taskOf(id, payload)));
    const requests = await take(sizes.length);
    assert.deepEqual(
      requests.map(({ ids, path }) => [ids.length, path === SHARED]),
      sizes.map((size) => [size, size > 1]),
    );
    for (const { accept } of requests) accept();
    assert.deepEqual(
      (await Promise.all(calls)).map(({ id }) => id),
      ids,
    );
  }
});

test("many callers that submit again at once are spread over two requests", async (t) => {
  const { client, take } = await busyClient(t);
  const submitTwice = (/** @type {number} */ n) =>
    client.submit(taskOf(`${n}`)).then(() => client.submit(taskOf(`${n}`)));
  const calls = Array.from({ length: 32 }, (_, n) => submitTwice(n));
  (await take(1))[0].accept();
  const requests = await take(2);
  assert.deepEqual(
    requests.map(({ ids }) => ids.length),
    [16, 16],
  );
  for (const { accept } of requests) accept();
  await Promise.all(calls);
});

test("a submit that gives up while waiting is never sent", async (t) => {
  const { client, take } = await busyClient(t);
  const controller = new AbortController();
  const cancelled = client.submit(taskOf("cancelled"), { signal: controller.signal });
  const late = client.submit(taskOf("late"), { timeout: 0 });
  const calls = ["a", "b"].map((id) => client.submit(taskOf(id)));
  controller.abort(new Error("never mind"));
  await Promise.all([assert.rejects(cancelled, /never mind/), assert.rejects(late, Unavailable)]);
  const [{ ids, accept }] = await take(1);
  assert.deepEqual(ids, ["a", "b"]);
  accept();
  await Promise.all(calls);
});

test("a submit that gives up in a shared request does not affect the others", async (t) => {
  const { client, take } = await busyClient(t);
  const controller = new AbortController();
  const cancelled = client.submit(taskOf("cancelled"), { signal: controller.signal });
  const late = assert.rejects(client.submit(taskOf("late"), { timeout: 300 }), Unknown);
  const patient = client.submit(taskOf("patient"));
  const [{ accept }] = await take(1);
  controller.abort(new Error("never mind"));
  await Promise.all([assert.rejects(cancelled, /never mind/), late]);
  accept();
  assert.equal((await patient).id, "patient");
});

test("a failed shared request gives each submit its own error", async (t) => {
  const { client, take } = await busyClient(t);
  const calls = ["a", "b"].map((id) => client.submit(taskOf(id)).catch((error) => error));
  sendProblem((await take(1))[0].response, 429, "too-fast", { retry_after: 600 });
  const [a, b] = await Promise.all(calls);
  assert.deepEqual([a.name, b.name, a === b], ["TooFast", "TooFast", false]);
});

test("a success without one result per submit stores nothing", async (t) => {
  const { client, take } = await busyClient(t);
  for (const body of [stored("a"), { results: [{ status: 201, body: stored("a") }] }]) {
    const calls = ["a", "b"].map((id) => client.submit(taskOf(id)).catch((error) => error));
    const headers = { "content-type": "application/json", "retry-after": "600" };
    (await take(1))[0].response.writeHead(200, headers).end(JSON.stringify(body));
    for (const error of await Promise.all(calls)) assert.match(String(error), /^Unknown.*not from horolog/);
  }
});

test("submits go singly, each in its caller's context, for a minute after a refusal", async (t) => {
  const { client, take } = await busyClient(t);
  const caller = new AsyncLocalStorage();
  /** @type {unknown[]} */
  const contexts = [];
  const record = () => contexts.push(caller.getStore());
  const submit = () => Promise.all(["a", "b"].map((id) => caller.run(id, () => client.submit(taskOf(id)))));

  const refused = submit();
  const [shared] = await take(1);
  subscribe("http.client.request.start", record);
  t.after(() => unsubscribe("http.client.request.start", record));
  sendProblem(shared.response, 404, "no-such-path");
  for (const { accept } of await take(2)) accept();
  await refused;
  assert.deepEqual(contexts.filter(Boolean).sort(), ["a", "b"]);

  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 60_000);
  const later = submit();
  const [{ path, accept }] = await take(1);
  assert.equal(path, SHARED);
  accept();
  await later;
});

test("a subclass sees every submit, and its headers are not shared", async (t) => {
  /** @type {unknown[]} */
  const tenants = [];
  const servers = await serve(t, async (request, response) => {
    tenants.push(request.headers.tenant);
    const body = JSON.stringify(stored(JSON.parse(await textOf(request)).id));
    response.writeHead(201, { "content-type": "application/json", etag: '"1-1"' }).end(body);
  });
  class TenantClient extends Client {
    /** @override @type {Client["request"]} */
    async request(method, path, request) {
      const answer = { ...(await super.request(method, path, { ...request, headers: { tenant: "acme" } })) };
      assert.ok(answer.headers instanceof Headers);
      return answer;
    }
  }
  const client = new TenantClient({ servers });
  const tasks = await Promise.all([..."abcde"].map((id) => client.submit(taskOf(id))));
  assert.deepEqual([tenants, tasks.map(({ etag }) => etag)], [Array(5).fill("acme"), Array(5).fill('"1-1"')]);
});
