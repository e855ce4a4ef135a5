import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { format } from "node:util";
import { serve as serveHono } from "@hono/node-server";
import expressServer from "express";
import fastifyServer from "fastify";
import { Hono } from "hono";
import { Client, express, Final, fastify, hono, LATER, NotVerified, Retry, Snooze, verify } from "horolog";
import { Webhook } from "standardwebhooks";
import { test } from "./deadline.js";
import { serve } from "./support.js";

const SPEC = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const OTHER = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

for (const [secret, id, time, body, signature] of /** @type {const} */ ([
  [
    SPEC,
    "msg_p5jXN8AQM9LWM0D4loKWxJek",
    1614265330,
    '{"test": 2432232314}',
    "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
  ],
  [SPEC, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, "", "v1,v48jdbgvh29KJz2Qc+ghw8G6vG3nAKnujWBg8oM/62A="],
  [SPEC, "task_00112233445566ff_1", 1767225600, '{"order":20}', "v1,wePBLRZB79+TcHDvbyShphhsVgzQ/utefGkQvwGxPRs="],
  [OTHER, "task_00112233445566ff_1", 1767225600, '{"order":20}', "v1,7Iftp7p8ksMMIJqVmovtfCrMEXpkbrGxXaQVtjg3Zlw="],
])) {
  test(`verifies signature ${signature}`, (t) => {
    t.mock.timers.enable({ apis: ["Date"], now: time * 1000 });
    const headers = {
      "Webhook-Id": id,
      "webhook-timestamp": String(time),
      "webhook-signature": `v1,AAAA ${signature}`,
    };
    assert.equal(verify(headers, body, secret).text(), body);
    // Secret rotation.
    assert.equal(verify(new Headers(headers), Buffer.from(body), ["whsec_AAAA", secret]).text(), body);
    assert.throws(() => verify(headers, `${body} `, secret), NotVerified);
    assert.throws(() => verify(headers, body, "whsec_AAAA"), NotVerified);
    assert.throws(() => verify(headers, body, []), /at least one secret/);
    t.mock.timers.setTime((time + 301) * 1000);
    assert.throws(() => verify(headers, body, secret), /too old/);
  });
}

/** Returns the headers that the cluster sends for an attempt with this fencing token. */
function signed(body = "", fence = "1", secret = SPEC) {
  const now = new Date();
  const id = "task_00112233445566ff_1";
  return {
    "webhook-id": id,
    "webhook-timestamp": String(Math.floor(now.getTime() / 1000)),
    "webhook-signature": new Webhook(secret).sign(id, now, body),
    "horolog-app": "shop",
    "horolog-task": "order-20",
    "horolog-attempt": "2",
    "horolog-due": "2030-01-01T00:00:00.000Z",
    "horolog-fence": fence,
    "horolog-node": "3",
    "content-type": "application/json",
  };
}

/** @type {import("horolog").CallHandler} */
const handler = (call) => {
  const { order } = call.json();
  if (order === "later") return LATER;
  if (order === "final") throw new Final("no such order");
  if (order === "retry") throw new Retry("busy", 1500);
  if (order === "snooze") throw new Snooze(1500);
  if (order === "response") return new Response("no", { status: 502 });
  return { id: call.id, attempt: call.attempt, due: call.due_at, order };
};
/** @type {import("horolog").ReceiverOptions} */
const options = { secrets: [OTHER, SPEC], fence: true };

/** @type {Record<string, (t: import("node:test").TestContext) => Promise<string>>} */
const frameworks = {
  express: async (t) => {
    const app = expressServer();
    app.post("/hook", express(options, handler));
    app.use(expressServer.json());
    app.post("/other", (request, response) => void response.send(request.body.order));
    return serve(t, app);
  },
  fastify: async (t) => {
    const app = fastifyServer();
    app.register(fastify("/hook", options, handler));
    app.post("/other", async (request) => /** @type {any} */ (request.body).order);
    t.after(() => app.close());
    return app.listen({ port: 0, host: "127.0.0.1" });
  },
  hono: async (t) => {
    const app = new Hono();
    app.post("/hook", hono(options, handler));
    app.post("/other", async (context) => context.text((await context.req.json()).order));
    const server = serveHono({ fetch: app.fetch, port: 0, hostname: "127.0.0.1" });
    t.after(() => server.close());
    await once(server, "listening");
    return `http://127.0.0.1:${/** @type {any} */ (server.address()).port}`;
  },
};

