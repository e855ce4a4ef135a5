/**
 * Allocates TCP ports that no other test uses, in this process or another. As in `tests/support/ports.rs`, a process
 * claims a block of ports by binding the first one for UDP until it exits, and uses each port only once.
 */

import { createSocket } from "node:dgram";
import { once } from "node:events";
import { createServer } from "node:net";

/** Browsers refuse port 10080 and some below it. */
const FIRST_PORT = 10_200;
/** Stays below the ephemeral range, in which an outgoing connection could take a port. */
const END_PORT = 20_000;
const BLOCK = 200;

async function claimBlock(first: number): Promise<boolean> {
  const claim = createSocket("udp4").bind(first, "127.0.0.1");
  try {
    await once(claim, "listening");
  } catch {
    claim.close();
    return false;
  }
  claim.unref();
  return true;
}

async function isFree(port: number): Promise<boolean> {
  const server = createServer().listen(port, "127.0.0.1");
  try {
    await once(server, "listening");
  } catch {
    return false;
  }
  await once(server.close(), "close");
  return true;
}

async function* freePorts(): AsyncGenerator<number, never> {
  for (let first = FIRST_PORT; first < END_PORT; first += BLOCK) {
    if (!(await claimBlock(first))) continue;

    for (let port = first; port < first + BLOCK; port++) {
      if (await isFree(port)) yield port;
    }
  }
  throw new Error("all port blocks are in use");
}

const unused = freePorts();

export async function freePort(): Promise<number> {
  return (await unused.next()).value;
}
