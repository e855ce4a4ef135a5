/** Webhook adapters for common frameworks. Each must pass on the raw body, or signature verification fails. */

import type { IncomingMessage, ServerResponse } from "node:http";

import { BODY_MAX, type CallHandler, type ReceiverOptions, receiver } from "./receive.js";

const ALREADY_PARSED =
  "horolog: the body was parsed before. Put this route before `express.json()`, or keep `req.rawBody`";

/** For Express and `node:http`: `app.post("/hook", express(options, handler))`, before any `express.json()`. */
export function express(options: ReceiverOptions, handler: CallHandler) {
  const receive = receiver(options, handler);
  return async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const body = await rawBody(request).catch(() => undefined);
    // The caller disconnected. Express 4 and `node:http` would leave a rejection unhandled, which ends the process.
    if (body === undefined) return void response.destroy();
    const reply = typeof body === "string" ? { status: 500, headers: {}, body } : await receive(request.headers, body);
    // Other middleware, such as a timeout, may have responded in the meantime.
    if (!response.headersSent) response.writeHead(reply.status, reply.headers).end(reply.body);
  };
}

/** Returns the raw request body, or an error message if it is unavailable. */
async function rawBody(request: IncomingMessage): Promise<Uint8Array | string> {
  const { rawBody, body } = request as { rawBody?: unknown; body?: unknown };
  for (const bytes of [rawBody, body]) if (bytes instanceof Uint8Array) return bytes;
  if (request.readableEnded) {
    console.error(ALREADY_PARSED);
    return ALREADY_PARSED;
  }
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of request) {
    size += chunk.length;
    if (size > BODY_MAX) return "horolog: the body is too large";
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** The subset of a Fastify server that the adapter uses. */
interface Fastify {
  removeAllContentTypeParsers(): void;
  addContentTypeParser(type: string, options: { parseAs: "buffer" }, parser: (...of: any[]) => void): unknown;
  post(path: string, options: { bodyLimit: number }, handler: (request: any, reply: any) => unknown): unknown;
}

/** For Fastify: `app.register(fastify("/hook", options, handler))`. Body parsing on other routes is unaffected. */
export function fastify(path: string, options: ReceiverOptions, handler: CallHandler) {
  const receive = receiver(options, handler);
  return async (app: Fastify): Promise<void> => {
    app.removeAllContentTypeParsers();
    app.addContentTypeParser("*", { parseAs: "buffer" }, (_request, body, done) => done(null, body));
    app.post(path, { bodyLimit: BODY_MAX }, async (request, response) => {
      const reply = await receive(request.headers, request.body ?? new Uint8Array());
      return response.code(reply.status).headers(reply.headers).send(reply.body);
    });
  };
}

/** The subset of a Hono context that the adapter uses. */
interface Hono {
  req: { raw: Request; arrayBuffer(): Promise<ArrayBuffer> };
}

/** For Hono: `app.post("/hook", hono(options, handler))`. */
export function hono(options: ReceiverOptions, handler: CallHandler) {
  const receive = receiver(options, handler);
  return async (context: Hono): Promise<Response> => {
    const body = new Uint8Array(await context.req.arrayBuffer());
    const { body: text, ...rest } = await receive(context.req.raw.headers, body);
    return new Response(text || null, rest);
  };
}
