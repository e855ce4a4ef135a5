/** Test fixtures: a cluster of real horolog processes, and a webhook receiver. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { freePort } from "./ports.js";

const BINARY = resolve(process.env["HOROLOG"] ?? join(import.meta.dirname, "../../../target/debug/horolog"));
/** Generous, because test machines are often overloaded. */
const TIMEOUT_MS = 60_000;

export const TOKEN = "0perator";

/** Polls `probe` until it returns a value other than `undefined` or `false`. Throws on timeout. */
export async function until<T>(what: string, probe: () => Promise<T | undefined | false>): Promise<T> {
  const end = Date.now() + TIMEOUT_MS;
  let last: unknown;
  while (Date.now() < end) {
    try {
      const found = await probe();
      if (found !== undefined && found !== false) return found;
    } catch (error) {
      last = error;
    }
    await new Promise((done) => setTimeout(done, 50));
  }
  throw new Error(`timed out waiting for ${what}`, { cause: last });
}

/** Kills `child` when this process exits, in case a test fails before it can stop it. */
export function killOnExit(child: ChildProcess): ChildProcess {
  const kill = () => child.kill("SIGKILL");
  process.once("exit", kill);
  return child.once("exit", () => process.off("exit", kill));
}

/** Resolves if `port` accepts a connection. */
export async function listening(port: number): Promise<true> {
  const socket = connect(port, "127.0.0.1");
  await once(socket, "connect");
  socket.destroy();
  return true;
}

interface Node {
  id: number;
  http: number;
  peer: number;
  process?: ChildProcess;
}

export type Json = Record<string, unknown>;

export class Cluster {
  private readonly dir = mkdtempSync(join(tmpdir(), "horolog-console-"));
  private readonly nodes: Node[] = [];

  /** Starts a cluster of `count` nodes and waits until all are ready. */
  static async start(count: number, settings: Record<string, string> = {}): Promise<Cluster> {
    const cluster = new Cluster(settings);
    for (let id = 1; id <= count; id++) cluster.nodes.push(await cluster.allocateNode(id));
    for (const node of cluster.nodes) cluster.run(node, cluster.nodes);
    await cluster.ready();
    return cluster;
  }

  /** Starts one node that serves HTTPS, and waits until it listens. Only a browser can use it. */
  static async startWithTls({ cert, key }: { cert: string; key: string }): Promise<Cluster> {
    const cluster = new Cluster({ HOROLOG_API_TLS_CERT: cert, HOROLOG_API_TLS_KEY: key }, "https");
    const node = await cluster.allocateNode(1);
    cluster.nodes.push(node);
    cluster.run(node, cluster.nodes);
    await until("the node to listen", () => listening(node.http));
    return cluster;
  }

  private constructor(
    private readonly settings: Record<string, string>,
    private readonly scheme = "http",
  ) {}

  private async allocateNode(id: number): Promise<Node> {
    return { id, http: await freePort(), peer: await freePort() };
  }

  private run(node: Node, members: Node[]): void {
    const peers = members.map(({ id, peer }) => `${id}=127.0.0.1:${peer}`).join(",");
    const args = [
      ...["serve", "--id", String(node.id), "--dir", join(this.dir, String(node.id))],
      ...["--http", `127.0.0.1:${node.http}`, "--peer", `127.0.0.1:${node.peer}`, "--cluster", peers],
    ];
    const log = openSync(join(this.dir, `${node.id}.log`), "a");
    const env = {
      HOROLOG_API_TOKEN: TOKEN,
      HOROLOG_CLUSTER_SECRET: "a secret of this test",
      HOROLOG_CALLBACKS_PRIVATE: "true",
      HOROLOG_FEED_KEEP: "1h",
      // A busy machine can stop a process for a second, which would cause an election with the default timing.
      HOROLOG_RAFT_TIMING: "steady",
      // Disable the circuit breaker: one receiver serves both succeeding and failing paths.
      HOROLOG_CALLBACKS_BREAKER_PERCENT: "0",
      ...this.settings,
    };
    node.process = killOnExit(spawn(BINARY, args, { stdio: ["ignore", log, log], env: { ...process.env, ...env } }));
  }

