/**
 * Lets concurrent submits to one node share a request. This works below the retry loop, on single tries, so each call
 * keeps its own deadline, backoff and result.
 */

import { setImmediate } from "node:timers";

import { Unavailable, Unknown } from "./errors.js";
import { exchange, type HttpRequest, type NoResponse } from "./http.js";
import { type Decoded, decode, isSuccess } from "./response.js";

/** A submit waits while this many submit requests are in flight. */
const IN_FLIGHT_MAX = 2;
/** The longest wait in milliseconds, so that a hung connection or a long round trip does not limit the rate. */
const WAIT_MAX = 50;
/** The server's limit on the submits of one request. */
const SUBMITS_MAX = 256;
/** Waiting tries leave in two requests if they are this many, and this many times those in shared requests. */
const SPLIT_MIN = 32;
const SPLIT_RATIO = 3;
/** Half of the server's limit on a request. */
const REQUEST_BYTES_MAX = 512 << 10;
/** A larger task always has its own request. */
const TASK_BYTES_MAX = 256 << 10;
/** How long submits go singly after a shared request was refused, as by an older server, in milliseconds. */
const REFUSAL_MEMORY = 60_000;
/** The headers that a submit can take into a shared request, and their fields there. */
const FIELDS = new Map([
  ["idempotency-key", "idempotency_key"],
  ["traceparent", "traceparent"],
  ["tracestate", "tracestate"],
]);

type Result = Decoded | NoResponse;

/** A try that waits for a request, or shares one. */
interface Member {
  /** Its element of `submits`. */
  json: string;
  bytes: number;
  /** When it times out, on the monotonic clock. */
  deadline: number;
  /** Without a result, the try sends its own request. */
  resolve(result?: Result): void;
  /** Set once it has been sent. Tells the request that the try no longer needs it. */
  leave?: () => void;
}

export class SubmitSharing {
  readonly #waiting = new Set<Member>();
  #waitingBytes = 0;
  #waitTimer: NodeJS.Timeout | undefined;
  #inFlight = 0;
  /** The tries in the shared requests that are in flight. */
  #sharing = 0;
  #refusedUntil = 0;

  /** `headers` are those of every request of the client. */
  constructor(
    private readonly node: string,
    private readonly headers: Record<string, string>,
  ) {}

  /** Makes one try of a `POST /v1/tasks`. `ownHeaders` are those among its headers that the call has added. */
  async submit(request: HttpRequest, ownHeaders: Record<string, string> = {}): Promise<Result> {
    const now = performance.now();
    const deadline = now + request.timeout;
    const json = this.#inFlight >= IN_FLIGHT_MAX && now >= this.#refusedUntil && elementOf(request, ownHeaders);
    if (json) {
      const result = await this.#wait(json, deadline, request);
      if (result) return result;
    }
    const timeout = deadline - performance.now();
    if (json && timeout <= 0) return timedOut(request.url, false);
    // Sent from here, the request has the caller's asynchronous context, which HTTP instrumentation reads.
    return this.#send({ ...request, timeout });
  }

