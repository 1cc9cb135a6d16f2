// Every offer in an area, ranked by the user's own numbers.
import { about, requireFavourites } from "../core/account.js";
import { readCards, request } from "../core/api.js";
import { offerDefaults } from "../core/defaults.js";
import { entries, isDismissed, loadEntries } from "../core/entries.js";
import { filtersOf, rankingFilters } from "../core/filters.js";
import { number, plural } from "../core/format.js";
import { html, nothing, repeat } from "../core/html.js";
import { query, setQuery } from "../core/navigation.js";
import { watchRelistings } from "../core/relistings.js";
import { PRESETS, strategyOf, TARGET_NAMES } from "../core/strategy.js";
import { PLANS, TERMS } from "../core/terms.js";
import { HomeMap } from "../map/map.js";
import { pinOf } from "../ui/card.js";
import { BEDS, filterChips, filterMenu, PRICES, segments, select } from "../ui/controls.js";
import { OFFER_CHOICES, openFilters } from "../ui/filter-dialog.js";
import { icon } from "../ui/icons.js";
import { addingPlaces, placeBox } from "../ui/place-box.js";
import { exportOffers, offerCard, rankOf } from "../ui/ranked-offer.js";
import { listAndMap, resultCount, showMore } from "../ui/results.js";
import { resumeSaving, saveLabel, saveSearch } from "../ui/save-search.js";
import { empty, loaded, notEnabled, ownDataNotice, toast } from "../ui/states.js";
import { editStrategy } from "../ui/strategy-dialog.js";
import { enableShortcuts } from "../ui/triage.js";

/** A new offer is not among the watched listings, so the page also polls. */
const POLL_MS = 60_000;
const ROWS_MAX = 10_000;
/** @type {Record<string, Record<string, string>>} */
const SORTS = {
  resale: { profit: "Highest profit", return_on_cost: "Highest return on cost" },
  rental: { cash_flow: "Highest cash flow", cash_on_cash: "Highest cash-on-cash return" },
  home: { payment: "Lowest payment" },
};

const strategy = () => strategyOf(query(), offerDefaults());

/** @param {RankedOffer} offer */
const isOpen = ({ id, asking_price: price }) => !isDismissed(id, price);

/**
 * Reads the best offers that the user has not dismissed.
 * @param {number} count
 * @param {AbortSignal} signal
 */
async function readOffers(count, signal) {
  const params = new URLSearchParams([...strategy().terms, ...rankingFilters(query())]);
  params.set("sort", query().get("sort") ?? "best");
  params.set("limit", `${Math.min(count + entries.dismissals.size, ROWS_MAX)}`);
  /** @type {{total: number, incomplete: number, undecided: number, without_area: number, meets_margin: number, offers: RankedOffer[]}} */
  const { offers, ...counts } = await request(`/api/offers?${params}`, { signal });
  const open = offers.filter(isOpen);
  const homes = await readCards(
    open.slice(0, count).map(({ id }) => id),
    signal,
  );
  // The figures are for the price that comps has read, which a card can be ahead of.
  const rows = homes.flatMap((home, at) =>
    home?.listing.Price?.amount === open[at].asking_price ? [{ ...open[at], home }] : [],
  );
  return { ...counts, rows, dismissed: offers.length - open.length };
}

/** @param {AbortSignal} signal */
async function exportCsv(signal) {
  toast("Preparing the export…");
  const { rows, total } = await readOffers(ROWS_MAX, signal);
  exportOffers(rows);
  toast(`Exported ${number(rows.length)} of ${plural(total, "home")}.`);
}

/** @param {Awaited<ReturnType<typeof readOffers>>} found */
function gaps({ incomplete, undecided, without_area: unmeasured, dismissed, rows }) {
  const lacksTax = rows.some(({ offer }) => offer.unknown.includes("tax"));
  const text = [
    incomplete && `Listed last for an unknown cost or value: ${number(incomplete)}.`,
    undecided && `Left out for an unknown cost or value: ${number(undecided)}.`,
    unmeasured && `Of these, ${number(unmeasured)} cannot be valued without a living area.`,
    incomplete + undecided > unmeasured && "Fill the gaps under “Your numbers”.",
    lacksTax && "A tax rate replaces the tax that a listing omits.",
    dismissed && `Dismissed and hidden: ${number(dismissed)}.`,
  ].filter(Boolean);
  return text.length ? html`<p class="note">${text.join(" ")}</p>` : nothing;
}

