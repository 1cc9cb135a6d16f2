// The filter parameters that searches, opportunities and saved searches share, and their captions.
import { area, capitalize, date, lot, money, number, percent, plural } from "./format.js";

/** @type {Record<string, string>} */
export const MARKETS = { sale: "For sale", lease: "For rent", land: "Land" };

/** The filters that apply only to opportunities. */
export const MINIMUMS = [
  "level",
  "confidence",
  "kind",
  "min_discount",
  "distressed",
  "caveat",
  "without_caveat",
];

/** The filters on an offer's history, which `history=home` extends to the home's earlier listings. */
export const ACTIVITY = ["min_days_on_market", "max_days_on_market", "min_cuts", "back_on_market"];

/** @type {Record<string, string>} */
export const KINDS = {
  bargain: "No known repairs",
  renovation: "Renovation candidates",
  all: "Both kinds",
};
/** @type {Record<string, string>} */
export const CAVEATS = {
  needs_work: "Needs work",
  as_is: "Sold as is",
  teardown: "Teardown",
  distressed: "Distressed",
  restricted: "Restricted",
  land_lease: "Leased land",
};
export const KM_PER_MILE = 1.609344;

/** @type {Record<string, (value: string) => string>} */
const CAPTIONS = {
  zip: (zip) => `ZIP ${zip}`,
  city: capitalize,
  status: capitalize,
  type: capitalize,
  subtype: capitalize,
  market: (market) => MARKETS[market] ?? market,
  feature: capitalize,
  without_feature: (feature) => `No ${feature}`,
  source: (source) => `Source: ${source}`,
  office: (office) => `Listed by ${office}`,
  bounds: () => "Map area",
  polygon: () => "Drawn area",
  near: (point) => `Near ${point}`,
  km: (km) => `Within ${number(Number(km) / KM_PER_MILE)} mi`,
  kind: (kind) => KINDS[kind] ?? capitalize(kind),
  caveat: (name) => CAVEATS[name] ?? "With a caveat",
  without_caveat: (name) => (CAVEATS[name] ? `Not: ${CAVEATS[name].toLowerCase()}` : "No caveats"),
  min_beds: (beds) => `${beds}+ beds`,
  min_baths: (baths) => `${baths}+ baths`,
  min_year: (year) => `Built ${year} or later`,
  max_year: (year) => `Built ${year} or earlier`,
  min_listed: (ms) => `Listed since ${date(Number(ms))}`,
  max_listed: (ms) => `Listed by ${date(Number(ms))}`,
  min_price_cut: (cut) => (cut === "1" ? "Price cut" : `Cut by ${money(Number(cut))} or more`),
  min_discount: (discount) => `${percent(Number(discount))}+ below comps`,
  confidence: (level) =>
    level === "medium" ? "Medium or high confidence" : `${capitalize(level)} confidence`,
  level: (level) =>
    `${level === "possible" ? "Possible or strong" : capitalize(level)} opportunities`,
  sold_within_days: (days) => `Sold within ${plural(Number(days), "day")}`,
  min_days_on_market: (days) => `${plural(Number(days), "day")} or more on the market`,
  max_days_on_market: (days) => `Up to ${plural(Number(days), "day")} on the market`,
  min_cuts: (cuts) => `${cuts}+ price cuts`,
  back_on_market: (value) => (value === "true" ? "Back on the market" : "Any history"),
  history: (scope) => (scope === "home" ? "With earlier listings" : "Current listing only"),
  distressed: () => "Including distressed sales",
};

/** @type {Record<string, (value: number) => string>} */
const MEASURES = {
  price: money,
  area,
  lot: (feet) => `${lot(feet)} lot`,
  price_per_sqft: (price) => `${money(price)}/sq ft`,
  profit: (profit) => `${money(profit)} profit`,
  return_on_cost: (rate) => `${number(rate)}% return on cost`,
  cash_flow: (flow) => `${money(flow)}/mo cash flow`,
  cash_on_cash: (rate) => `${number(rate)}% cash-on-cash`,
  payment: (payment) => `${money(payment)}/mo`,
  hoa: (fee) => `${money(fee)}/mo HOA`,
};

/** @param {string} name */
export const isFilter = (name) => Object.hasOwn(CAPTIONS, name) || /^(min|max)_/.test(name);

