/** One HTTP exchange, through the global agents of `node:http` and `node:https`, which keep connections open. */

import http, { type ClientRequest, type IncomingHttpHeaders } from "node:http";
import https from "node:https";
import type { TLSSocket } from "node:tls";

import { type HorologError, Invalid, Unavailable, Unknown, Unreachable } from "./errors.js";

/** How OpenSSL reports a peer that does not speak TLS, or that rejects the client's certificate. */
const TLS_MISCONFIGURED = /wrong version number|packet length too long|alert (certificate required|bad certificate)/;

export interface HttpRequest {
  method: string;
  url: string;
  headers: Record<string, string>;
  body: string | undefined;
  /** In milliseconds. */
  timeout: number;
  signal?: AbortSignal | undefined;
  /** Avoids idle connections, on which a reset would leave the outcome unknown. */
  needsNewConnection?: boolean;
}

export interface HttpResponse {
  url: string;
  status: number;
  headers: IncomingHttpHeaders;
  text: string;
}

/** Why there is no response. Not an error object, because each submit of a shared request gets its own. */
export interface NoResponse {
  Kind: typeof HorologError;
  message: string;
  cause?: unknown;
  /** The peer had closed a reused connection, which says nothing about its health. */
  isStale?: boolean;
}

/** Sends a request, and does not follow redirects. Rejects only with the reason of an aborted signal. */
export function exchange(request: HttpRequest): Promise<HttpResponse | NoResponse> {
  const { url, signal } = request;
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const outgoing = open(request);
    if ("Kind" in outgoing) return resolve(outgoing);
    let isConnecting = false;
    let hasResponse = false;

    const finish = (result: HttpResponse | NoResponse): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
      resolve(result);
    };
    const fail = (reason: string, cause?: Error): void => {
      const isUntrusted = (outgoing.socket as TLSSocket | null)?.authorizationError && isConnecting;
      const Kind = isUntrusted || TLS_MISCONFIGURED.test(reason) ? Unreachable : isConnecting ? Unavailable : Unknown;
      const isStale = cause !== undefined && outgoing.reusedSocket && !hasResponse;
      finish({ Kind, message: `${url}: ${reason}`, cause, isStale });
      outgoing.destroy();
    };
    const onError = (error: NodeJS.ErrnoException): void => fail(error.message.trim() || String(error.code), error);
    const abort = (): void => {
      reject(signal?.reason);
      fail("request aborted");
    };
    const timer = setTimeout(fail, Math.ceil(Math.max(0, request.timeout)), "request timed out");
    signal?.addEventListener("abort", abort);

    outgoing.on("error", onError);
    outgoing.on("socket", (socket) => {
      isConnecting = socket.connecting;
      if (!isConnecting) return;
      socket.once("encrypted" in socket ? "secureConnect" : "connect", () => {
        isConnecting = false;
      });
    });
    outgoing.on("response", (incoming) => {
      hasResponse = true;
      const chunks: Buffer[] = [];
      incoming.on("data", (chunk) => chunks.push(chunk));
      incoming.on("error", (error) => fail("the response was cut off", error));
      incoming.on("end", () => {
        const text = Buffer.concat(chunks).toString();
        finish({ url, status: incoming.statusCode ?? 0, headers: incoming.headers, text });
      });
    });
    outgoing.end(request.body);
  });
}

function open({ method, url, headers, body, needsNewConnection }: HttpRequest): ClientRequest | NoResponse {
  const target = new URL(url);
  if (target.username || target.password) {
    return { Kind: Unreachable, message: `the address of ${target.host} cannot contain credentials; use \`token\`` };
  }
  const client = target.protocol === "https:" ? https : target.protocol === "http:" ? http : undefined;
  if (!client) return { Kind: Unreachable, message: `${url}: the address must start with http:// or https://` };
  const length = body === undefined ? undefined : { "content-length": Buffer.byteLength(body) };
  try {
    // An agent has no option to skip its idle connections, but there are only so many of them.
    for (;;) {
      const outgoing = client.request(target, { method, headers: Object.assign({}, headers, length) });
      if (!needsNewConnection || !outgoing.reusedSocket) return outgoing;
      outgoing.on("error", () => {}).destroy();
    }
  } catch (cause) {
    return { Kind: Invalid, message: `${url}: ${(cause as Error).message}`, cause };
  }
}
