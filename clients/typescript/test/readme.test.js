import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { test } from "./deadline.js";
import { horolog, until } from "./support.js";

const run = promisify(execFile);
const { url, client } = await horolog();
const project = await mkdtemp(join(tmpdir(), "horolog-readme-"));
after(() => rm(project, { recursive: true }));

const readme = await readFile(new URL("../README.md", import.meta.url), "utf8");
const [work, web, testing, outbox, management] = [...readme.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) => code);
const env = { ...process.env, HOROLOG_SERVER: url, PORT: "0" };

/** @type {(t: import("node:test").TestContext, code: string) => Promise<{ child: import("node:child_process").ChildProcess, output: () => string }>} */
const start = async (t, code) => {
  await writeFile(join(project, "example.mjs"), code);
  const child = spawn("node", ["example.mjs"], { cwd: project, env, stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill("SIGKILL"));
  let output = "";
  child.stdout.setEncoding("utf8").on("data", (text) => {
    output += text;
  });
  return { child, output: () => output };
};

test("the examples work in an empty project", async () => {
  const folder = fileURLToPath(new URL("..", import.meta.url));
  const { stdout: packed } = await run("npm", ["pack", "--ignore-scripts", "--json", "--pack-destination", project], {
    cwd: folder,
  });
  await run("npm", ["install", "--prefer-offline", "--no-audit", `./${JSON.parse(packed)[0].filename}`], {
    cwd: project,
  });
  await run("node", ["--input-type=module", "-e", testing], { cwd: project });
  const { stdout } = await run("node", ["--input-type=module", "-e", outbox], { cwd: project });
  assert.match(stdout, /^INSERT INTO "outbox".*due_at/s);
  await run("node", ["--input-type=module", "-e", management], { cwd: project, env });
  assert.equal((await client.endpoints.get("shop", "crm")).settings.rate, "50/s");
});

test("the example worker applies its schedule, runs a task and stops on SIGTERM", async (t) => {
  const { child, output } = await start(t, work);
  await until(() => output().includes("to a@example.org"));
  child.kill("SIGTERM");
  assert.deepEqual(await once(child, "close"), [0, null]);
  await client.request("GET", "/v1/schedules/shop.report");
});

test("the example web application becomes healthy and stops on SIGTERM", async (t) => {
  const { child, output } = await start(t, web);
  await until(output);
  await until(async () => (await fetch(`http://127.0.0.1:${Number(output())}`)).ok);
  await until(() => client.request("GET", "/v1/schedules/shop.tidy").catch(() => false));
  child.kill("SIGTERM");
  assert.deepEqual(await once(child, "close"), [0, null]);
});

test("a worker with default signals does not keep a server from terminating", async (t) => {
  const code = web.replace(", { signals: [] }", "").replace(/^(process\.once|server\.close).*/gm, "");
  const { child, output } = await start(t, code);
  await until(output);
  child.kill("SIGTERM");
  assert.deepEqual(await once(child, "close"), [null, "SIGTERM"]);
});
