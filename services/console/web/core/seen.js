// Packs the set of homes that a user has seen into a few records of text.
//
// A record is a sequence of fixed-length hashes, and is never changed. To add homes, a tab writes
// new records that include the partly filled ones, and then deletes those. Tabs and devices
// therefore need no lock: at worst, a home is in two records until the next addition.

const HASH_LENGTH = 8;
/** An entry holds 4,000 characters. */
const RECORD_HOMES = 500;
/** Beyond this, the homes that were seen first are forgotten. */
export const HOMES_MAX = 20_000;

/** @typedef {Pick<Entry, "id" | "text" | "updated">} SeenRecord */

/**
 * Returns a hash of 41 bits. With a full set, an unseen home is taken for a seen one once in 100
 * million times. The hashes are stored, so the function must not change.
 * @param {string} id
 */
export function hashOf(id) {
  /** @param {number} multiplier */
  const half = (multiplier) => {
    let hash = 0x811c9dc5;
    for (let at = 0; at < id.length; at++) {
      hash = Math.imul(hash ^ id.charCodeAt(at), multiplier);
      hash ^= hash >>> 15;
    }
    return ((hash >>> 0) % 36 ** 4).toString(36).padStart(4, "0");
  };
  return half(0x85ebca6b) + half(0xc2b2ae35);
}

/** @type {(text: string) => string[]} */
export const hashesIn = (text) => text.match(new RegExp(`.{${HASH_LENGTH}}`, "g")) ?? [];

/**
 * Returns the texts of the records to write, and the IDs of those to delete afterwards.
 * @type {(records: SeenRecord[], hashes: string[]) => {write: string[], remove: string[]}}
 */
export const planAddition = (records, hashes) => {
  const oldestFirst = [...records].sort((a, b) => a.updated - b.updated);
  const full = oldestFirst.filter(({ text }) => text.length >= RECORD_HOMES * HASH_LENGTH);
  const partial = oldestFirst.filter((record) => !full.includes(record));
  const merged = [...new Set([...partial.flatMap(({ text }) => hashesIn(text)), ...hashes])];
  const write = [];
  while (merged.length) write.push(merged.splice(0, RECORD_HOMES).join(""));
  const excess = Math.max(0, full.length + write.length - HOMES_MAX / RECORD_HOMES);
  return { write, remove: [...partial, ...full.slice(0, excess)].map(({ id }) => id) };
};
