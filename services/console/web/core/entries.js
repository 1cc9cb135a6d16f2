// The user's notes, dismissals and saved valuations. `visits` holds what pages remember: the homes
// that were seen, the defaults of an offer, and shared links.
import { about } from "./account.js";
import { request } from "./api.js";
import { entriesByListing } from "./homes.js";
import { redraw } from "./html.js";

/** @type {Record<EntryKind, Map<string, Entry>>} All listings of a home have the same entry. */
export const entries = {
  notes: new Map(),
  dismissals: new Map(),
  valuations: new Map(),
  visits: new Map(),
};

/** @type {Set<EntryKind>} */
const known = new Set();
let isForbidden = false;
let writes = 0;

export const hasAccount = () => Boolean(about.alerts && about.user) && !isForbidden;

/** @type {(kind: EntryKind) => boolean} Until they are loaded, no entry means nothing. */
export const hasEntries = (kind) => known.has(kind) || !hasAccount();

/**
 * @param {EntryKind[]} kinds
 * @returns {Promise<typeof entries>}
 */
export async function loadEntries(...kinds) {
  if (!hasAccount()) return entries;
  const before = writes;
  /** @type {{entries: (Entry & {kind: EntryKind})[]}} */
  const page = await request(`/api/account/entries?kinds=${kinds}`).catch((error) => {
    // Credentials that may only read have no account, and therefore no entries.
    isForbidden = error.status === 403;
    if (isForbidden) return { entries: [] };
    throw error;
  });
  // The response may precede a write that has finished meanwhile.
  if (writes !== before) return loadEntries(...kinds);
  for (const kind of kinds) {
    const own = page.entries.filter((entry) => entry.kind === kind);
    entries[kind] = entriesByListing(kind, own);
    known.add(kind);
  }
  return entries;
}

/**
 * Stores the entry of a home, or deletes it if `content` is null.
 * @type {(kind: EntryKind, id: string, content: Partial<Entry> | null) => Promise<void>}
 */
export const setEntry = async (kind, id, content) => {
  /** @type {(listing: string, options: RequestInit) => Promise<unknown>} It outlasts the tab. */
  const send = (listing, options) =>
    request(`/api/account/entries/${kind}/${encodeURIComponent(listing)}`, {
      ...options,
      keepalive: true,
    });
  const { listings = [id], stored = [id] } = entries[kind].get(id) ?? {};
  // The earlier entries go only once their replacement is stored.
  const kept = content ? stored.slice(0, 1) : [];
  if (content) await send(kept[0], { method: "PUT", body: JSON.stringify(content) });
  for (const old of stored.slice(kept.length)) await send(old, { method: "DELETE" });
  writes++;
  const entry = {
    id: listings[0],
    text: "",
    price: null,
    updated: Date.now(),
    listings,
    stored: kept,
    ...content,
  };
  for (const listing of listings)
    if (content) entries[kind].set(listing, entry);
    else entries[kind].delete(listing);
  redraw();
};

/** @type {(kind: EntryKind) => Entry[]} One for each home, under its current listing. */
export const homeEntries = (kind) => [...new Set(entries[kind].values())];

/** @type {(id: string, price: Maybe<number>) => boolean} A lower price ends a dismissal. */
export const isDismissed = (id, price) =>
  (price ?? 0) >= (entries.dismissals.get(id)?.price ?? Infinity);
