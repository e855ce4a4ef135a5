/** Maps what a handler returned or threw to a settlement that the server accepts. */

import { Final, Retry, Snooze } from "./errors.js";
import { formatResult } from "./json.js";
import { isError, summarize } from "./thrown.js";

/** The server stores this many bytes of a result or error. */
export const TEXT_BYTES_MAX = 1024;
/** The longest delay that the server accepts: 3,650 days. */
const DELAY_MAX = 3650 * 86_400_000;
const STACK_FRAME = /^\s+at .*(:\d+:\d+|<anonymous>|index \d+)/;

/** The outcome of a lease, as reported to the server. */
export interface Settlement {
  lease: string;
  ok?: false;
  result?: string;
  error?: string;
  retry_after?: number;
  snooze?: number;
  final?: true;
  release?: true;
  progress?: unknown;
}

export function success(lease: string, result: unknown): Settlement {
  return result === undefined ? { lease } : { lease, result: truncate(formatResult(result)) };
}

export function failure(lease: string, error: unknown): Settlement {
  if (error instanceof Snooze) return { lease, snooze: clampDelay(error.after) };
  const failed: Settlement = { lease, ok: false, error: truncate(oneLine(describeError(error))) };
  if (error instanceof Final) return { ...failed, final: true };
  return error instanceof Retry ? { ...failed, retry_after: clampDelay(error.after) } : failed;
}

/** Returns the message of whatever was thrown, after its type if that says more than `Error`. */
export function describeError(error: unknown): string {
  try {
    if (typeof error === "string") return error;
    if (!isError(error)) return summarize(error);
    const type = error.name === "Error" ? error.constructor.name || "Error" : error.name;
    if (!error.message) return String(type);
    const isPlain = type === "Error" || error instanceof Final || error instanceof Retry;
    return isPlain ? String(error.message) : `${type}: ${error.message}`;
  } catch {
    return summarize(error);
  }
}

/** The server groups tasks by their error, so it must not vary with the stack frames that some messages include. */
function oneLine(text: string): string {
  const lines = text.split(/\r?\n/).filter((line, index) => index === 0 || !STACK_FRAME.test(line));
  return lines.length === 1
    ? lines[0]!
    : lines
        .map((line) => line.trim())
        .filter(Boolean)
        .join(" ");
}

export function clampDelay(ms: number): number {
  return Number(ms) > 0 ? Math.min(DELAY_MAX, Math.ceil(Number(ms))) : 0;
}

/** Drops text that the server cannot store, as each code unit takes at least a byte. Replaces lone surrogates. */
function truncate(text: string): string {
  return Buffer.from(text.slice(0, TEXT_BYTES_MAX)).toString();
}
