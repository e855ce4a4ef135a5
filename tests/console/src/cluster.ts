/** Nodes of the real binary, and a receiver for their calls. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { createServer as createSocket } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

const BINARY = resolve(process.env["HOROLOG"] ?? join(import.meta.dirname, "../../../target/debug/horolog"));
/** Machines that run tests are busy. */
const PATIENCE_MS = 60_000;

export const TOKEN = "0perator";

/** Asks until there is an answer, or for too long. */
export async function until<T>(what: string, look: () => Promise<T | undefined | false>): Promise<T> {
  const end = Date.now() + PATIENCE_MS;
  let last: unknown;
  while (Date.now() < end) {
    try {
      const found = await look();
      if (found !== undefined && found !== false) return found;
    } catch (error) {
      last = error;
    }
    await new Promise((done) => setTimeout(done, 50));
  }
  throw new Error(`waited too long for ${what}`, { cause: last });
}

/** Below the ephemeral range, where another socket could take a port before its node binds it. */
let nextPort = 10_000 + Math.floor(Math.random() * 9_000);

async function freePort(): Promise<number> {
  return until("a free port", async () => {
    const port = nextPort++;
    const socket = createSocket().listen(port, "127.0.0.1");
    await once(socket, "listening");
    await new Promise((done) => socket.close(done));
    return port;
  });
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

  /** Starts so many nodes as one cluster, and waits until it works. */
  static async start(count: number, settings: Record<string, string> = {}): Promise<Cluster> {
    const cluster = new Cluster(settings);
    for (let id = 1; id <= count; id++) cluster.nodes.push(await cluster.place(id));
    for (const node of cluster.nodes) cluster.run(node, cluster.nodes);
    await cluster.ready();
    return cluster;
  }

  private constructor(private readonly settings: Record<string, string>) {}

  private async place(id: number): Promise<Node> {
    return { id, http: await freePort(), peer: await freePort() };
  }

  private run(node: Node, members: Node[]): void {
    const peers = members.map(({ id, peer }) => `${id}=127.0.0.1:${peer}`).join(",");
    const words = [
      ...["serve", "--id", String(node.id), "--dir", join(this.dir, String(node.id))],
      ...["--http", `127.0.0.1:${node.http}`, "--peer", `127.0.0.1:${node.peer}`, "--cluster", peers],
    ];
    const log = openSync(join(this.dir, `${node.id}.log`), "a");
    const own = {
      HOROLOG_API_TOKEN: TOKEN,
      HOROLOG_CLUSTER_SECRET: "a secret of this test",
      HOROLOG_CALLBACKS_PRIVATE: "true",
      HOROLOG_FEED_KEEP: "1h",
      // One receiver has good and bad addresses.
      HOROLOG_CALLBACKS_BREAKER_PERCENT: "0",
      ...this.settings,
    };
    node.process = spawn(BINARY, words, { stdio: ["ignore", log, log], env: { ...process.env, ...own } });
  }

  async ready(): Promise<void> {
    for (const node of this.nodes) {
      await until(`node ${node.id}`, async () => {
        if (typeof node.process?.exitCode === "number") throw new Error(this.log(node.id));
        return (await fetch(`http://127.0.0.1:${node.http}/readyz`)).ok;
      });
    }
  }

  /** What a node wrote for its operator. */
  log(id: number): string {
    return readFileSync(join(this.dir, `${id}.log`), "utf8");
  }

  get url(): string {
    return `http://127.0.0.1:${this.nodes[0]?.http ?? 0}`;
  }

  /** Starts a node that waits to be taken in; its peer address. */
  async waiting(id: number): Promise<string> {
    const node = await this.place(id);
    this.run(node, [...this.nodes, node]);
    this.nodes.push(node);
    return `127.0.0.1:${node.peer}`;
  }

  /** Asks the API as the operator, or as somebody else. */
  async ask(method: string, path: string, body?: unknown, token = TOKEN): Promise<Json> {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const sent = body === undefined ? {} : { body: JSON.stringify(body) };
    const answer = await fetch(this.url + path, { method, headers, ...sent });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${method} ${path}: ${answer.status} ${text}`);
    return JSON.parse(text) as Json;
  }

  /** Submits many tasks at once. */
  async submit(tasks: Json[]): Promise<void> {
    const headers = { authorization: `Bearer ${TOKEN}`, "content-type": "application/x-ndjson" };
    const body = tasks.map((task) => JSON.stringify(task)).join("\n");
    const answer = await fetch(`${this.url}/v1/tasks/batch`, { method: "POST", headers, body });
    const lines = (await answer.text()).trim().split("\n").map((line) => JSON.parse(line) as Json);
    const refused = lines.find((line) => typeof line["status"] === "number" && line["status"] >= 400);
    if (!answer.ok || refused) throw new Error(`a batch was refused: ${JSON.stringify(refused)}`);
  }

  async stop(): Promise<void> {
    const ends = this.nodes.map(async ({ process }) => {
      if (process?.exitCode !== null) return;
      const end = new Promise((done) => process.once("exit", done));
      process.kill("SIGKILL");
      await end;
    });
    await Promise.all(ends);
    rmSync(this.dir, { recursive: true, force: true });
  }
}

/** Answers calls: `/STATUS` with that status; others with what they are set to. */
export class Receiver {
  readonly calls: string[] = [];
  private readonly answers = new Map<string, number>();

  private constructor(private readonly server: Server) {}

  static async start(): Promise<Receiver> {
    const server = createServer();
    const receiver = new Receiver(server);
    server.on("request", (request, response) => {
      const path = request.url ?? "/";
      receiver.calls.push(path);
      request.resume();
      const status = receiver.answers.get(path) ?? (Number(path.slice(1, 4)) || 200);
      response.writeHead(status, { "content-type": "text/plain" });
      response.end(status < 300 ? "thank you" : "<b>no</b> such order");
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
    this.answers.set(path, status);
  }

  async stop(): Promise<void> {
    this.server.closeAllConnections();
    await new Promise((done) => this.server.close(done));
  }
}
