/** HTTP transport. Retries with backoff and fails over to other nodes when that is safe and may help. */

import { setTimeout as sleep } from "node:timers/promises";

import { Denied, HorologError, Invalid, TooFast, Unavailable, Unknown, Unreachable } from "./errors.js";
import { exchange, type NoResponse } from "./http.js";
import { stringifyRequest } from "./json.js";
import { type Answer, type Decoded, decode, foreignError, interpret, type Shape } from "./response.js";
import { SubmitSharing } from "./sharing.js";

const DEFAULT_SERVER = "http://127.0.0.1:7400";
/** Total timeout of a request, including retries. Longer than a leader election. */
const TIMEOUT = 15_000;
/** Timeout for one try, so that an unresponsive node leaves time to try the others. */
export const TRY_TIMEOUT = 5_000;
const BACKOFF_MIN = 100;
const BACKOFF_MAX = 5_000;

export interface Options {
  /** The address of a node, such as `http://10.0.0.1:7400`, or of several nodes of one cluster. */
  servers?: string | string[];
  token?: string;
  /** Total timeout of a request, including retries, in milliseconds; 15 s by default. */
  timeout?: number;
}

export interface Request {
  body?: unknown;
  /** An NDJSON body to send instead of `body`; the response body is then an array. */
  lines?: string;
  headers?: Record<string, string>;
  /** Whether to retry a request that may have reached the server; true by default. */
  repeatable?: boolean;
  timeout?: number;
  /** Timeout for one try, in milliseconds. */
  tryTimeout?: number;
  signal?: AbortSignal | undefined;
  /** Called before a retry once as many tries have failed as there are nodes. */
  onOutage?: (error: HorologError) => void;
  /** Whether the body of a success is horolog's rather than a gateway's. By default, any JSON is. */
  expects?: Shape;
  /** @internal Retries unless horolog itself rejects the request, or the client has never been able to reach it. */
  persistent?: boolean;
  /** @internal Marks a submit that may share a request with others. */
  shareable?: boolean;
}

interface Node {
  url: string;
  /** After a failure, the node is avoided until this time. */
  until: number;
  submits: SubmitSharing;
}

export class Transport {
  readonly timeout: number;
  readonly #headers: Record<string, string>;
  readonly #nodes: Node[];
  #hasReachedCluster = false;

