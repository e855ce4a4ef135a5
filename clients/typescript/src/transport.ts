/** HTTP transport. Retries with backoff and fails over to other nodes when that is safe and may help. */

import { setTimeout as sleep } from "node:timers/promises";

import { errorOf, HorologError, type Problem, TooFast, Unavailable, Unknown, Unreachable } from "./errors.js";
import { parse, stringifyRequest } from "./json.js";

const DEFAULT_SERVER = "http://127.0.0.1:7400";
/** Total timeout of a request, including retries. Longer than a leader election. */
const TIMEOUT = 15_000;
/** Timeout for one try, so that an unresponsive node leaves time to try the others. */
const TRY_TIMEOUT = 5_000;
const BACKOFF_MIN = 100;
const BACKOFF_MAX = 5_000;

/** Error codes that guarantee the request was not sent. */
const NOT_SENT = new Set([
  "ECONNREFUSED",
  "ENOTFOUND",
  "EAI_AGAIN",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "UND_ERR_CONNECT_TIMEOUT",
]);
/** Error codes after which the request may have reached the server. */
const MAYBE_SENT = new Set(["ECONNRESET", "EPIPE", "ETIMEDOUT", "UND_ERR_SOCKET", "UND_ERR_BODY_TIMEOUT"]);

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
}

export interface Answer {
  status: number;
  headers: Headers;
  body: unknown;
}

export class Transport {
  readonly timeout: number;
  readonly #headers: Record<string, string>;
  /** The nodes. After a failure, a node is avoided until its `until` time. */
  readonly #nodes: { url: string; until: number }[];

  /** Defaults to HOROLOG_SERVER and HOROLOG_TOKEN, or else a node on localhost. */
  constructor(options: Options = {}) {
    const servers = [options.servers ?? serversFromEnvironment()].flat();
    if (!servers.length) throw new TypeError("`servers` needs at least one address");
    for (const server of servers) {
      if (!URL.canParse(server)) throw new TypeError(`\`servers\`: "${server}" is not a URL such as ${DEFAULT_SERVER}`);
    }
    this.#nodes = servers.map((url) => ({ url: url.replace(/\/+$/, ""), until: 0 }));
    // A token from a file often ends with a line break.
    const token = (options.token ?? process.env.HOROLOG_TOKEN)?.trim();
    if (token && /\p{Cc}/u.test(token)) throw new TypeError("the token contains a control character");
    this.#headers = token ? { authorization: `Bearer ${token}` } : {};
    this.timeout = options.timeout ?? TIMEOUT;
  }

  /** Sends an arbitrary API request. */
  async request(method: string, path: string, request: Request = {}): Promise<Answer> {
    const deadline = performance.now() + (request.timeout ?? this.timeout);
    let unknown = false;
    for (let tries = 0; ; tries++) {
      const node = this.#nodes.reduce((best, node) => (node.until < best.until ? node : best));
      const result = await this.#try(node.url + path, method, request, deadline - performance.now());
      if (!(result instanceof HorologError)) {
        node.until = 0;
        return result;
      }
      unknown ||= result instanceof Unknown;
      if (!isRetryable(result) || (result instanceof Unknown && request.repeatable === false)) throw result;
      if (tries + 1 >= this.#nodes.length) request.onOutage?.(result);
      const now = performance.now();
      const delay = Math.max(result.retryAfter ?? 0, backoff(tries / this.#nodes.length));
      node.until = now + delay;
      // Fail over immediately, unless the cluster is overloaded.
      const next = Math.min(...this.#nodes.map((node) => node.until));
      const wait = result instanceof TooFast ? delay : Math.max(0, next - now);
      if (now + wait >= deadline) {
        // Even if the last try had no effect, an earlier one may have.
        throw unknown ? new Unknown(result.message, result.problem, { cause: result }) : result;
      }
      await pause(wait, request.signal);
    }
  }

  async #try(url: string, method: string, request: Request, remaining: number): Promise<Answer | HorologError> {
    const { signal, tryTimeout = TRY_TIMEOUT } = request;
    // `AbortSignal.any` would be simpler, but leaks memory with a long-lived signal.
    const controller = new AbortController();
    const abort = () => controller.abort(signal?.reason);
    signal?.throwIfAborted();
    const timer = setTimeout(abort, Math.min(remaining, tryTimeout));
    signal?.addEventListener("abort", abort);
    const [type, body] =
      request.lines !== undefined
        ? ["application/x-ndjson", request.lines]
        : ["application/json", request.body === undefined ? undefined : stringifyRequest(request.body)];
    const headers = { ...this.#headers, ...request.headers, ...(body !== undefined && { "content-type": type }) };
    try {
      const response = await fetch(url, { method, headers, body, signal: controller.signal, redirect: "error" });
      const text = await response.text();
      if (!response.ok) return errorOf(problemOf(response, text));
      const lines = response.headers.get("content-type")?.startsWith("application/x-ndjson");
      const result = lines ? text.split("\n").filter(Boolean).map(parse) : text ? parse(text) : undefined;
      return { status: response.status, headers: response.headers, body: result };
    } catch (error) {
      signal?.throwIfAborted();
      return networkError(error as Error, url, controller.signal.aborted);
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }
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

function problemOf(response: Response, text: string): Problem {
  if (response.headers.get("content-type")?.startsWith("application/problem+json")) {
    return parse(text) as Problem;
  }
  // Not a problem document, so the response came from a proxy.
  const retry_after = Number(response.headers.get("retry-after")) || null;
  const title = `${response.url} returned ${response.status}`;
  return { type: "", title, status: response.status, detail: text.slice(0, 200) || title, retry_after };
}

function networkError(error: Error, url: string, timedOut: boolean): HorologError {
  const cause = error.cause as (Error & { code?: string; errors?: { code?: string }[] }) | undefined;
  const code = cause?.code ?? cause?.errors?.[0]?.code ?? "";
  const reason = timedOut ? "request timed out" : cause?.message || code || error.message;
  const Kind = timedOut || MAYBE_SENT.has(code) ? Unknown : NOT_SENT.has(code) ? Unavailable : Unreachable;
  return new Kind(`${url}: ${reason}`, undefined, { cause: error });
}
