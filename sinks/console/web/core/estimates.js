// Estimates, and the edits to them that a URL or a saved valuation holds.
import { BATCH_MAX, request } from "./api.js";
import { entries } from "./entries.js";
import { query } from "./navigation.js";

/** The inputs of an offer, which do not affect the estimate. */
export const COSTS = ["repairs", "closing", "margin", "resale"];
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
 * Computes the maximum offer. Repairs add no value unless the user states the value after them.
 * @param {number} estimate
 * @param {URLSearchParams} edits
 */
export function offerOf(estimate, edits) {
  const costs = COSTS.map((name) => Number(edits.get(name)));
  const [repairs, closing, , resale] = costs.map(Math.round);
  const value = edits.has("resale") ? resale : estimate;
  const margin = costs[2];
  const kept = Math.round((value * margin) / 100);
  const rest = value - kept - repairs - closing;
  const isValid = costs.every((cost) => cost >= 0);
  return {
    value,
    repairs,
    closing,
    margin,
    kept,
    isValid,
    most: isValid && rest > 0 ? rest : null,
  };
}

/** @param {Estimate} valuation From `readEstimates`. Edits that no longer apply give no offer. */
export function savedOffer({ card: { id }, estimate, edited }) {
  const value = only(savedEdits(id), isOverride).size ? edited : estimate;
  return value && entries.valuations.has(id) ? offerOf(value, savedEdits(id)).most : null;
}

/** @type {(id: string) => URLSearchParams} The edits in the URL, or else the saved ones. */
export const currentEdits = (id) => {
  const edits = only(query(), (name) => isOverride(name) || COSTS.includes(name));
  return edits.size || query().has(EXPLICIT) ? edits : savedEdits(id);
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
export const readValuation = (id, signal, edits) => {
  const overrides = only(edits, isOverride);
  // Added comparables must not push the others out of the table.
  if (edits.has("include")) overrides.set("comparables", `${10 + edits.getAll("include").length}`);
  return request(`/api/estimates/${encodeURIComponent(id)}?${overrides}`, { signal });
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
    one.edited = (await readValuation(id, signal, savedEdits(id)).catch(() => null))?.estimate;
  }
  return found;
}
