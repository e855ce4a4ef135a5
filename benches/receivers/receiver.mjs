/** Serves the origins that a JSON file describes, and prints one line of JSON for each request that has ended. */

import { readFileSync } from "node:fs";
import http from "node:http";
import http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * The fields are those of `Behaviour` in cases.py.
 *
 * @typedef {object} Origin
 * @property {number} port
 * @property {boolean} http2
 * @property {number} rate
 * @property {number} burst
 * @property {number} workers
 * @property {number} room
 * @property {number} full_status
 * @property {number} down_for
 * @property {number} refused_node
 */

/** @type {{ cert: string, key: string, origins: Origin[] }} */
const config = JSON.parse(readFileSync(process.argv[2], "utf8"));
const tls = { cert: readFileSync(config.cert), key: readFileSync(config.key) };

/** Returns a function that tells whether a request is within the rate. `burst` requests may come at once. */
function rateLimit(/** @type {number} */ rate, burst = rate) {
  let tokens = burst;
  let filledAt = Date.now();

  return () => {
    const now = Date.now();
    tokens = Math.min(burst, tokens + ((now - filledAt) * rate) / 1000);
    filledAt = now;

    const isAllowed = tokens >= 1;
    tokens -= Number(isAllowed);
    return isAllowed;
  };
}

/** Returns a function that queues work for the first free worker. Like most servers, it also does abandoned work. */
function workerPool(/** @type {number} */ workers) {
  const freeAt = new Array(workers).fill(0);

  return (/** @type {number} */ ms) => {
    const worker = freeAt.indexOf(Math.min(...freeAt));
    freeAt[worker] = Math.max(freeAt[worker], Date.now()) + ms;
    return sleep(freeAt[worker] - Date.now());
  };
}

/** Returns how many milliseconds a request takes once it has a worker. */
function jobLength(/** @type {URLSearchParams} */ query) {
  const mean = Number(query.get("ms"));
  if (Number(query.get("exponential"))) {
    return mean * Math.min(5, -Math.log(Math.random()));
  }

  const deviation = Number(query.get("spread")) * (2 * Math.random() - 1);
  return mean * (1 + deviation);
}

function serve(/** @type {Origin} */ origin) {
  const isAllowed = origin.rate ? rateLimit(origin.rate, origin.burst || origin.rate) : () => true;
  const work = origin.workers ? workerPool(origin.workers) : sleep;
  /** @type {Map<string | null, () => boolean>} */
  const streamLimits = new Map();
  let firstRequestAt = 0;
  let accepted = 0;

  function isWithinOwnLimit(/** @type {URLSearchParams} */ query) {
    const limit = Number(query.get("limit"));
    if (!limit) {
      return true;
    }

    const isAllowed = streamLimits.get(query.get("stream")) ?? rateLimit(limit);
    streamLimits.set(query.get("stream"), isAllowed);
    return isAllowed();
  }

  /** @returns {Promise<number>} */
  async function statusOf(/** @type {http.IncomingMessage} */ request) {
    firstRequestAt ||= Date.now();
    if (Date.now() < firstRequestAt + origin.down_for * 1000) {
      return 502;
    }
    if (Number(request.headers["horolog-node"]) === origin.refused_node) {
      return 403;
    }

    const query = new URL(request.url ?? "", "http://receiver").searchParams;
    if (!isAllowed() || !isWithinOwnLimit(query)) {
      return 429;
    }
    if (origin.room && accepted >= origin.room) {
      return origin.full_status;
    }

    accepted += 1;
    await work(jobLength(query));
    accepted -= 1;
    return Number(query.get("status"));
  }

  /** @type {http.RequestListener} */
  const handle = async (request, response) => {
    const record = { task: request.headers["horolog-task"], arrived: Date.now(), status: 0 };
    response.on("close", () => console.log(JSON.stringify({ ...record, ended: Date.now() })));
    request.resume();

    record.status = await statusOf(request);
    response.writeHead(record.status).end();
  };

  const server = origin.http2
    ? http2.createSecureServer({ ...tls, settings: { maxConcurrentStreams: 128 } }, handle)
    : http.createServer(handle);
  server.listen(origin.port, "127.0.0.1");
}

config.origins.forEach(serve);
