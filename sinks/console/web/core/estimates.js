// Estimates, and the edits to them that a URL or a saved valuation holds.
import { BATCH_MAX, request } from "./api.js";
import { entries } from "./entries.js";
import { query } from "./navigation.js";
import { ownFigures, TERMS } from "./offer.js";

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

/**
 * @param {Estimate} valuation From `readEstimates`. Edits that no longer apply give no figures.
 * @returns {Partial<OwnFigures>}
 */
export function savedFigures(valuation) {
  const edits = savedEdits(valuation.card.id);
  const subject = only(edits, isOverride).size ? valuation.edited : valuation;
  return subject ? ownFigures(subject, edits) : {};
}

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

/** @type {(id: string) => URLSearchParams} The edits in the URL or its link, or the saved ones. */
export const currentEdits = (id) => {
  const shared = opened?.token === query().get("share") ? opened : null;
  const stated = shared ? new URLSearchParams(shared.edits) : query();
  const edits = only(stated, (name) => isOverride(name) || TERMS.includes(name));
  return edits.size || shared || query().has(EXPLICIT) ? edits : savedEdits(id);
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

/** @type {(id: string, signal: AbortSignal, edits: URLSearchParams) => Promise<Valuation>} */
export const readValuation = async (id, signal, edits) => {
  const overrides = only(edits, isOverride);
  const path = `/api/estimates/${encodeURIComponent(id)}`;
  if (!edits.has("include")) return request(`${path}?${overrides}`, { signal });
  // Added comparables must not push the others out of the table.
  overrides.set("comparables", `${10 + edits.getAll("include").length}`);
  // An added sale may have been hidden since, or be outside this reader's ZIPs.
  return request(`${path}?${overrides}&skip_unavailable=true`, { signal }).catch((error) => {
    // During an upgrade, the comps service may not know the parameter.
    if (error.status !== 400 || !/skip_unavailable/i.test(error.message)) throw error;
    return request(`${path}?${overrides}`, { signal });
  });
};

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
    if (!only(savedEdits(id), isOverride).size) continue;
    // The valuation's own page explains why its edits no longer apply.
    const edited = await readValuation(id, signal, savedEdits(id)).catch(() => null);
    if (edited?.estimate != null) one.edited = edited;
  }
  return found;
}
