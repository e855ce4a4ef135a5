/**
 * Describes thrown values without the data that is attached to them. The errors of HTTP and database clients refer to the
 * request that failed, with its credentials and body, so a thrown object must never reach `inspect` or `console`.
 */

import { inspect, types } from "node:util";

/** Fields that classify a failure. */
const CODE_FIELDS = ["code", "status", "statusCode"];
/** Fields in which an object that is not an `Error` usually has its message. */
const MESSAGE_FIELDS = ["name", "message", "detail", "error", "reason", "statusText"];
/** Bounds a log entry. A getter can produce causes without end. */
const LOGGED_ERRORS_MAX = 100;

export function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value);
}

/** Describes any value on one line, even one without a prototype or with getters that throw. */
export function summarize(value: unknown): string {
  try {
    if (!isObject(value)) return onOneLine(value);
    const fields = formatFields(value, [...MESSAGE_FIELDS, ...CODE_FIELDS]);
    return fields ?? `an object with the fields ${onOneLine(Object.keys(value))}`;
  } catch {
    return `an unprintable ${typeof value}`;
  }
}

/** Formats an error with its stack trace, and those of all its causes. */
export function withCauses(error: unknown): string {
  const traces: string[] = [];
  // The loop also visits what it adds to the set, and a cycle adds nothing.
  const errors = new Set([error]);
  for (const link of errors) {
    if (traces.length === LOGGED_ERRORS_MAX) {
      traces.push("further errors, which are not shown");
      break;
    }

    try {
      traces.push(isError(link) ? traceOf(link) : summarize(link));
      for (const cause of causesOf(link)) errors.add(cause);
    } catch {
      traces.push("a value that cannot be read");
    }
  }
  return traces.join("\nCaused by: ");
}

function traceOf(error: Error): string {
  // The stack lacks the message if that was changed after the error was created.
  const stack = typeof error.stack === "string" ? error.stack : "";
  const trace =
    stack !== "" && stack.includes(error.message) ? stack : `${error.name}: ${error.message}\n${stack}`.trimEnd();

  const codes = formatFields(error, CODE_FIELDS);
  return codes ? `${trace} ${codes}` : trace;
}

/** Returns the `cause`, a wrapped `error`, and the errors in an array or an `AggregateError`. */
function causesOf(value: unknown): unknown[] {
  if (!isObject(value)) return [];
  if (Array.isArray(value)) return value.filter(isError);

  const { cause, error, errors } = value as Record<string, unknown>;
  const causes: unknown[] = cause === undefined ? [] : [cause];
  if (isError(error)) causes.push(error);
  return Array.isArray(errors) ? causes.concat(errors) : causes;
}

/** Formats those of the named fields that are text or numbers. Returns `undefined` if there are none. */
function formatFields(value: object, names: string[]): string | undefined {
  const fields = names
    .map((name): [string, unknown] => [name, Reflect.get(value, name)])
    .filter(([, field]) => typeof field === "string" || typeof field === "number");
  return fields.length > 0 ? onOneLine(Object.fromEntries(fields)) : undefined;
}

function isObject(value: unknown): value is object {
  return Object(value) === value;
}

function onOneLine(value: unknown): string {
  return inspect(value, { breakLength: Number.POSITIVE_INFINITY });
}
