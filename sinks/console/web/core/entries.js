// The user's notes, dismissals and saved valuations. `visits` holds what pages remember: the homes
// that were seen, the defaults of an offer, and shared links.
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

/** @type {Set<EntryKind>} */
const known = new Set();
let isForbidden = false;

export const hasAccount = () => Boolean(about.alerts && about.user) && !isForbidden;

/** @type {(kind: EntryKind) => boolean} Until they are loaded, no entry means nothing. */
export const hasEntries = (kind) => known.has(kind) || !hasAccount();

/** @param {EntryKind[]} kinds */
export async function loadEntries(...kinds) {
  if (!hasAccount()) return entries;
  /** @type {{entries: (Entry & {kind: EntryKind})[]}} */
  const page = await request(`/api/account/entries?kinds=${kinds}`).catch((error) => {
    // Credentials that may only read have no account, and therefore no entries.
    isForbidden = error.status === 403;
    if (isForbidden) return { entries: [] };
    throw error;
  });
  for (const kind of kinds) {
    const own = page.entries.filter((entry) => entry.kind === kind);
    entries[kind] = new Map(own.map((entry) => [entry.id, entry]));
    known.add(kind);
  }
  return entries;
}

/**
 * Stores an entry, or deletes it if `content` is null.
 * @type {(kind: EntryKind, id: string, content: Partial<Entry> | null) => Promise<void>}
 */
export const setEntry = async (kind, id, content) => {
  const options = content ? { method: "PUT", body: JSON.stringify(content) } : { method: "DELETE" };
  const path = `/api/account/entries/${kind}/${encodeURIComponent(id)}`;
  // The write completes even if the user closes the tab.
  await request(path, { ...options, keepalive: true });
  if (content)
    entries[kind].set(id, { id, text: "", price: null, updated: Date.now(), ...content });
  else entries[kind].delete(id);
  redraw();
};

/** @type {(id: string, price: Maybe<number>) => boolean} A lower price ends a dismissal. */
export const isDismissed = (id, price) =>
  (price ?? 0) >= (entries.dismissals.get(id)?.price ?? Infinity);
