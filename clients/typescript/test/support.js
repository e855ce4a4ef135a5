import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as listen } from "node:net";
import { createInterface } from "node:readline";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Client } from "horolog";

const BINARY = process.env.HOROLOG_BIN ?? fileURLToPath(new URL("../../../target/debug/horolog", import.meta.url));
/** Offsets of the other ports that `horolog dev` uses: its demo receiver and its peer port. */
const OTHER_PORTS = [50, 100];

/** Starts a dedicated node that runs until all tests in the file have finished. */
export async function horolog() {
  for (;;) {
    const port = 20_000 + Math.floor(Math.random() * 10_000);
    const free = await Promise.all([0, ...OTHER_PORTS].map((more) => isFree(port + more)));
    if (!free.every(Boolean)) continue;
    // The server would read every HOROLOG_* variable as a setting.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("HOROLOG_")));
    const child = spawn(BINARY, ["dev", "--nodes", "1", "--port", String(port)], {
      env,
      stdio: ["ignore", "pipe", "inherit"],
    });
    process.once("exit", () => child.kill());
    const exited = once(child, "exit");
    after(async () => {
      child.kill("SIGINT");
      await exited;
    });
    const lines = createInterface({ input: child.stdout });
    await Promise.race([
      new Promise((ready) => lines.on("line", (line) => line === "ready" && ready(undefined))),
      exited.then(([status]) => Promise.reject(new Error(`${BINARY} exited with ${status}`))),
    ]);
    const url = `http://127.0.0.1:${port}`;
    return { url, client: new Client({ servers: url }), receiver: `http://127.0.0.1:${port + OTHER_PORTS[0]}/` };
  }
}

/** @param {number} port */
async function isFree(port) {
  const server = listen().listen(port, "127.0.0.1");
  return new Promise((resolve) => {
    server.once("error", () => resolve(false));
    server.once("listening", () => server.close(() => resolve(true)));
  });
}

/**
 * Starts an HTTP server that runs until the test ends.
 * @param {import("node:test").TestContext} test
 * @param {import("node:http").RequestListener} listener
 */
export async function serve(test, listener) {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  test.after(() => {
    server.closeAllConnections();
    server.close();
  });
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return `http://127.0.0.1:${port}`;
}

/**
 * Sends a problem response, as a node does when it rejects a request.
 * @param {import("node:http").ServerResponse} response
 * @param {number} status
 * @param {string} type
 * @param {object} [more]
 */
export function sendProblem(response, status, type, more) {
  const problem = { type: `/problems/${type}`, title: type, status, detail: `it is ${type}`, ...more };
  response.writeHead(status, { "content-type": "application/problem+json" }).end(JSON.stringify(problem));
}

/** @param {import("node:http").IncomingMessage} request */
export async function textOf(request) {
  let text = "";
  for await (const chunk of request.setEncoding("utf8")) text += chunk;
  return text;
}

/**
 * Waits up to a minute for a condition.
 * @param {() => unknown} condition
 */
export async function until(condition) {
  const signal = AbortSignal.timeout(60_000);
  while (!(await condition())) await sleep(10, undefined, { signal });
}
