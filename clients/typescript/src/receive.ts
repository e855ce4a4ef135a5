/** Receives webhooks from the cluster: verifies the sender and maps the handler's outcome to a response. */

import type { IncomingHttpHeaders } from "node:http";
import { Webhook, WebhookVerificationError } from "standardwebhooks";

import { inheritedTraceparent } from "./context.js";
import { Final, NotVerified, Retry, Snooze } from "./errors.js";
import { formatResult, parse } from "./json.js";
import { clampDelay, describeError } from "./outcome.js";
import { withCauses } from "./thrown.js";

/** The cluster never sends a larger body. */
export const BODY_MAX = 2 << 20;
/** Maximum number of tasks whose highest fencing token is remembered. */
const FENCES_MAX = 100_000;

/** Returned by a handler that will report its result later with `client.done`. */
export const LATER = Symbol("later");

export interface ReceiverOptions {
  /** The application's signing secret, or several during rotation. `null` accepts unsigned webhooks. */
  secrets: string | string[] | null;
  /**
   * Rejects deliveries superseded by a later attempt. `true` tracks fencing tokens in this process. To store them
   * elsewhere, pass a function that returns whether the call's token is at least the highest seen so far.
   */
  fence?: true | ((call: Call) => boolean | Promise<boolean>);
}

/** Handles a webhook. Up to 1 KiB of the return value is stored with the task. */
export type CallHandler = (call: Call) => unknown;

/** A webhook delivery from the cluster. */
export class Call {
  readonly app: string;
  /** The id of the task. */
  readonly id: string;
  readonly attempt: number;
  /** Fencing token, which increases with every attempt. A 64-bit integer as a string: compare `BigInt(fence)`. */
  readonly fence: string;
  readonly due_at: Date;
  /** The node that sent the webhook. */
  readonly node: number;
  /** The schedule id, if the task is a run of a schedule. */
  readonly schedule: string | undefined;
  readonly planned_at: Date | undefined;

  constructor(
    readonly headers: Readonly<Record<string, string>>,
    /** The raw request body. */
    readonly body: Uint8Array,
  ) {
    const { "horolog-planned-at": planned } = headers;
    this.app = headers["horolog-app"] ?? "";
    this.id = headers["horolog-task"] ?? "";
    this.attempt = Number(headers["horolog-attempt"] ?? 1);
    this.fence = headers["horolog-fence"] ?? "0";
    this.due_at = new Date(headers["horolog-due"] ?? Number.NaN);
    this.node = Number(headers["horolog-node"]);
    this.schedule = headers["horolog-schedule"];
    this.planned_at = planned ? new Date(planned) : undefined;
  }

  text(): string {
    return new TextDecoder().decode(this.body);
  }

  /** The body as JSON; integers beyond 2^53 are `bigint`. */
  json<T = any>(): T {
    return parse(this.text()) as T;
  }
}

type AnyHeaders = Headers | IncomingHttpHeaders | Record<string, string>;

/**
 * Verifies a webhook and returns it as a `Call`. Throws `NotVerified` unless one of the secrets signed it. Pass the raw
 * body, not re-serialized JSON. The `Horolog-*` headers are not signed, so use HTTPS.
 */
export function verify(headers: AnyHeaders, body: Uint8Array | string, secrets: string | string[]): Call {
  const [lower, bytes] = [lowercaseHeaders(headers), Buffer.from(body)];
  let reason: unknown = new TypeError("`secrets` needs at least one secret");
  for (const secret of [secrets].flat()) {
    try {
      new Webhook(secret).verify(bytes, lower, { jsonParse: false });
      return new Call(lower, bytes);
    } catch (error) {
      reason = error;
      if (!(error instanceof WebhookVerificationError)) throw error;
    }
  }
  if (!(reason instanceof WebhookVerificationError)) throw reason;
  throw new NotVerified(reason.message, undefined, { cause: reason });
}

/** The HTTP response for a framework adapter to send. */
export interface Reply {
  status: number;
  headers: Record<string, string>;
  body: string;
}

/** Builds the framework-independent webhook handler. Adapters call it with the headers and the raw body. */
export function receiver(
  options: ReceiverOptions,
  handler: CallHandler,
): (headers: AnyHeaders, body: Uint8Array) => Promise<Reply> {
  const isCurrent = options.fence === true ? fenceTracker() : options.fence;
  if (options.secrets !== null) warnIfUnusable(options.secrets);
  return async (headers, body) => {
    try {
      const call =
        options.secrets === null ? new Call(lowercaseHeaders(headers), body) : verify(headers, body, options.secrets);
      if (isCurrent && !(await isCurrent(call))) return reply(409, "a later attempt has begun");
      const result = await inheritedTraceparent.run(call.headers.traceparent, handler, call);
      if (result instanceof Response) {
        return { status: result.status, headers: replyHeaders(result), body: await result.text() };
      }
      return result === LATER ? reply(202) : reply(200, result);
    } catch (error) {
      if (error instanceof NotVerified) return reply(401, error.message);
      if (error instanceof Final) return reply(410, error.message);
      const message = describeError(error);
      if (error instanceof Retry || error instanceof Snooze) {
        const delay = clampDelay(error.after);
        const snooze = error instanceof Snooze && { "horolog-snooze": `${delay}ms` };
        return reply(503, message, { "retry-after": String(Math.ceil(delay / 1000)), ...snooze });
      }
      const { app, id, attempt } = new Call(lowercaseHeaders(headers), body);
      console.error(`horolog: attempt ${attempt} of ${app}/${id} failed: ${withCauses(error)}`);
      return reply(500, message);
    }
  };
}

/** Only warns, because build tools and tests often load the application without its secrets. */
function warnIfUnusable(secrets: string | string[]): void {
  try {
    if (![secrets].flat().map((secret) => new Webhook(secret)).length) throw new Error("there is none");
  } catch (error) {
    console.warn(`horolog: a webhook secret is missing or invalid, so deliveries will fail: ${describeError(error)}`);
  }
}

/** The headers that matter to the cluster. Others may describe an encoding that reading the body has removed. */
function replyHeaders({ headers }: Response): Record<string, string> {
  return Object.fromEntries([...headers].filter(([name]) => /^(content-type|retry-after|horolog-snooze)$/.test(name)));
}

function reply(status: number, result?: unknown, headers: Record<string, string> = {}): Reply {
  if (result === undefined) return { status, headers, body: "" };
  const type = typeof result === "string" ? "text/plain" : "application/json";
  return { status, headers: { ...headers, "content-type": `${type}; charset=utf-8` }, body: formatResult(result) };
}

function lowercaseHeaders(headers: AnyHeaders): Record<string, string> {
  const entries = headers instanceof Headers ? [...headers] : Object.entries(headers);
  return Object.fromEntries(entries.map(([name, value]) => [name.toLowerCase(), String(value)]));
}

/** Returns a check that a call's fencing token is the highest that this process has seen for its task. */
function fenceTracker(): (call: Call) => boolean {
  const highest = new Map<string, bigint>();
  return (call) => {
    // Tokens restart when a purged task's id is used again, but the message id is new then.
    const [key, fence] = [`${call.app}/${call.id}/${call.headers["webhook-id"]}`, BigInt(call.fence)];
    if (fence < (highest.get(key) ?? 0n)) return false;
    // Reinsert the key so that the least recently used entry is evicted first.
    highest.delete(key);
    highest.set(key, fence);
    if (highest.size > FENCES_MAX) highest.delete(highest.keys().next().value as string);
    return true;
  };
}