  /** Defaults to HOROLOG_SERVER and HOROLOG_TOKEN, or else a node on localhost. */
  constructor(options: Options = {}) {
    const servers = [options.servers ?? serversFromEnvironment()].flat();
    if (!servers.length) throw new TypeError("`servers` needs at least one address");
    for (const server of servers) {
      if (!URL.canParse(server)) throw new TypeError(`\`servers\`: "${server}" is not a URL such as ${DEFAULT_SERVER}`);
    }
    // A token from a file often ends with a line break.
    const token = (options.token ?? process.env.HOROLOG_TOKEN)?.trim();
    if (token && /\p{Cc}/u.test(token)) throw new TypeError("the token contains a control character");
    // Web application firewalls often reject requests without a user agent.
    this.#headers = { "user-agent": "horolog-typescript", ...(token && { authorization: `Bearer ${token}` }) };
    this.#nodes = servers
      .map((server) => server.trim().replace(/\/+$/, ""))
      .map((url) => ({ url, until: 0, submits: new SubmitSharing(url, this.#headers) }));
    this.timeout = options.timeout ?? TIMEOUT;
  }

  /** Sends an arbitrary API request. */
  async request(method: string, path: string, request: Request = {}): Promise<Answer> {
    const deadline = performance.now() + (request.timeout ?? this.timeout);
    let unknown = false;
    for (let tries = 0; ; tries++) {
      const node = this.#nodes.reduce((best, node) => (node.until < best.until ? node : best));
      // An unresponsive node must leave time for another.
      const isHalved = tries === 0 && this.#nodes.length > 1 && request.repeatable !== false && !request.tryTimeout;
      const remaining = deadline - performance.now();
      const response = await this.#try(node, method, path, request, isHalved ? remaining / 2 : remaining);
      const result = this.#resultOf(response, request, tries);
      if (!(result instanceof HorologError)) {
        node.until = 0;
        return result;
      }
      unknown ||= result instanceof Unknown;
      // The cluster never looked at this try, so it says nothing about an earlier one.
      if (unknown && (result instanceof Denied || (result instanceof Invalid && result.problem?.type === ""))) {
        throw new Unknown(result.message, result.problem, { cause: result });
      }
      if (!isRetryable(result) || (result instanceof Unknown && request.repeatable === false)) throw result;
      if ("Kind" in response && response.isStale && performance.now() < deadline) {
        // Each such try uses up an idle connection, so they end.
        tries--;
        continue;
      }
      if (tries + 1 >= this.#nodes.length) request.onOutage?.(result);
      const now = performance.now();
      const delay = Math.max(result.retryAfter ?? 0, backoff(tries / this.#nodes.length));
      node.until = now + delay;
      // Fail over immediately, unless the cluster is overloaded.
      const next = Math.min(...this.#nodes.map((node) => node.until));
      const wait = result instanceof TooFast ? delay : Math.max(0, next - now);
      if (now + wait < deadline) await pause(wait, request.signal);
      // The pause may end late, and a try without any time would hide this error.
      if (Math.max(now + wait, performance.now()) >= deadline) {
        // Even if the last try had no effect, an earlier one may have.
        throw unknown ? new Unknown(result.message, result.problem, { cause: result }) : result;
      }
    }
  }

  #try(node: Node, method: string, path: string, request: Request, remaining: number): Promise<Decoded | NoResponse> {
    const body = request.lines ?? (request.body === undefined ? undefined : stringifyRequest(request.body));
    const headers = Object.assign({}, this.#headers, request.headers);
    if (body !== undefined) {
      headers["content-type"] = request.lines === undefined ? "application/json" : "application/x-ndjson";
    }
    const timeout = Math.min(remaining, request.tryTimeout ?? TRY_TIMEOUT);
    const needsNewConnection = request.repeatable === false;
    const http = { method, url: node.url + path, headers, body, timeout, signal: request.signal, needsNewConnection };
    if (request.shareable && path === "/v1/tasks" && !needsNewConnection) {
      return node.submits.submit(http, request.headers);
    }
    return exchange(http).then((response) => ("Kind" in response ? response : decode(response)));
  }

  #resultOf(response: Decoded | NoResponse, request: Request, tries: number): Answer | HorologError {
    const { persistent = false } = request;
    if ("Kind" in response) {
      const mayRecover = persistent && (this.#hasReachedCluster || tries + 1 < this.#nodes.length);
      const Kind = response.Kind === Unreachable && mayRecover ? Unavailable : response.Kind;
      return new Kind(response.message, undefined, { cause: response.cause });
    }
    const result = interpret(response, request.expects);
    if (!result) return foreignError(response, persistent);
    this.#hasReachedCluster = true;
    return result;
  }
}

/** Encodes a name or id for a path. A URL would drop an empty or dot segment, and so address something else. */
export function encodeSegment(segment: string): string {
  if (/^\.{0,2}$/.test(segment)) throw new Invalid(`"${segment}" cannot be used as a name or id in a URL`);
  return encodeURIComponent(segment);
}

function serversFromEnvironment(): string[] {
  const entries = (process.env.HOROLOG_SERVER ?? "").split(",").map((entry) => entry.trim());
  return entries.some(Boolean) ? entries.filter(Boolean) : [DEFAULT_SERVER];
}

/** Returns whether the same request may succeed later. */
export function isRetryable(error: HorologError | undefined): boolean {
  const transient = error instanceof TooFast || error instanceof Unavailable || error instanceof Unknown;
  // `feature-level` lasts until every node is upgraded; `Unreachable` (a bad certificate, say) is permanent.
  return transient && error.type !== "feature-level" && !(error instanceof Unreachable);
}

/** Sleeps for `ms` milliseconds. Throws if the signal is aborted. */
export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  try {
    await sleep(ms, undefined, { signal });
  } catch {
    signal?.throwIfAborted();
  }
}

/** Returns an exponential backoff delay with jitter, in milliseconds. */
export function backoff(tries: number): number {
  return Math.min(BACKOFF_MAX, BACKOFF_MIN * 2 ** tries) * (0.5 + Math.random() / 2);
}
