// Search: one box, filters, and the results as a list and on a map.
import { about } from "../core/account.js";
import { readPages } from "../core/api.js";
import { loadEntries } from "../core/entries.js";
import { filtersOf, MARKETS, withKeywords } from "../core/filters.js";
import { plural } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { navigate, query, setQuery } from "../core/navigation.js";
import { DEALS } from "../core/understand.js";
import { estimatesOf } from "../core/values.js";
import { clusterPins, corners, readClusters } from "../map/clusters.js";
import { HomeMap } from "../map/map.js";
import { cards, pinOf } from "../ui/card.js";
import { BEDS, chip, filterChips, filterMenu, PRICES, RENTS, select } from "../ui/controls.js";
import { openFilters } from "../ui/filter-dialog.js";
import { icon } from "../ui/icons.js";
import { applyText } from "../ui/place-box.js";
import { listAndMap, resultCount, showMore } from "../ui/results.js";
import { resumeSaving, saveLabel, saveSearch } from "../ui/save-search.js";
import { SearchBox } from "../ui/search-box.js";
import { exportSearch } from "../ui/search-export.js";
import { empty, loaded, toast } from "../ui/states.js";
import { show as showMarkets } from "./markets.js";

/**
 * @typedef {SearchResults & {filters: URLSearchParams, terms: Term[], isWidened: boolean}} Results
 * @typedef {import("../ui/controls.js").Update} Update
 */

const POLL_MS = 10_000;
const WORLD = "-90,-180,90,180";
const SORTS = Object.entries({
  "": "Best match",
  newest: "Newest",
  price: "Price: low to high",
  "-price": "Price: high to low",
  price_per_sqft: "Price per sq ft",
  price_cut: "Largest price cut",
  area: "Largest",
  beds: "Most bedrooms",
  oldest: "Longest listed",
});
const STATUSES = Object.entries({
  any: "Any status",
  Active: "Active",
  "Coming Soon": "Coming soon",
  "Active Under Contract": "Under contract",
  Pending: "Pending",
  Closed: "Sold or leased",
});
/** Conditions that apply unless the user states others. The first set with any results is used. */
const DEFAULTS = [
  { status: "Active", market: "sale" },
  { status: "Active" },
  { market: "sale" },
  {},
];

const sortParameter = () =>
  query().get("sort") ? `&sort=${encodeURIComponent(`${query().get("sort")}`)}` : "";

const asksForDeals = () => about.comps && `${query().get("q")}`.search(DEALS) >= 0;

/** Replaces a search for deals with the opportunities that match the rest of it. */
const openDeals = () =>
  applyText(`${query().get("q")}`, (filters) => {
    for (const [name, value] of filtersOf(query()))
      if (!filters.has(name)) filters.set(name, value);
    // Otherwise Back would return to this search, and leave it again.
    setQuery({ q: null, prefix: null }, true);
    navigate(`/opportunities?${filters}`);
  });

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Results>}
 */
async function search(signal) {
  const params = query();
  /** @type {Map<string, Results>} */
  const tried = new Map();
  /** @type {Results | undefined} */
  let narrowest;
  /** @type {Term[]} */
  let terms = [];
  /** @param {Term} term A purchase price excludes rentals, which agrees with the defaults. */
  const isPurchasePrice = (term) => term.kind === "range" && term.params.market?.includes("sale");
  /** @param {string} name */
  const isStated = (name) =>
    params.has(name) || terms.some((term) => name in term.params && !isPurchasePrice(term));
  for (const defaults of [DEFAULTS[0], ...DEFAULTS]) {
    const filters = filtersOf(params);
    for (const name of ["q", "prefix"])
      if (params.get(name)) filters.set(name, `${params.get(name)}`);
    const implied = Object.entries(defaults).filter(([name]) => !isStated(name));
    for (const [name, value] of implied) filters.set(name, value);
    if (tried.has(`${filters}`)) continue;
    /** @type {SearchResults[]} */
    const pages = await readPages(
      `/api/search?${filters}${sortParameter()}&facets=true&highlight=true`,
      resultCount(),
      signal,
    );
    terms = pages[0].interpretation ?? [];
    // A home whose price changed between two pages can be on both.
    const hits = [
      ...new Map(pages.flatMap((page) => page.hits).map((hit) => [hit.id, hit])).values(),
    ];
    const isWidened = !isStated("status") && !filters.has("status");
    const results = { ...pages[0], hits, filters, terms, isWidened };
    tried.set(`${filters}`, results);
    // Only the response reveals whether the text overrides a default, as "sold" does.
    if (implied.some(([name]) => isStated(name))) continue;
    if (pages[0].total) return results;
    narrowest ??= results;
  }
  // Without any match, the defaults still apply to the menus and to a saved search.
  return narrowest ?? [...tried.values()][tried.size - 1];
}

