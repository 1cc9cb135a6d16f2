// The user's notes, dismissals, saved valuations and visits.
import { about } from "./account.js";
import { request } from "./api.js";
import { redraw } from "./html.js";

/** @type {Record<EntryKind, Map<string, Entry>>} */
export const entries = {
  notes: new Map(),
  dismissals: new Map(),
  valuations: new Map(),
  visits: new Map(),
};

/** @param {EntryKind[]} kinds */
export async function loadEntries(...kinds) {
  if (!about.alerts || !about.user) return entries;
  /** @param {EntryKind} kind */
  const load = async (kind) => {
    /** @type {{entries: Entry[]}} */
    const page = await request(`/api/account/entries/${kind}`).catch((error) => {
      // Credentials that may only read have no account, and therefore no entries.
      if (error.status === 403) return { entries: [] };
      throw error;
    });
    entries[kind] = new Map(page.entries.map((entry) => [entry.id, entry]));
  };
  await Promise.all(kinds.map(load));
  return entries;
}

/**
 * Stores an entry, or deletes it if `content` is null.
 * @type {(kind: EntryKind, id: string, content: Partial<Entry> | null) => Promise<void>}
 */
export const setEntry = async (kind, id, content) => {
  const options = content ? { method: "PUT", body: JSON.stringify(content) } : { method: "DELETE" };
  await request(`/api/account/entries/${kind}/${encodeURIComponent(id)}`, options);
  if (content)
    entries[kind].set(id, { id, text: "", price: null, updated: Date.now(), ...content });
  else entries[kind].delete(id);
  redraw();
};

/** @type {(id: string, price: Maybe<number>) => boolean} A lower price ends a dismissal. */
export const isDismissed = (id, price) =>
  (price ?? 0) >= (entries.dismissals.get(id)?.price ?? Infinity);
