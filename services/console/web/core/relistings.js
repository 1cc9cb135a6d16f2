// A listing that joins an open list may be of a home that the user has already worked on.
import { favourites, loadFavourites } from "./account.js";
import { entries, loadEntries } from "./entries.js";
import { redraw } from "./html.js";

/** The alerts service can learn of a listing slightly after the service that lists it. */
const LAG_MS = 1000;
/** @type {EntryKind[]} */
const KINDS = ["notes", "dismissals", "valuations"];

async function reloadWork() {
  const used = KINDS.filter((kind) => entries[kind].size);
  if (used.length) await loadEntries(...used).then(redraw);
  if (favourites.length) await loadFavourites();
}

/**
 * Returns the function to call with each version of a list.
 * @type {(signal: AbortSignal) => (listings: {id: string}[]) => void}
 */
export const watchRelistings = (signal) => {
  let known = new Set();
  return (listings) => {
    // After a failure, the next version of the list tries again.
    if (listings.some(({ id }) => !known.has(id)))
      setTimeout(() => signal.aborted || reloadWork().catch(() => known.clear()), LAG_MS);
    known = new Set(listings.map(({ id }) => id));
  };
};