/** @type {(results: Results, update: Update) => unknown} */
const noResults = ({ relaxations = [], terms }, update) => {
  if (asksForDeals())
    return empty(
      "Looking for deals?",
      "Opportunities are homes priced below their estimate.",
      html`<button class="primary" @click=${openDeals}>Show opportunities</button>`,
    );
  if (!query().size)
    return about.administrator
      ? empty(
          "No listings yet",
          "Upload an export from your MLS, or connect its feed.",
          html`<a class="button primary" href="/sources">Add listings</a>`,
        )
      : empty("No listings yet", "Homes appear here as soon as they are loaded.");
  const choices = relaxations.map(
    ({ label, q }) =>
      html`<button @click=${() => update({ q })}>Search without “${label}”</button>`,
  );
  return empty(
    "No homes match",
    terms.some(({ kind }) => kind === "text")
      ? "Neighbourhoods, landmarks and open houses are found only if a listing mentions them. Try a city or ZIP, or draw the area on the map."
      : "Remove a filter, or save the search to hear about new matches.",
    html`${choices}<a class="button" href="/">Clear all</a>`,
  );
};

/** @type {(results: Maybe<Results>, update: Update) => unknown} */
const menus = (results, update) => {
  /** @param {string} name */
  const termOf = (name) => results?.terms.find((term) => name in term.params);
  /** @param {string} name */
  const current = (name) =>
    query().get(name) ?? termOf(name)?.params[name][0] ?? results?.filters.get(name) ?? "any";
  /** @type {Update} A menu replaces the same condition in the text. */
  const choose = (changes) => {
    const term = termOf(Object.keys(changes)[0]);
    update(term ? { ...changes, q: term.q_without } : changes);
  };
  const markets = Object.entries({ any: "Sale or rent", ...MARKETS });
  return html`<div class="menus">
    <button @click=${() => openFilters(results?.facets, results?.terms ?? [], update)}>${icon("filter")}Filters</button>
    ${select("Market", markets, current("market"), (market) => choose({ market }))}
    ${select("Status", STATUSES, current("status"), (status) => choose({ status }))}
    ${filterMenu("Price", "max_price", current("market") === "lease" ? RENTS : PRICES, choose, termOf("max_price"))}
    ${filterMenu("Beds", "min_beds", BEDS, choose, termOf("min_beds"))}</div>`;
};

/** @param {Results} results */
function notes({ isWidened, facets, terms }) {
  const zip = facets?.zip?.length === 1 && facets.zip[0].name;
  const ignored = terms.filter((term) => term.kind === "ignored").map((term) => term.label);
  return html`
    ${isWidened ? html`<p class="notice">No active listings match, so all statuses are shown.</p>` : nothing}
    ${ignored.length ? html`<p class="note">Not used in this search: ${ignored.join(", ")}</p>` : nothing}
    ${zip ? html`<p><a href="/zip/${zip}">Prices and trends in ${zip}</a></p>` : nothing}`;
}

/**
 * Keeps the map in step with the results. Returns the function to call when they may have changed.
 * @param {import("../core/page.js").Page} page
 * @param {HomeMap} map
 * @returns {(results: Maybe<Results>) => void}
 */