/**
 * Drops other parameters, such as those that link trackers add.
 * @param {URLSearchParams} params
 */
export const filtersOf = (params) =>
  new URLSearchParams(
    [...params].filter(
      ([name, value]) => isFilter(name) && value && (value !== "any" || name.endsWith("caveat")),
    ),
  );

/**
 * Returns the filters for the comps service, which by default would select other homes than search.
 * @param {URLSearchParams} params
 */
export function rankingFilters(params) {
  const filters = filtersOf(params);
  if (!filters.has("history") && ACTIVITY.some((name) => filters.has(name)))
    filters.set("history", "listing");
  return filters;
}

/** @param {[string, string]} filter */
export function caption([name, value]) {
  if (name === "keywords")
    return `${value[0] === "-" ? "Without " : ""}“${value.replace(/^-|\|.*/g, "")}”`;
  if (Object.hasOwn(CAPTIONS, name)) return CAPTIONS[name](value);
  const measure = name.slice(4);
  const amount = Object.hasOwn(MEASURES, measure)
    ? MEASURES[measure](Number(value))
    : `${number(Number(value))} ${measure.replaceAll("_", " ")}`;
  return `${name.startsWith("min") ? "From" : "Up to"} ${amount}`;
}

/**
 * Narrows `filters` by one condition. Returns false if parameters cannot express the result.
 * @type {(filters: URLSearchParams, name: string, values: string[]) => boolean}
 */
const narrow = (filters, name, values) => {
  const existing = filters.getAll(name);
  let combined = [...existing, ...values];
  if (/^(min|max)_/.test(name)) {
    combined = [`${(name.startsWith("min") ? Math.max : Math.min)(...combined.map(Number))}`];
  } else if (existing.length && !name.endsWith("feature")) {
    combined = existing.filter((one) =>
      values.some((other) => one.toLowerCase() === other.toLowerCase()),
    );
  }
  if (combined.length) filters.delete(name);
  for (const value of new Set(combined)) filters.append(name, value);
  return combined.length > 0;
};

/**
 * Adds the terms of a search text to `params`, and names those that filters cannot express.
 * @param {URLSearchParams} params
 * @param {Term[]} terms
 */
export function withTerms(params, terms) {
  const filters = new URLSearchParams(params);
  const omitted = [];
  for (const group of new Set(terms.map((term) => term.group))) {
    const alternatives = terms.filter((term) => term.group === group);
    const names = Object.keys(alternatives[0].params);
    // Only a repeated place, type or status means "any of these".
    const isExpressible =
      alternatives.length === 1
        ? names.length > 0
        : /^(zip|city|status|type|subtype|market)$/.test(`${names}`) &&
          alternatives.every((term) => `${Object.keys(term.params)}` === `${names}`);
    const isApplied =
      isExpressible &&
      names.every((name) =>
        narrow(
          filters,
          name,
          alternatives.flatMap((term) => term.params[name]),
        ),
      );
    // A state only tells cities apart, which filters cannot.
    const isQualifier =
      alternatives[0].kind === "state" &&
      terms.some(({ kind }) => kind === "city" || kind === "zip");
    if (!isApplied && !isQualifier)
      omitted.push(alternatives.map((term) => term.label).join(" or "));
  }
  return { filters: filtersOf(filters), omitted };
}

/**
 * Like `withTerms`, but expresses plain words as the `keywords` of a saved search.
 * @param {URLSearchParams} params
 * @param {Term[]} terms
 */
export function withKeywords(params, terms) {
  const groups = [...new Set(terms.map((term) => term.group))].map((group) =>
    terms.filter((term) => term.group === group),
  );
  const words = groups.filter((group) =>
    group.every((term) => term.kind === "text" && (group.length === 1 || !term.negated)),
  );
  const found = withTerms(
    params,
    terms.filter((term) => term.kind !== "sort" && !words.flat().includes(term)),
  );
  for (const group of words) {
    const phrases = group.map(
      (term) => term.synonyms ?? (term.negated ? term.label.replace(/^\S+ /, "") : term.label),
    );
    found.filters.append(
      "keywords",
      (group[0].negated ? "-" : "") + phrases.join("|").replace(/["“”]/g, ""),
    );
  }
  return found;
}
