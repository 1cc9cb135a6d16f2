// Estimates, and the edits to them that a URL or a saved valuation holds.
import { BATCH_MAX, request } from "./api.js";
import { entries } from "./entries.js";
import { query } from "./navigation.js";
import { termsOf } from "./offer.js";
import { invalidTerms, TERMS } from "./terms.js";

/** Marks a URL whose edits replace the reader's saved ones, even if it has none. */
export const EXPLICIT = "edited";

/** @param {string} name */
const isOverride = (name) =>
  /^(exclude|include|max_km|max_age_days|max_area_difference|set_\w+)$/.test(name);

/** @type {(params: URLSearchParams, keeps: (name: string) => boolean) => URLSearchParams} */
const only = (params, keeps) => {
  const kept = new URLSearchParams([...params].filter(([name, value]) => value && keeps(name)));
  kept.sort();
  return kept;
};

/** @param {string} id */
export const savedEdits = (id) => new URLSearchParams(entries.valuations.get(id)?.text);

/** @type {{token: string, edits: string} | undefined} */
let opened;

/**
 * Reads the edits of the shared link in the URL, if there is one.
 * @type {(id: string, signal: AbortSignal) => Promise<boolean>} Whether the link is for this home.
 */
export const openSharedLink = async (id, signal) => {
  const token = query().get("share");
  if (!token) return true;
  opened = undefined;
  /** @type {{listing: string, edits: string} | null} */
  const shared = await request(`/api/shares/${encodeURIComponent(token)}`, { signal }).catch(
    (error) => (error.status === 404 ? null : Promise.reject(error)),
  );
  if (shared?.listing === id) opened = { token, edits: shared.edits };
  return opened !== undefined;
};

const isShared = () => opened?.token === query().get("share");

/** The parameters in the URL, or those of its shared link. */
export const statedQuery = () => (isShared() ? new URLSearchParams(opened?.edits) : query());

/** @type {(id: string) => URLSearchParams} The edits in the URL or its link, or the saved ones. */
export const currentEdits = (id) => {
  const edits = only(statedQuery(), (name) => isOverride(name) || TERMS.includes(name));
  const isExplicit = isShared() || query().has(EXPLICIT) || query().has("sections");
  return edits.size || isExplicit ? edits : savedEdits(id);
};

/** @type {(path: string, edits: URLSearchParams) => string} */
export const withEdits = (path, edits) => `${path}?${edits.size ? edits : `${EXPLICIT}=no`}`;

/** @type {(id: string, changes: import("./navigation.js").Changes) => void} */
export const changeEdits = (id, changes) => {
  const edits = currentEdits(id);
  for (const [name, values] of Object.entries(changes)) {
    edits.delete(name);
    for (const value of new Set([values].flat())) if (value) edits.append(name, value);
  }
  history.replaceState(null, "", withEdits(location.pathname, edits));
};

/** @type {(id: string, sale: string) => import("./navigation.js").Changes} */
export const excluding = (id, sale) => ({
  include: currentEdits(id)
    .getAll("include")
    .filter((other) => other !== sale),
  exclude: [...currentEdits(id).getAll("exclude"), sale],
});

/**
 * Requests a valuation with its edits. It has an `offer` if they include valid terms.
 * @template T
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {URLSearchParams} edits
 * @returns {Promise<T>}
 */
export function readEdited(path, signal, edits) {
  const overrides = only(edits, isOverride);
  const hasTerms = TERMS.some((name) => edits.has(name)) && !invalidTerms(edits).length;
  const optional = hasTerms ? [`${termsOf(edits)}`] : [];
  if (edits.has("include")) {
    // Added comparables must not push the others out of the table.
    overrides.set("comparables", `${10 + edits.getAll("include").length}`);
    // An added sale may have been hidden since, or be outside this reader's ZIPs.
    optional.unshift("skip_unavailable=true");
  }
  /** @returns {Promise<T>} */
  const read = () =>
    request(`${path}?${[`${overrides}`, ...optional].filter(Boolean).join("&")}`, { signal }).catch(
      (error) => {
        // During an upgrade, the comps service may not know the newest parameters.
        if (error.status === 400 && /unknown parameter/i.test(error.message) && optional.pop())
          return read();
        throw error;
      },
    );
  return read();
}

/** @type {(id: string, signal: AbortSignal, edits: URLSearchParams) => Promise<Valuation>} */
export const readValuation = (id, signal, edits) =>
  readEdited(`/api/estimates/${encodeURIComponent(id)}`, signal, edits);

/**
 * Returns the unedited estimates that exist, each with the result of any saved edits.
 * @param {string[]} ids
 * @param {AbortSignal} signal
 */
export async function readEstimates(ids, signal) {
  /** @type {Map<string, Estimate>} */
  const found = new Map();
  for (let start = 0; start < ids.length; start += BATCH_MAX) {
    const batch = ids.slice(start, start + BATCH_MAX).map(encodeURIComponent);
    /** @type {{estimates: Valuation[]}} */
    const { estimates } = await request(`/api/estimates?ids=${batch}`, { signal });
    for (const one of estimates) if (one.estimate != null) found.set(one.card.id, one);
  }
  for (const [id, one] of found) {
    if (!savedEdits(id).size) continue;
    // The valuation's own page explains why its edits no longer apply.
    const edited = await readValuation(id, signal, savedEdits(id)).catch(() => null);
    if (edited?.estimate != null && edited.overrides) one.edited = edited;
    one.offer = edited?.offer;
  }
  return found;
}
