import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { horolog } from "./support.js";

const run = promisify(execFile);
const { url, client, receiver } = await horolog();
const project = await mkdtemp(join(tmpdir(), "horolog-readme-"));
after(() => rm(project, { recursive: true }));

const readme = await readFile(new URL("../README.md", import.meta.url), "utf8");
const [submit, work] = [...readme.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) =>
  code.replaceAll("http://127.0.0.1:7400", url).replaceAll("http://127.0.0.1:7450/", receiver),
);
const env = { ...process.env, HOROLOG_SERVER: url };

test("the examples work in an empty project", async () => {
  const client = fileURLToPath(new URL("..", import.meta.url));
  const { stdout: packed } = await run("npm", ["pack", "--ignore-scripts", "--json", "--pack-destination", project], {
    cwd: client,
  });
  await run("npm", ["install", "--prefer-offline", "--no-audit", `./${JSON.parse(packed)[0].filename}`], {
    cwd: project,
  });
  await writeFile(join(project, "submit.mjs"), submit);
  const { stdout } = await run("node", ["submit.mjs"], { cwd: project, env });
  assert.match(stdout, /^[0-9a-f-]{36} is done\n$/);
});

test("the example worker runs a task and stops on SIGTERM", async () => {
  await writeFile(join(project, "worker.mjs"), work);
  const worker = spawn("node", ["worker.mjs"], { cwd: project, env, stdio: ["ignore", "pipe", "inherit"] });
  let output = "";
  worker.stdout.setEncoding("utf8").on("data", (text) => {
    output += text;
  });
  const { id } = await client.submit({ app: "shop", target: { queue: "mail", payload: { to: "a@example.org" } } });
  assert.equal((await client.wait("shop", id, { signal: AbortSignal.timeout(60_000) })).stage, "done");
  worker.kill("SIGTERM");
  assert.deepEqual(await once(worker, "close"), [0, null]);
  assert.match(output, /shop.report.*create/);
  assert.match(output, /to a@example.org/);
});