function followResults(page, map) {
  /** @type {Maybe<Results>} */
  let shown;
  /** @type {string | undefined} */
  let framed;
  const pins = page.load(async (signal) => {
    if (!shown) return;
    const { hits, total, filters } = shown;
    const subject = `${filters}`;
    if (total <= hits.length) {
      map.show(hits.flatMap(pinOf), subject);
    } else if (framed !== subject) {
      // A few listings with wrong coordinates must not zoom the map out to the whole world.
      const all = await readClusters(filters, WORLD, 3, signal);
      const main = all.filter((cluster) => cluster.listings >= all[0].listings / 100);
      map.show([], subject, main.flatMap(corners));
      pins.refresh();
    } else if (map.view) {
      const { bounds, zoom } = map.view;
      map.show(
        clusterPins(await readClusters(filters, bounds, zoom, signal), zoom, hits, filters),
        subject,
      );
    }
    framed = subject;
  });
  map.onMove = () => pins.reload();
  return (results) => {
    if (results === shown) return;
    shown = results;
    if (!results) map.show([], "failed");
    pins.refresh();
  };
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.search) return showMarkets(page);
  const results = page.load(search, { live: true, lags: true, pollMs: POLL_MS });
  /** @type {(changes: import("../core/navigation.js").Changes, replace?: boolean) => void} */
  const update = (changes, replace) => {
    setQuery("q" in changes ? { prefix: null, ...changes } : changes, replace);
    if ("q" in changes) box.text = query().get("q") ?? "";
    results.reload();
    scrollTo(0, 0);
  };
  // New text may name another place, so it clears the map area. Typing adds one history entry.
  const box = new SearchBox(page, {
    label: "Search homes",
    placeholder: matchMedia("(width < 600px)").matches
      ? "Address, city, ZIP"
      : "Address, city, ZIP, or “3 bed under 600k”",
    onType: (q) => update({ q, bounds: null, prefix: q && "true" }, query().has("prefix")),
    onSubmit(q) {
      update({ q, bounds: null }, query().has("prefix"));
      if (asksForDeals()) openDeals();
    },
  });
  if (asksForDeals()) openDeals();
  const own = page.load(() => loadEntries("valuations"));
  /** The homes and prices for which estimates were last requested. */
  let valued = "";
  const estimates = page.load(
    async (signal) => {
      // Caveats make a card taller, so the scroll position is restored only after this load.
      await results.loaded;
      return estimatesOf(results.value?.hits ?? [], signal);
    },
    { live: true, after: own },
  );
  box.text = query().get("q") ?? "";
  const map = new HomeMap(page.signal, update);
  const updateMap = followResults(page, map);
  const terms = () => results.value?.terms.filter((term) => term.kind !== "ignored") ?? [];

  function save() {
    if (!results.value) return;
    // The default status is left out, so that the alert can report a sale.
    const applied = filtersOf(results.value.filters);
    if (!query().has("status")) applied.delete("status");
    const { filters, omitted } = withKeywords(applied, terms());
    saveSearch(filters, { events: ["new", "price", "status"], omitted, mapArea: map.view?.bounds });
  }

  resumeSaving(page, save);
  page.topics = () => ({ ids: results.value?.hits.map((hit) => hit.id) });
  page.view = () => {
    const { value, isLoading } = results;
    if (!isLoading) updateMap(value ?? null);
    const homes =
      value?.hits.map((hit) => ({ ...hit, valuation: estimates.value?.get(hit.id) })) ?? [];
    const shown = `${homes.map(({ id, listing }) => [id, listing.Price?.amount])}`;
    if (shown !== valued) estimates.refresh();
    valued = shown;
    const download = () =>
      exportSearch(`${value?.filters}${sortParameter()}`, page.signal).catch(toast);
    const saveButton = html`<button class="primary" ?disabled=${!value || isLoading} @click=${save}>
      ${icon("bell")}<span>${saveLabel()}</span></button>`;
    const toolbar = html`${box.view()}${menus(value, update)}${about.alerts ? saveButton : nothing}`;
    const list = html`<div class="heading">
        <h1 aria-live="polite">${value ? plural(value.total, "home") : "Search"}</h1>
        <div class="row">${select("Sort", SORTS, query().get("sort"), (sort) => update({ sort }))}
          <button class="compact" aria-label="Export CSV" ?disabled=${!value?.total} @click=${download}>${icon("download")}<span>Export CSV</span></button></div></div>
      <div class="chips">${terms().map((term) => chip(term.label, () => update({ q: term.q_without })))}
        ${filterChips(update)}</div>
      ${loaded(results, (found) =>
        found.total
          ? html`${notes(found)}${cards(homes)}${showMore(found.total, results)}`
          : noResults(found, update),
      )}`;
    return listAndMap(toolbar, list, map.element, isLoading);
  };
}
