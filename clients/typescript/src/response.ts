/** Decides whether a response is horolog's own or a gateway's, and turns it into an answer or an error. */

import type { IncomingHttpHeaders } from "node:http";

import { Denied, errorOf, type HorologError, Invalid, type Problem, TooFast, Unavailable, Unknown } from "./errors.js";
import type { HttpResponse } from "./http.js";
import { parse } from "./json.js";

/** How many characters of a foreign response an error quotes. */
const EXCERPT_MAX = 120;
/** Statuses with which a gateway says that it did not forward the request, besides redirects. */
const NOT_FORWARDED = new Set([404, 405, 421]);
/** Statuses with which a gateway rejects the request itself. */
const REJECTIONS: Record<number, typeof HorologError> = { 400: Invalid, 401: Denied, 403: Denied, 413: Invalid };
const RAW_HEADERS = Symbol("raw headers");

export interface Answer {
  status: number;
  headers: Headers;
  body: unknown;
}

export interface Decoded extends HttpResponse {
  /** The parsed body, if its media type is one that horolog sends with this status. */
  json: any;
}

/** Returns whether the body of a successful response has the shape that a call expects. */
export type Shape = (body: any) => boolean;

export function decode(response: HttpResponse): Decoded {
  const { url, status, headers, text } = response;
  const type = headers["content-type"]?.split(";")[0]?.trim().toLowerCase();
  let json: unknown;
  try {
    if (type === (isSuccess(status) ? "application/json" : "application/problem+json")) json = parse(text);
    else if (type === "application/x-ndjson" && isSuccess(status)) json = text.split("\n").filter(Boolean).map(parse);
  } catch {
    // What does not parse is foreign.
  }
  return { url, status, headers, text, json };
}

export function isSuccess(status: number): boolean {
  return status >= 200 && status < 300;
}

export function isProblem(body: any): body is Problem {
  return typeof body?.type === "string" && body.type.startsWith("/problems/");
}

/** Returns horolog's answer or error, or `undefined` if the response is foreign. */
export function interpret({ status, headers, json }: Decoded, expects?: Shape): Answer | HorologError | undefined {
  if (!isSuccess(status)) return isProblem(json) ? errorOf(json) : undefined;
  return json !== undefined && (expects?.(json) ?? true) ? answerOf(status, headers, json) : undefined;
}

/** The error for a foreign response. For a `persistent` request, even a gateway's rejection is transient. */
export function foreignError({ url, status, headers, text }: HttpResponse, persistent: boolean): HorologError {
  let Kind = (!persistent && REJECTIONS[status]) || Unknown;
  if (status === 429) Kind = TooFast;
  if (NOT_FORWARDED.has(status) || (status >= 300 && status < 400)) Kind = Unavailable;
  const title = `${url} returned ${status}, and the response is not from horolog`;
  const excerpt = text
    .slice(0, EXCERPT_MAX)
    .replace(/[\s\p{Cc}]+/gu, " ")
    .trim();
  const detail = excerpt ? `${title}: ${excerpt}` : title;
  return new Kind(detail, { type: "", title, status, detail, retry_after: Number(headers["retry-after"]) || null });
}

/** Returns whether a gateway found the request too large. */
export function isTooLargeForGateway(error: unknown): boolean {
  const problem = (error as HorologError | undefined)?.problem;
  return problem?.status === 413 && !problem.type;
}

/** Reads a header without building the answer's `Headers`, which is slow. */
export function headerOf(answer: Answer, name: "etag" | "date"): string | undefined {
  const raw = (answer as { [RAW_HEADERS]?: IncomingHttpHeaders })[RAW_HEADERS];
  return raw ? raw[name] : (answer.headers.get(name) ?? undefined);
}

/** `headers` is an own property, so that a subclass of `Client` can copy the answer with `...`. */
const LAZY_HEADERS: PropertyDescriptor & ThisType<Answer & { [RAW_HEADERS]: IncomingHttpHeaders }> = {
  enumerable: true,
  configurable: true,
  get() {
    this.headers = new Headers(Object.entries(this[RAW_HEADERS]).map(([name, value]) => [name, String(value)]));
    return this.headers;
  },
  set(value: Headers) {
    Object.defineProperties(this, { headers: { value, writable: true }, [RAW_HEADERS]: { value: undefined } });
  },
};

function answerOf(status: number, headers: IncomingHttpHeaders, body: unknown): Answer {
  return Object.defineProperty({ status, body, [RAW_HEADERS]: headers }, "headers", LAZY_HEADERS) as unknown as Answer;
}
