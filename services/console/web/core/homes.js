// Groups a user's work by home. Each item is stored under one listing, and names the others.

/** @typedef {{id: string, listings?: string[]}} Item */
/**
 * @template T
 * @typedef {object} Home
 * @property {string[]} ids Its listings, starting with the current one.
 * @property {T[]} items
 */

/**
 * Returns the home of each listing. The first item of a home decides which listing is current.
 * @template {Item} T
 * @param {T[]} items
 */
export function byHome(items) {
  /** @type {Map<string, Home<T>>} */
  const homes = new Map();
  for (const item of items) {
    const ids = item.listings ?? [item.id];
    const known = [...new Set(ids.flatMap((id) => homes.get(id) ?? []))];
    const home = {
      ids: [...new Set([...known.flatMap((other) => other.ids), ...ids])],
      items: [...known.flatMap((other) => other.items), item],
    };
    for (const id of home.ids) homes.set(id, home);
  }
  return homes;
}

/**
 * Returns the entry that applies to each listing: the home's latest one, or all of its notes.
 * @type {(kind: EntryKind, stored: Entry[]) => Map<string, Entry>}
 */
export const entriesByListing = (kind, stored) => {
  const found = new Map();
  const newestFirst = [...stored].sort((a, b) => b.updated - a.updated);
  for (const { ids, items } of new Set(byHome(newestFirst).values())) {
    const texts = new Set(items.map(({ text }) => text));
    const text = kind === "notes" ? [...texts].join("\n\n") : items[0].text;
    const entry = {
      ...items[0],
      id: ids[0],
      text,
      listings: ids,
      stored: items.map(({ id }) => id),
    };
    for (const id of ids) found.set(id, entry);
  }
  return found;
};
