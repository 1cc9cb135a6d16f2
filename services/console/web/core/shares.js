// The links through which the user shares valuations. Each is an entry, which revoking deletes.
import { request } from "./api.js";
import { entries, loadEntries, setEntry } from "./entries.js";
import { reportPath, valuationPath } from "./navigation.js";

/** @typedef {{token: string, listing: string, edits: string}} Link */
/** @typedef {Link & {id: string, created: number}} StoredLink */

/** @returns {StoredLink[]} The newest is first. */
export const sharedLinks = () =>
  [...entries.visits.values()]
    .filter(({ id, text }) => id.startsWith("link-") && text.startsWith('{"token"'))
    .map(({ id, text, updated }) => ({ ...JSON.parse(text), id, created: updated }))
    .sort((a, b) => b.created - a.created);

/** @param {Link} link */
export const linkUrl = ({ listing, token, edits }) => {
  const path = new URLSearchParams(edits).has("sections") ? reportPath : valuationPath;
  return `${location.origin}${path(listing)}?share=${token}`;
};

/** @type {(listing: string, edits: URLSearchParams) => Promise<Link>} */
export const createLink = async (listing, edits) => {
  // Another tab may have revoked a link that this one would otherwise hand out again.
  await loadEntries("visits");
  const same = sharedLinks().find((link) => link.listing === listing && link.edits === `${edits}`);
  if (same) return same;
  const body = JSON.stringify({ listing, edits: `${edits}` });
  /** @type {Link} */
  const link = await request("/api/account/shares", { method: "POST", body });
  await loadEntries("visits");
  return link;
};

/** @param {StoredLink} link */
export const revokeLink = ({ id }) => setEntry("visits", id, null);