  #wait(json: string, deadline: number, { url, timeout, signal }: HttpRequest): Promise<Result | undefined> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const member: Member = {
        json,
        bytes: Buffer.byteLength(json),
        deadline,
        resolve: (result) => {
          clearTimeout(timer);
          signal?.removeEventListener("abort", giveUp);
          resolve(result);
        },
      };
      const giveUp = (): void => {
        if (signal?.aborted) reject(signal.reason);
        member.resolve(timedOut(url, member.leave !== undefined));
        if (member.leave) member.leave();
        else this.#remove(member);
      };
      const timer = setTimeout(giveUp, Math.ceil(Math.max(0, timeout)));
      signal?.addEventListener("abort", giveUp);
      this.#add(member);
    });
  }

  #add(member: Member): void {
    if (this.#waitingBytes + member.bytes > REQUEST_BYTES_MAX) this.#flush();
    this.#waiting.add(member);
    this.#waitingBytes += member.bytes;
    if (this.#waiting.size >= SUBMITS_MAX) this.#flush();
    else this.#waitTimer ??= setTimeout(() => this.#flush(), WAIT_MAX);
  }

  #remove(member: Member): void {
    if (this.#waiting.delete(member)) this.#waitingBytes -= member.bytes;
    if (!this.#waiting.size) this.#flush();
  }

  /** Sends all waiting tries, in two requests if `split` is set. */
  #flush(split = false): void {
    const members = [...this.#waiting];
    this.#waiting.clear();
    this.#waitingBytes = 0;
    clearTimeout(this.#waitTimer);
    this.#waitTimer = undefined;
    if (members.length < 2 || performance.now() < this.#refusedUntil) {
      for (const member of members) member.resolve();
      return;
    }
    if (split) void this.#share(members.splice(0, members.length / 2));
    void this.#share(members);
  }

  async #share(members: Member[]): Promise<void> {
    const abandoned = new AbortController();
    let remaining = members.length;
    const leave = (): void => {
      if (--remaining === 0) abandoned.abort();
    };
    for (const member of members) member.leave = leave;
    this.#sharing += members.length;
    const response = await this.#send({
      method: "POST",
      url: `${this.node}/v1/tasks/submits`,
      headers: { ...this.headers, "content-type": "application/json" },
      body: `{"submits":[${members.map(({ json }) => json).join(",")}]}`,
      timeout: Math.max(...members.map(({ deadline }) => deadline)) - performance.now(),
      signal: abandoned.signal,
    }).catch(() => undefined);
    this.#sharing -= members.length;
    if (!response) return;
    const isRefused = "status" in response && isRefusal(response.status);
    if (isRefused) this.#refusedUntil = performance.now() + REFUSAL_MEMORY;
    members.forEach((member, index) => {
      member.resolve(isRefused ? undefined : resultOf(response, index, members.length));
    });
  }

  async #send(request: HttpRequest): Promise<Result> {
    this.#inFlight++;
    try {
      const response = await exchange(request);
      return "Kind" in response ? response : decode(response);
    } finally {
      // The callers that this response wakes often submit again at once, and can then join those that wait.
      setImmediate(() => {
        this.#inFlight--;
        // With most callers in one request, the client and the server would take turns at being idle.
        this.#flush(this.#waiting.size >= Math.max(SPLIT_MIN, SPLIT_RATIO * this.#sharing));
      });
    }
  }
}

/** Returns a try as an element of `submits`, unless it needs a request of its own. */
function elementOf({ body = "" }: HttpRequest, headers: Record<string, string>): string | undefined {
  if (Buffer.byteLength(body) > TASK_BYTES_MAX) return undefined;
  let json = `{"task":${body}`;
  for (const [name, value] of Object.entries(headers)) {
    const field = FIELDS.get(name);
    if (!field || /[^ -~]/.test(value)) return undefined;
    json += `,"${field}":${JSON.stringify(value)}`;
  }
  return `${json}}`;
}

function isRefusal(status: number): boolean {
  return status >= 400 && status < 500 && status !== 408 && status !== 429;
}

/** Returns one member's part of the response, or the failure of the whole request. */
function resultOf(response: Result, index: number, count: number): Result {
  if ("Kind" in response || !isSuccess(response.status)) return response;
  const results = response.json?.results;
  const result = results?.length === count ? results[index] : undefined;
  if (typeof result?.status !== "number") return { ...response, json: undefined };
  return { url: response.url, status: result.status, headers: { etag: result.etag }, text: "", json: result.body };
}

function timedOut(url: string, wasSent: boolean): NoResponse {
  if (wasSent) return { Kind: Unknown, message: `${url}: request timed out` };
  return { Kind: Unavailable, message: `${url}: request timed out before it was sent` };
}
