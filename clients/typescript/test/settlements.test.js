import assert from "node:assert/strict";
import { Client, Invalid, Snooze, Worker } from "horolog";
import { test } from "./deadline.js";
import { horolog } from "./support.js";

const { url } = await horolog();

/** Rejects every request that contains a snooze or the result `bad`, as an older server or a proxy would. */
class RejectingClient extends Client {
  /** @override @type {Client["request"]} */
  async request(method, path, request) {
    if (/"snooze":|"result":"bad"/.test(JSON.stringify(request?.body ?? null))) throw new Invalid("rejected");
    return super.request(method, path, request);
  }
}

test("a rejected settlement fails alone, and a rejected snooze becomes a retry", async (t) => {
  const client = new RejectingClient({ servers: url });
  const ids = ["good", "bad", "snooze"];
  await client.submitMany(
    ids.map((id) => ({ app: "shop", id, target: { queue: "mail" }, retry: { attempts: id === "snooze" ? 2 : 1 } })),
  );
  const worker = new Worker(client, { signals: [], onError: () => {} }).on("mail", ({ id, attempt }) => {
    if (id === "snooze" && attempt === 1) throw new Snooze(10);
    return id;
  });
  const running = worker.run();
  t.after(() => {
    worker.stop();
    return running;
  });
  const signal = AbortSignal.timeout(60_000);
  const tasks = await Promise.all(ids.map((id) => client.wait("shop", id, { signal })));
  assert.deepEqual(
    tasks.map(({ stage }) => stage),
    ["done", "dead", "done"],
  );
  assert.match(tasks[1].error ?? "", /rejected the outcome/);
});
