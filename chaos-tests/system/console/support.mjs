// What all of the console's tests share: where things are, and waiting for a condition.

import { existsSync, mkdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

export const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
export const PROGRAMS = resolve(process.env.PROGRAMS || `${ROOT}/target/debug`);
/** Starts the members. An older build does not have it. */
export const CLUSTER = existsSync(`${PROGRAMS}/cluster`) ? `${PROGRAMS}/cluster` : `${ROOT}/target/debug/cluster`;
/** Logs of the last run, and screenshots. */
export const KEPT = resolve(process.env.KEPT || `${ROOT}/target/console`);
mkdirSync(KEPT, { recursive: true });

/** Most things take a second; the limit is for a loaded machine. */
const PATIENCE_MS = Number(process.env.PATIENCE_S ?? 90) * 1000;
const LOOK_EVERY_MS = 50;

/** Returns the first value of `look` that is true. */
export async function until(what, look) {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    const seen = await look();
    if (seen) return seen;
    if (Date.now() > deadline) throw new Error(`not within ${PATIENCE_MS / 1000} s: ${what}`);
    await pause(LOOK_EVERY_MS);
  }
}
