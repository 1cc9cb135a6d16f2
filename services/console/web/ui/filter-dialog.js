// The dialog with all search filters and the facet counts of the current results.
import { CAVEATS, caption, withTerms } from "../core/filters.js";
import { capitalize, number } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { query } from "../core/navigation.js";
import { checkbox } from "./controls.js";
import { openDialog } from "./dialog.js";

const RANGES = {
  price: "Price ($)",
  beds: "Bedrooms",
  baths: "Bathrooms",
  area: "Living area (sq ft)",
  lot: "Lot size (sq ft)",
  year: "Year built",
  price_per_sqft: "Price per sq ft ($)",
  hoa: "HOA fee ($/month)",
  stories: "Stories",
  garage: "Garage spaces",
  days_on_market: "Days on the market",
};
const COUNTS = {
  min_cuts: "Number of price cuts, at least",
  sold_within_days: "Sold within (days)",
};
const NAMES = { source: "Source (MLS or ID prefix)", office: "Listing office" };
const FACETS = {
  level: "Level",
  confidence: "Confidence",
  distressed: "Sale type",
  without_caveat: "Leave out",
  caveat: "Only with one of these caveats",
  subtype: "Home type",
  type: "Property type",
  feature: "Features",
  city: "City",
  zip: "ZIP",
};
const FACET_VALUES_MAX = 12;

/** @type {(names: string[]) => {name: string}[]} */
const choices = (names) => names.map((name) => ({ name }));
/** The facets of the lists that come from the comps service. */
export const OFFER_CHOICES = {
  distressed: choices(["true"]),
  without_caveat: choices(["any", ...Object.keys(CAVEATS).filter((name) => name !== "distressed")]),
  caveat: choices(Object.keys(CAVEATS)),
  subtype: choices(["Single Family Residence", "Townhouse", "Condominium"]),
  feature: choices(["basement", "garage", "view", "waterfront", "pool", "fireplace"]),
};

/**
 * @param {[string, string]} range
 * @param {URLSearchParams} filters
 */
function range([name, label], filters) {
  const bounds = ["min", "max"].map(
    (bound) => html`<input type="number" min="0"
    step=${name === "baths" ? "any" : "1"} name="${bound}_${name}" placeholder=${capitalize(bound)}
    aria-label="${label}, ${bound}imum" value=${filters.get(`${bound}_${name}`) ?? ""}>`,
  );
  return html`<fieldset><legend>${label}</legend><div class="pair">${bounds}</div></fieldset>`;
}

/**
 * A name may contain any separator, so each has its own box, and one more is empty.
 * @param {[string, string]} field
 * @param {URLSearchParams} filters
 */
function nameList([name, label], filters) {
  const boxes = [...filters.getAll(name), ""].map(
    (value, at) => html`<input name=${name} value=${value} placeholder=${at ? "Or another" : "Any"}
      aria-label=${at ? `${label} ${at + 1}` : label}>`,
  );
  return html`<fieldset><legend>${label}</legend><div class="names">${boxes}</div></fieldset>`;
}

/**
 * Returns the changes for the fields that the user edited. An edited condition moves from the
 * search text to the filters, so that the two cannot contradict each other.
 * @param {FormData} fields
 * @param {URLSearchParams} shown
 * @param {Term[]} terms
 */
function edits(fields, shown, terms) {
  /** @param {string} name */
  const entered = (name) =>
    fields
      .getAll(name)
      .map((value) => `${value}`.trim())
      .filter(Boolean);
  /** @param {string[]} values */
  const key = (values) => `${values.map((value) => value.toLowerCase()).sort()}`;
  const names = [
    ...fields.keys(),
    ...Object.keys(FACETS),
    "min_price_cut",
    "back_on_market",
    "history",
  ].filter((name) => key(entered(name)) !== key(shown.getAll(name)));
  /** @type {import("../core/navigation.js").Changes} */
  const changes = {};
  let kept = "";
  let rest = query().get("q") ?? "";
  for (const { text, params } of terms) {
    if (!rest.includes(text)) continue;
    const part = rest.slice(0, rest.indexOf(text) + text.length);
    rest = rest.slice(part.length);
    if (names.some((name) => name in params)) {
      for (const name of Object.keys(params)) changes[name] = shown.getAll(name);
      changes.q = (kept + rest).replace(/^[ ,]+/, "");
    } else kept += part;
  }
  for (const name of names) changes[name] = entered(name);
  return changes;
}

/**
 * @param {Maybe<Record<string, {name: string, listings?: number}[]>>} facets
 * @param {Term[]} terms The conditions in the search text.
 * @param {import("./controls.js").Update} update
 */
export function openFilters(facets, terms, update) {
  const { filters } = withTerms(query(), terms);

  /** @param {[string, string]} facet */
  function facet([name, label]) {
    const counts = new Map(facets?.[name]?.map((value) => [value.name, value.listings]));
    const chosen = filters
      .getAll(name)
      .map(
        (value) =>
          [...counts.keys()].find((one) => one.toLowerCase() === value.toLowerCase()) ?? value,
      );
    const values = [...new Set([...chosen, ...[...counts.keys()].slice(0, FACET_VALUES_MAX)])];
    if (!values.length) return nothing;
    const boxes = values.map((value) => {
      const listings = counts.get(value);
      const text = html`${name === "zip" ? value : caption([name, value])} <small>${listings && number(listings)}</small>`;
      return checkbox(name, value, text, chosen.includes(value));
    });
    return html`<fieldset><legend>${label}</legend><div class="checks">${boxes}</div></fieldset>`;
  }

  const cut = filters.get("min_price_cut");
  const ranges = Object.entries(RANGES);
  const isRanked = Boolean(facets?.distressed);
  // A list of the comps service has only offers, none of which has been sold.
  const limits = Object.entries(COUNTS).filter(
    ([name]) => name !== "sold_within_days" || !isRanked,
  );
  /** @param {[string, string]} count */
  const count = ([name, label]) =>
    html`<label>${label}<input type="number" min="0" name=${name} value=${filters.get(name) ?? ""}></label>`;
  openDialog({
    title: "Filters",
    action: "Show homes",
    body: html`<div class="ranges">${ranges.map((one) => range(one, filters))}
        ${limits.map(count)}${Object.entries(NAMES).map((one) => nameList(one, filters))}</div>
      ${checkbox("min_price_cut", cut ?? "1", "Only homes with a price cut", Boolean(cut))}
      ${checkbox("back_on_market", "true", caption(["back_on_market", "true"]), filters.get("back_on_market") === "true")}
      ${isRanked ? checkbox("history", "home", "Count the days, cuts and returns of the home’s earlier listings too", filters.get("history") === "home") : nothing}
      ${Object.entries(FACETS).map(facet)}`,
    submit(fields) {
      for (const [name, label] of ranges) {
        if (Number(fields.get(`min_${name}`)) > Number(fields.get(`max_${name}`) || Infinity)) {
          throw new Error(`${label}: the minimum is above the maximum.`);
        }
      }
      const changes = edits(fields, filters, terms);
      update(fields.get("sold_within_days") ? { ...changes, status: "Closed" } : changes);
    },
  });
}