  async ready(): Promise<void> {
    for (const node of this.nodes) {
      await until(`node ${node.id}`, async () => {
        if (typeof node.process?.exitCode === "number") throw new Error(this.log(node.id));
        return (await fetch(`http://127.0.0.1:${node.http}/readyz`)).ok;
      });
    }
  }

  /** Returns a node's log output. */
  log(id: number): string {
    return readFileSync(join(this.dir, `${id}.log`), "utf8");
  }

  get url(): string {
    return `${this.scheme}://127.0.0.1:${this.nodes[0]?.http ?? 0}`;
  }

  /** Starts a node that waits to be added to the cluster. Returns its peer address. */
  async startSpareNode(id: number): Promise<string> {
    const node = await this.allocateNode(id);
    this.run(node, [...this.nodes, node]);
    this.nodes.push(node);
    return `127.0.0.1:${node.peer}`;
  }

  /** Sends an API request, by default with the admin token. Throws unless the response is 2xx. */
  async request(method: string, path: string, body?: unknown, token = TOKEN): Promise<Json> {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const sent = body === undefined ? {} : { body: JSON.stringify(body) };
    const response = await fetch(this.url + path, { method, headers, ...sent });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return JSON.parse(text) as Json;
  }

  /** Submits tasks in one batch. */
  async submit(tasks: Json[]): Promise<void> {
    const headers = { authorization: `Bearer ${TOKEN}`, "content-type": "application/x-ndjson" };
    const body = tasks.map((task) => JSON.stringify(task)).join("\n");
    const response = await fetch(`${this.url}/v1/tasks/batch`, { method: "POST", headers, body });
    const lines = (await response.text()).trim().split("\n").map((line) => JSON.parse(line) as Json);
    const rejected = lines.find((line) => typeof line["status"] === "number" && line["status"] >= 400);
    if (!response.ok || rejected) throw new Error(`a batch was rejected: ${JSON.stringify(rejected)}`);
  }

  /** Sends a signal to a node's process. */
  signal(id: number, signal: NodeJS.Signals): void {
    this.nodes.find((node) => node.id === id)?.process?.kill(signal);
  }

  async stop(): Promise<void> {
    const exits = this.nodes.map(async ({ process }) => {
      if (process?.exitCode !== null || process.signalCode !== null) return;
      const end = new Promise((done) => process.once("exit", done));
      process.kill("SIGKILL");
      await end;
    });
    await Promise.all(exits);
    rmSync(this.dir, { recursive: true, force: true });
  }
}

/** Chooses the status and body of a response by the request's path. */
type Responder = (path: string) => [number, string] | undefined;

/**
 * A webhook receiver. Responds as its `Responder` says, else with the status given to `set`, else the one that starts
 * the path (`/404/…`), else 200.
 */
export class Receiver {
  readonly requests: string[] = [];
  /** The `Authorization` header of each request. */
  readonly authorizations: (string | undefined)[] = [];
  /** The body of each request that has been read to its end. */
  readonly bodies: string[] = [];
  private readonly statuses = new Map<string, number>();

  private constructor(private readonly server: Server) {}

  static async start(respond?: Responder): Promise<Receiver> {
    const server = createServer();
    const receiver = new Receiver(server);
    server.on("request", (request, response) => {
      const path = request.url ?? "/";
      receiver.requests.push(path);
      receiver.authorizations.push(request.headers.authorization);
      const chunks: Buffer[] = [];
      request.on("data", (chunk: Buffer) => chunks.push(chunk));
      request.on("end", () => receiver.bodies.push(Buffer.concat(chunks).toString()));
      const usual = receiver.statuses.get(path) ?? (Number(path.slice(1, 4)) || 200);
      const [status, body] = respond?.(path) ?? [usual, usual < 300 ? "thank you" : "<b>no</b> such order"];
      response.writeHead(status, { "content-type": "text/plain; charset=utf-8" });
      response.end(body);
    });
    server.listen(0, "127.0.0.1");
    await new Promise((done) => server.once("listening", done));
    return receiver;
  }

  at(path: string): string {
    const address = this.server.address();
    return typeof address === "object" && address ? `http://127.0.0.1:${address.port}${path}` : "";
  }

  set(path: string, status: number): void {
    this.statuses.set(path, status);
  }

  async stop(): Promise<void> {
    this.server.closeAllConnections();
    await new Promise((done) => this.server.close(done));
  }
}
