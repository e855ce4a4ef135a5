/** A worker's requests to the cluster, and whether the latest one succeeded. */

import type { Client } from "./client.js";
import { HorologError } from "./errors.js";
import { describeError } from "./outcome.js";
import { type Answer, headerOf, isTooLargeForGateway, type Shape } from "./response.js";
import { isRetryable, type Request } from "./transport.js";

/** The shortest interval between two warnings about an outage, in milliseconds. */
const WARNING_INTERVAL = 30_000;
/** Limits one try to report outcomes or to deregister, so that unresponsive nodes do not let the leases expire. */
export const REPORT_TRY_TIMEOUT = 3_000;

export class Connection {
  /** Why the cluster counts as unreachable, if it does. */
  problem: string | undefined = "no response from the cluster yet";
  /** Aborted after deregistration, which ends all requests. */
  readonly closed = new AbortController();
  #nextWarningAt = 0;

  constructor(readonly client: Client) {}

  /** Sends a request that only horolog itself can reject, and warns if the cluster is unreachable. */
  request(method: string, path: string, options: Request = {}): Promise<Answer> {
    const onOutage = (error: HorologError): void => {
      if (performance.now() >= this.#nextWarningAt) {
        this.#nextWarningAt = performance.now() + WARNING_INTERVAL;
        console.warn(`horolog: the worker cannot reach the cluster, and keeps trying: ${error.message}`);
      }
      options.onOutage?.(error);
    };
    return this.client.request(method, path, { ...options, persistent: true, onOutage });
  }

  /** Sends a POST that counts for the worker's health. Returns the response body, with the server's time as `now`. */
  async post(path: string, body: unknown, options: Request & { expects: Shape }): Promise<any> {
    const onOutage = (error: HorologError): void => {
      this.problem = describeError(error);
      options.onOutage?.(error);
    };
    try {
      const response = await this.request("POST", path, { body, signal: this.closed.signal, ...options, onOutage });
      this.problem = undefined;
      return { ...(response.body as object), now: Date.parse(headerOf(response, "date") ?? "") || Date.now() };
    } catch (error) {
      this.problem = describeError(error);
      throw error;
    }
  }
}

export function isTransient(error: unknown): boolean {
  return error instanceof HorologError && isRetryable(error);
}

/** Returns whether `replies` has one result for each lease that was sent. */
export function answersEach(replies: any, sent: unknown[]): boolean {
  return Array.isArray(replies) && replies.length === sent.length && replies.every((reply) => reply?.lease);
}

/** As `onOutage`, ends a request that a gateway finds too large, so that the caller can make it smaller. */
export function throwIfTooLarge(error: HorologError): void {
  if (isTooLargeForGateway(error)) throw error;
}

export function halves<T>(items: T[]): T[][] {
  const middle = Math.ceil(items.length / 2);
  return [items.slice(0, middle), items.slice(middle)];
}
