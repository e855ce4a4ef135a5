/**
 * JSON without loss of integer precision: integers too large for a double are parsed as `bigint`, and a `bigint` is
 * serialized as a number.
 */

import { randomUUID } from "node:crypto";
import { warnIfLikelySeconds } from "./duration.js";

/** Prefix of the placeholder strings that temporarily stand in for large integers. Random, so input cannot forge it. */
const BIGINT_PREFIX = `${randomUUID()}:`;
const BIGINT_PLACEHOLDER = new RegExp(`"${BIGINT_PREFIX}(-?\\d+)"`, "g");
/** Fast path: integers with fewer than 16 digits are always safe. V8 searches eight times slower for `\d{16}`. */
const LONG_DIGIT_RUN = new RegExp("\\d".repeat(16));
/** Slower, but passes over most digits in strings, such as those of trace ids. */
const LONG_NUMBER = /(?:^|[\s:,[])-?\d{16}/;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g;
/** Fields that the server passes on without reading them. */
const USER_DATA = new Set(["payload", "params", "body", "result", "progress"]);
/** Durations that are rarely meant to be below a second. */
const LONG_DURATIONS = new Set([
  ...["delay", "max_delay", "timeout", "accept_timeout", "max_age", "fixed"],
  ...["fixed_delay", "misfire", "window", "no_success_for", "backlog_age", "cooldown", "remind_every"],
]);

export function parse(text: string): unknown {
  if (!LONG_DIGIT_RUN.test(text) || !LONG_NUMBER.test(text)) return JSON.parse(text);
  const marked = text.replace(TOKEN, (token) =>
    /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${BIGINT_PREFIX}${token}"` : token,
  );
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(BIGINT_PREFIX) ? BigInt(value.slice(BIGINT_PREFIX.length)) : value,
  );
}

export function stringify(value: unknown): string {
  try {
    // Several times faster without a replacer.
    const text: string | undefined = JSON.stringify(value);
    if (text !== undefined) return text;
  } catch {
    // The value contains a `bigint`, or fails again below.
  }
  const text = JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${BIGINT_PREFIX}${part}` : part));
  if (text === undefined) throw new TypeError(`a ${typeof value} cannot be written as JSON`);
  return text.replace(BIGINT_PLACEHOLDER, "$1");
}

/** Serializes a request. JSON would turn `NaN` or an invalid `Date` into `null`, which the server reads as "now". */
export function stringifyRequest(request: unknown): string {
  const text = stringify(request);
  checkNumbers(request, "request");
  return text;
}

function checkNumbers(value: unknown, field: string): void {
  if (typeof value === "number" || value instanceof Date) {
    if (!Number.isFinite(Number(value))) throw new TypeError(`\`${field}\` is ${value}`);
    if (LONG_DURATIONS.has(field)) warnIfLikelySeconds(field, Number(value));
  } else if (typeof value === "object" && value !== null) {
    for (const name of Object.keys(value)) if (!USER_DATA.has(name)) checkNumbers((value as any)[name], name);
  }
}

/**
 * Formats a handler's result. Falls back to `String`, because a serialization error must not cause a retry. Such results
 * are often returned by accident, like an HTTP response with its credentials, so their fields are not inspected.
 */
export function formatResult(result: unknown): string {
  if (typeof result === "string") return result;
  try {
    return stringify(result);
  } catch {
    return toText(result);
  }
}

function toText(value: unknown): string {
  try {
    return String(value);
  } catch {
    return `an unprintable ${typeof value}`;
  }
}
