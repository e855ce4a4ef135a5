/** A worker's requests to the cluster, and whether the latest one succeeded. */

import type { Client } from "./client.js";
import { HorologError } from "./errors.js";
import { describeError } from "./outcome.js";
import { isRetryable, type Request } from "./transport.js";

/** Items per request. With 4 KiB of progress and 1 KiB of text escaped sixfold, they stay below the 1 MiB limit. */
export const ITEMS_MAX = 90;

export class Connection {
  /** Why the cluster counts as unreachable, if it does. */
  problem: string | undefined = "no response from the cluster yet";
  /** Aborted after deregistration, which ends all requests. */
  readonly closed = new AbortController();

  constructor(readonly client: Client) {}

  /** Sends a POST and returns the response body, with the server's time as `now`. */
  async post(path: string, body: unknown, options: Request = {}): Promise<any> {
    const onOutage = (error: unknown): void => {
      this.problem = describeError(error);
      options.onOutage?.(error as HorologError);
    };
    try {
      const response = await this.client.request("POST", path, {
        body,
        signal: this.closed.signal,
        ...options,
        onOutage,
      });
      this.problem = undefined;
      return { ...(response.body as object), now: Date.parse(response.headers.get("date") ?? "") || Date.now() };
    } catch (error) {
      this.problem = describeError(error);
      throw error;
    }
  }
}

export function isTransient(error: unknown): boolean {
  return error instanceof HorologError && isRetryable(error);
}
