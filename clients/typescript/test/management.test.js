import assert from "node:assert/strict";
import { Client, Conflict, Invalid } from "horolog";
import { test } from "./deadline.js";
import { horolog } from "./support.js";

const { client, url: servers, receiver: url } = await horolog();

test("an endpoint can be read, changed and put back", async () => {
  const { endpoints } = client;
  const oauth2 = { token_url: url, client_id: "shop", client_secret: "secret", scopes: ["orders"] };
  const credentials = { headers: { "x-api-key": "secret" }, oauth2 };
  const per_key = { label: "customer", ordered: true };
  await endpoints.put("shop", "crm", { url, rate: "5/s", per_key, statuses: { success: [202] }, credentials });
  const { settings, etag } = await endpoints.get("shop", "crm");
  const changed = await endpoints.put("shop", "crm", { ...settings, concurrency: 4 }, { ifMatch: etag });
  assert.deepEqual(changed.settings, { ...settings, concurrency: 4 });
  await assert.rejects(endpoints.put("shop", "crm", settings, { ifMatch: etag }), Conflict);
  await assert.rejects(endpoints.delete("shop", "crm", { ifMatch: etag }), Conflict);

  const kept = (await endpoints.put("shop", "crm", { url, credentials: { oauth2: null } })).settings.credentials;
  assert.deepEqual([kept?.headers, kept?.oauth2 ?? null], [{ "x-api-key": "***" }, null]);
  assert.ok(!(await endpoints.put("shop", "crm", { url, credentials: null })).settings.credentials);
  const { paused } = await endpoints.pause("shop", "crm", { reason: "migration" });
  assert.deepEqual([paused?.reason, paused?.since instanceof Date], ["migration", true]);
  await assert.rejects(endpoints.delete("shop", ".."), Invalid);
});

test("list follows the pages of endpoints", async () => {
  class SmallPages extends Client {
    /** @override @type {Client["request"]} */
    request(method, path, request) {
      return super.request(method, `${path}${path.includes("?") ? "&" : "?"}limit=2`, request);
    }
  }
  for (const name of "abc") await client.endpoints.put("paged", name, { url: url + name });
  const endpoints = await new SmallPages({ servers }).endpoints.list("paged");
  assert.equal(endpoints.map(({ name }) => name).join(""), "abc");
});

test("a rule can be read, changed and put back", async () => {
  const rules = client.notificationRules;
  const body = { text: "{{text}}", chat: 2n ** 60n };
  const headers = { authorization: "Bearer secret" };
  const muted_until = new Date(Date.now() + 60_000);
  await rules.put("shop", "on-call", { url, failures: 3, cooldown: "1m", muted_until, body, headers });
  const [{ settings, etag }] = await rules.list();
  const changed = await rules.put("shop", "on-call", { ...settings, failures: 5 }, { ifMatch: etag });
  assert.deepEqual([changed.settings, changed.settings.body], [{ ...settings, failures: 5 }, body]);
  await assert.rejects(rules.put("shop", "on-call", settings, { ifMatch: etag }), Conflict);
});
