// Turns the text typed on any page into filters, with the search service's interpretation.
import { about } from "./account.js";
import { request } from "./api.js";
import { withTerms } from "./filters.js";

/** Words that ask for opportunities. "Deal" and "Opportunity" are also towns, so they must be plural. */
export const DEALS =
  /\b((good|great|best) deal|deals|bargains?|under-?(priced|valued)|opportunities)\b/gi;
export const NO_PLACE = {
  zip: null,
  city: null,
  bounds: null,
  polygon: null,
  near: null,
  km: null,
};

/**
 * Returns the filters that `text` stands for, and the captions of the parts that have none.
 * @param {string} text
 * @returns {Promise<{filters: URLSearchParams, omitted: string[]}>}
 */
export async function understand(text) {
  const q = text.replace(DEALS, " ").trim();
  const zips = q.match(/\b\d{5}\b/g)?.map((zip) => ["zip", zip]);
  if (!q || !about.search || /^\d{5}(-\d{4})?$/.test(q)) {
    const city = q ? [["city", q.replace(/,.*| [A-Z]{2}$/, "")]] : [];
    return { filters: new URLSearchParams(zips ?? city), omitted: [] };
  }
  /** @type {SearchResults} */
  const found = await request(`/api/search?${new URLSearchParams({ q })}&facets=true&limit=1`);
  const terms =
    found.interpretation?.filter(({ kind }) => kind !== "ignored" && kind !== "sort") ?? [];
  const { filters, omitted } = withTerms(new URLSearchParams(), terms);
  if (!omitted.length || filters.has("zip") || filters.has("city")) return { filters, omitted };
  // A neighbourhood, county or street is not a filter, so its listings' ZIPs stand in for it.
  if (!found.total) throw new Error(`No listing mentions “${q}”. Try a city or a ZIP.`);
  for (const { name } of found.facets?.zip ?? []) filters.append("zip", name);
  return { filters, omitted };
}

/** @param {URLSearchParams} filters */
export const asChanges = (filters) =>
  Object.fromEntries([...filters.keys()].map((name) => [name, filters.getAll(name)]));