for (const [name, start] of Object.entries(frameworks)) {
  test(`${name} accepts only signed webhooks and maps handler outcomes to responses`, async (t) => {
    const url = await start(t);
    const post = async (/** @type {string} */ body, /** @type {Record<string, string>} */ headers, path = "/hook") => {
      const response = await fetch(url + path, { method: "POST", headers, body });
      return { status: response.status, headers: response.headers, text: await response.text() };
    };
    // Whitespace that re-serialized JSON would not have.
    const body = '{ "order" :  "ö" }';
    const accepted = await post(body, signed(body, "5"));
    assert.equal(accepted.status, 200);
    assert.deepEqual(JSON.parse(accepted.text), {
      id: "order-20",
      attempt: 2,
      due: "2030-01-01T00:00:00.000Z",
      order: "ö",
    });
    assert.equal((await post(`${body} `, signed(body, "6"))).status, 401);
    assert.equal((await post(body, { "content-type": "application/json" })).status, 401);
    assert.equal((await post(body, signed(body, "4"))).status, 409);
    assert.equal((await post(body, signed(body, "5"))).status, 200);
    for (const [order, status] of Object.entries({ later: 202, final: 410, retry: 503, snooze: 503, response: 502 })) {
      const body = JSON.stringify({ order });
      const response = await post(body, signed(body, "7"));
      assert.equal(response.status, status);
      assert.equal(response.headers.get("retry-after"), status === 503 ? "2" : null);
      assert.equal(response.headers.get("horolog-snooze"), order === "snooze" ? "1500ms" : null);
    }
    // Other routes still get parsed bodies.
    assert.equal((await post(body, { "content-type": "application/json" }, "/other")).text, "ö");
  });
}

test("reports a body that was already parsed", async (t) => {
  const app = expressServer();
  app.use(expressServer.json());
  app.post("/hook", express(options, handler));
  t.mock.method(console, "error", () => {});
  const response = await fetch(`${await serve(t, app)}/hook`, { method: "POST", headers: signed("{}"), body: "{}" });
  assert.equal(response.status, 500);
  assert.match(await response.text(), /before `express.json\(\)`/);
});

test("a caller that disconnects mid-body does not reject the Express handler", async (t) => {
  const receive = express(options, handler);
  let handled;
  const url = await serve(t, (request, response) => {
    handled = receive(request, response);
    socket.destroy();
  });
  const socket = connect(Number(new URL(url).port), "127.0.0.1");
  socket.write("POST /hook HTTP/1.1\r\nhost: test\r\ncontent-length: 100\r\n\r\n{");
  await once(socket, "close");
  assert.ok(handled);
  await handled;
});

test("accepts a lower fencing token from a new task with the id of a purged one", async (t) => {
  const url = await serve(
    t,
    express({ secrets: null, fence: true }, () => {}),
  );
  const post = async (/** @type {string} */ message, /** @type {string} */ fence) =>
    (await fetch(url, { method: "POST", headers: { ...signed("", fence), "webhook-id": message } })).status;
  assert.deepEqual([await post("task_1", "9"), await post("task_1", "1"), await post("task_2", "1")], [200, 409, 200]);
});

test("submits continue the trace of the webhook", async (t) => {
  const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
  const servers = await serve(t, (request, response) => {
    response
      .setHeader("content-type", "application/json")
      .end(JSON.stringify({ id: request.headers.traceparent, stage: "scheduled" }));
  });
  const submit = async () => (await new Client({ servers }).submit({ app: "shop", target: { queue: "mail" } })).id;
  const url = await serve(t, express({ secrets: null }, submit));
  assert.equal(await (await fetch(url, { method: "POST", headers: { traceparent } })).text(), traceparent);
});

test("warns at startup about an unusable secret", (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  /** @type {any[]} */
  const unusable = [undefined, "", "whsec_!!!", []];
  for (const secrets of [...unusable, SPEC, null]) express({ secrets }, handler);
  assert.equal(warn.mock.callCount(), unusable.length);
});

test("logs a failed handler's stack, but nothing that is attached to its error", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const failed = Object.assign(new Error("status 404"), { headers: { authorization: "Bearer SECRET" } });
  const receive = express({ secrets: null }, () => Promise.reject(failed));

  const response = await fetch(await serve(t, receive), { method: "POST", body: "{}" });

  const entry = format(...log.mock.calls[0].arguments);
  assert.match(entry, /status 404\n +at /);
  assert.doesNotMatch(entry + (await response.text()), /SECRET/);
});
