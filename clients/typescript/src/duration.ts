/** Parses the API's durations. */

import type { Duration } from "./models.js";

const UNITS: Record<string, number> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };
const PART = /(\d+(?:\.\d+)?)\s*(ms|[smhdw])/g;
const ISO = /^P(?:\d+W)?(?:\d+D)?(?:T(?:\d+H)?(?:\d+M)?(?:\d+(?:\.\d+)?S)?)?$/;
/** A smaller number of milliseconds was probably meant as seconds. */
const PLAUSIBLE_MIN = 1000;

const warnedFields = new Set<string>();

/** Warns once per field about a bare number that is suspiciously small. */
export function warnIfLikelySeconds(field: string, duration: Duration): void {
  if (typeof duration !== "number" || !(duration > 0 && duration < PLAUSIBLE_MIN) || warnedFields.has(field)) return;
  warnedFields.add(field);
  console.warn(
    `horolog: \`${field}\` is ${duration}, which is read as milliseconds; write "${duration}ms" or "${duration}s"`,
  );
}

export function toMilliseconds(duration: Duration): number {
  const text = String(duration).trim();
  if (/^\d+(\.\d+)?$/.test(text)) return Number(text);
  const plain = ISO.test(text) ? text.replace(/[PT]/g, "").toLowerCase() : text;
  if (!plain || plain.replace(PART, "").trim()) throw new TypeError(`"${text}" is not a duration such as 1h30m`);
  return [...plain.matchAll(PART)].reduce((sum, [, count, unit]) => sum + Number(count) * UNITS[unit!]!, 0);
}