/** @param {Awaited<ReturnType<typeof readOffers>>} found */
function margin({ meets_margin: count, rows }) {
  const flows = rows.flatMap(({ offer }) => offer.figures?.cash_flow ?? []);
  if (flows.length && flows.every((flow) => Number(flow) < 0))
    return html`<p class="notice">Every home shown loses money each month at its asking price.</p>`;
  if (!rows.some(({ offer }) => offer.plan === "resale" && offer.figures)) return nothing;
  return count
    ? html`<p class="note">${plural(count, "home meets", "homes meet")} your margin.</p>`
    : html`<p class="notice">No home meets your margin at the price that it is likely to fetch. Each shows the discount that it needs.</p>`;
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.comps) {
    page.view = () => notEnabled("Strategy", "--comps");
    return;
  }
  const own = page.load(() =>
    Promise.all([loadEntries("notes", "dismissals", "valuations", "visits"), requireFavourites()]),
  );
  const onListings = watchRelistings(page.signal);
  const ranking = page.load(
    async (signal) => {
      const found = strategy().isReady ? await readOffers(resultCount(), signal) : null;
      onListings(found?.rows ?? []);
      return found;
    },
    { live: true, lags: true, pollMs: POLL_MS, after: own },
  );
  /** @type {import("../ui/controls.js").Update} */
  const update = (changes) => {
    setQuery(changes);
    ranking.reload();
  };
  const box = placeBox(page, addingPlaces(update));
  const map = new HomeMap(page.signal, update);
  const rows = () => ranking.value?.rows.filter(isOpen) ?? [];
  const edit = () => editStrategy(strategy().plan, strategy().terms, update);
  /** @param {string} plan */
  const choose = (plan) => {
    const others = [...TERMS, ...TARGET_NAMES, "sort"].map((name) => [name, null]);
    if (plan !== strategy().plan) update({ ...Object.fromEntries(others), plan });
  };

  function save() {
    const { terms } = strategy();
    // Signing in replaces the browser's defaults with those of the account.
    setQuery(Object.fromEntries(terms), true);
    const events = ["new", "price", "status"];
    saveSearch(filtersOf(query()), { events, omitted: [], mapArea: map.view?.bounds, terms });
  }

  /** @param {typeof ranking.value} found */
  function results(found) {
    const presets = Object.entries(PRESETS[strategy().plan]).map(([name, terms]) => {
      const changes = { plan: strategy().plan, ...Object.fromEntries(new URLSearchParams(terms)) };
      return html`<button class="primary" @click=${() => update(changes)}>${name}</button>`;
    });
    if (!found)
      return empty(
        "Find homes by your own numbers",
        "Every home for sale is ranked by its profit, cash flow or payment. Start from a preset, and change it under “Your numbers”.",
        html`${presets}<button @click=${edit}>Enter your numbers</button>`,
      );
    const { terms } = strategy();
    const none = empty(
      "No home meets this strategy",
      "Change a target or a filter, or save it to hear when one does.",
    );
    return html`${margin(found)}${gaps(found)}${found.total ? nothing : none}
      ${repeat(
        rows(),
        ({ id }) => id,
        (row, at) => offerCard(row, at, terms),
      )}
      ${showMore(found.total - found.dismissed, ranking)}
      <p class="note">Values and rents are automated estimates, not appraisals. “Best first” ranks an investment by its rate of return. Homes with a warning that your costs do not cover follow the others.</p>`;
  }

  enableShortcuts(page.signal);
  resumeSaving(page, save);
  page.topics = () => ({ ids: rows().map(({ id }) => id) });
  page.view = () => {
    const { value, isLoading } = ranking;
    const { plan, isReady } = strategy();
    const pins = rows().flatMap(({ home, offer }, at) =>
      pinOf(home).map((pin) => ({ ...pin, label: rankOf(offer, at) })),
    );
    if (!isLoading) map.show(pins, `${query()}`);
    const sorts = Object.entries({ "": "Best first", ...SORTS[plan] });
    const alert = html`<button class="primary" ?disabled=${!isReady} @click=${save}>${icon("bell")}<span>${saveLabel()}</span></button>`;
    const toolbar = html`${box.view()}<div class="menus">
        <button @click=${() => openFilters(OFFER_CHOICES, [], update)}>${icon("filter")}Filters</button>
        ${select("Sort", sorts, query().get("sort"), (sort) => update({ sort }))}
        ${filterMenu("Price", "max_price", PRICES, update)}${filterMenu("Beds", "min_beds", BEDS, update)}</div>
      ${about.alerts ? alert : nothing}`;
    const content = html`<div class="heading">
        <h1 aria-live="polite">${value ? plural(value.total, "home") : "Strategy"}</h1>
        <button class="compact" aria-label="Export CSV" ?disabled=${!rows().length} @click=${() => exportCsv(page.signal).catch(toast)}>${icon("download")}<span>Export CSV</span></button></div>
      <div class="heading">${segments("Plan", Object.entries(PLANS), plan, choose)}<button @click=${edit}>Your numbers</button></div>
      <div class="chips">${filterChips(update)}</div>${ownDataNotice(own)}${loaded(ranking, results)}`;
    return listAndMap(toolbar, content, map.element, isLoading);
  };
}
