/** Error types. */

import { toMilliseconds, warnIfLikelySeconds } from "./duration.js";
import type { Duration } from "./models.js";

/** An error response from the server (RFC 9457 problem details). */
export interface Problem {
  /** Such as `/problems/unknown-task`. */
  type: string;
  title: string;
  status: number;
  detail: string;
  /** Seconds. */
  retry_after?: number | null;
  app?: string | null;
  id?: string | null;
}

/** Base class for server and network errors. */
export class HorologError extends Error {
  /** The last segment of the problem's `type`, such as `unknown-task`; `""` if horolog did not respond. */
  readonly type: string;
  /** Milliseconds after which the same request may succeed. */
  readonly retryAfter: number | undefined;

  constructor(
    message: string,
    readonly problem?: Problem,
    options?: { cause?: unknown },
  ) {
    super(message, options);
    this.name = new.target.name;
    this.type = problem?.type.split("/").pop() ?? "";
    this.retryAfter = problem?.retry_after ? problem.retry_after * 1000 : undefined;
  }
}

/** The request is invalid; the message says how to fix it. */
export class Invalid extends HorologError {}
/** The token is missing or invalid, or its role lacks permission. */
export class Denied extends HorologError {}
export class NotFound extends HorologError {}
/** The request conflicts with an existing resource or a concurrent update. */
export class Conflict extends HorologError {}
/** Rate-limited or overloaded. The request had no effect. */
export class TooFast extends HorologError {}
/** No node could accept the request. It had no effect. */
export class Unavailable extends HorologError {}
/** Like `Unavailable`, but not retryable: the certificate is untrusted or the address is invalid. */
export class Unreachable extends Unavailable {}
/** The request may have taken effect. Read the task, or resend the same request. */
export class Unknown extends HorologError {}

const KINDS: Record<number, typeof HorologError> = {
  400: Invalid,
  401: Denied,
  403: Denied,
  404: NotFound,
  405: Invalid,
  408: Unavailable,
  409: Conflict,
  410: NotFound,
  412: Conflict,
  413: Invalid,
  415: Invalid,
  422: Invalid,
  429: TooFast,
  500: Unknown,
  502: Unknown,
  503: Unavailable,
  504: Unknown,
};

/** Converts a problem response to the matching error type. */
export function errorOf(problem: Problem): HorologError {
  const Kind = KINDS[problem.status] ?? HorologError;
  return new Kind(problem.detail || problem.title, problem);
}

/** The webhook is not from the cluster, was signed with a different secret, or has an expired timestamp. */
export class NotVerified extends HorologError {}

/** Thrown by a handler to fail the task permanently, without retries. */
export class Final extends Error {
  override readonly name = "Final";
}

/** Thrown by a handler to fail the attempt and delay the next one by `after` milliseconds. */
export class Retry extends Error {
  override readonly name = "Retry";
  /** In milliseconds. */
  readonly after: number;

  constructor(message: string, after: Duration) {
    super(message);
    warnIfLikelySeconds("Retry", after);
    this.after = typeof after === "string" ? toMilliseconds(after) : after;
  }
}

/** Thrown by a handler to run the task again after a delay, without spending an attempt. */
export class Snooze extends Error {
  override readonly name = "Snooze";
  /** In milliseconds. */
  readonly after: number;

  constructor(after: Duration) {
    super("snoozed");
    warnIfLikelySeconds("Snooze", after);
    // A misread delay would make the task spin, since no attempt limit ends it.
    this.after = typeof after === "number" && !Number.isNaN(after) ? after : toMilliseconds(after);
  }
}
