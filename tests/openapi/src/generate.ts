// Writes `built/api.ts` with openapi-typescript's defaults, and `built/examples.ts`, which assigns
// the manual's JSON examples and the bodies in `requests.txt` to those types.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import openapiTS, { astToString } from "openapi-typescript";

const ROOT = join(import.meta.dirname, "../../..");
const BINARY = process.env["HOROLOG"] ?? join(ROOT, "target/debug/horolog");
const START_TIMEOUT_MS = 120_000;

const schema = (name: string): string => `components["schemas"]["${name}"]`;

/** The type of a page's JSON blocks, unless they are tasks. */
const BLOCK_TYPES: Record<string, string> = {
  "docs/guides/endpoints.md": schema("EndpointSettings"),
  "docs/reference/notifications.md": schema("NotificationRuleSettings"),
  "docs/guides/queues.md": `${schema("QueueSettings")} | paths["/v1/leases"]["post"]["responses"][200]["content"]["application/json"]`,
  "docs/reference/schedules.md": `Partial<${schema("ScheduleDto")}>`,
};

async function freeAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return `127.0.0.1:${String(port)}`;
}

/** Starts a node and returns its OpenAPI document. */
async function fetchDocument(): Promise<string> {
  const dir = mkdtempSync(join(tmpdir(), "horolog-openapi-"));
  const http = await freeAddress();
  const flags = ["--id", "1", "--dir", dir, "--http", http, "--peer", await freeAddress()];
  const node = spawn(BINARY, ["serve", ...flags], { stdio: ["ignore", "ignore", "inherit"] });
  const exited = once(node, "exit");
  try {
    const deadline = Date.now() + START_TIMEOUT_MS;
    while (Date.now() < deadline && node.exitCode === null) {
      const signal = AbortSignal.timeout(START_TIMEOUT_MS);
      const response = await fetch(`http://${http}/openapi.json`, { signal }).catch(() => null);
      if (response?.ok) return await response.text();
      await sleep(100);
    }
    throw new Error("the node did not serve its OpenAPI document");
  } finally {
    node.kill("SIGKILL");
    await exited;
    rmSync(dir, { recursive: true });
  }
}

/** Returns the type of the body of a request. */
function bodyType(routes: string[], method: string, path: string): string {
  const matches = (route: string): boolean => new RegExp(`^${route.replace(/\{\w+\}/g, "[^/]+")}$`).test(path);
  const route = routes.includes(path) ? path : routes.find(matches);
  if (route === undefined) throw new Error(`no route for ${path}`);
  return `NonNullable<paths["${route}"]["${method.toLowerCase()}"]["requestBody"]>["content"]["application/json"]`;
}

/** Yields each example of a page with its type. */
function* examples(page: string, routes: string[]): Generator<[string, string]> {
  const text = readFileSync(join(ROOT, page), "utf8").replaceAll("\\\n", "");
  for (const [, json] of text.matchAll(/^```json\n([^]*?)^```/gm)) {
    yield [json, BLOCK_TYPES[page] ?? schema("Submission")];
  }
  for (const [, command, json] of text.matchAll(/^curl (.*) -d '([^']*)'/gm)) {
    const method = /-X (\w+)/.exec(command)?.[1] ?? "POST";
    const path = /http:\/\/[^/]+([^\s?']+)/.exec(command)?.[1] ?? "";
    yield [json, bodyType(routes, method, path)];
  }
  for (const [, json] of text.matchAll(/^ {2}'(\{.*\})'/gm)) {
    yield [json, schema("Submission")];
  }
}

const document = await fetchDocument();
const routes = Object.keys((JSON.parse(document) as { paths: object }).paths);
const lines = ['import type { components, paths } from "./api.js";'];
const files = readdirSync(join(ROOT, "docs"), { encoding: "utf8", recursive: true });
const pages = files.filter((name) => name.endsWith(".md"));
for (const page of ["README.md", ...pages.map((name) => `docs/${name}`)]) {
  for (const [json, type] of examples(page, routes)) {
    lines.push(`// ${page}\n(${json}) satisfies ${type};`);
  }
}
if (lines.length === 1) throw new Error("the manual has no examples");
const requests = readFileSync(join(import.meta.dirname, "../requests.txt"), "utf8");
for (const [, method, path, json] of requests.matchAll(/^(\S+) (\S+) (.*)$/gm)) {
  lines.push(`(${json}) satisfies ${bodyType(routes, method, path)};`);
}
writeFileSync(join(import.meta.dirname, "api.ts"), astToString(await openapiTS(document)));
writeFileSync(join(import.meta.dirname, "examples.ts"), lines.join("\n"));
console.log(`${String(lines.length - 1)} examples`);
