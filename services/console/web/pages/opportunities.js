// The list through which an analyst works. It polls for all opportunities in brief, sorts and maps
// them itself, and reads the valuations of those that it displays.
import {
  about,
  favourites,
  hasFavourites,
  isFavourite,
  requireFavourites,
} from "../core/account.js";
import { conditionalReader, readCards, readPages } from "../core/api.js";
import { downloadCsv } from "../core/csv.js";
import { entries, hasEntries, isDismissed, loadEntries } from "../core/entries.js";
import { readEstimates } from "../core/estimates.js";
import { caption, filtersOf, KINDS, rankingFilters } from "../core/filters.js";
import { MISSING, money, number, plural, shortMoney } from "../core/format.js";
import { html, nothing, repeat } from "../core/html.js";
import { bestFirst, gapLabel, gapOf, gapText, isGap } from "../core/leads.js";
import { query, setQuery } from "../core/navigation.js";
import { watchRelistings } from "../core/relistings.js";
import { estimatesOf } from "../core/values.js";
import { continueVisit, isUnseen, isVisitKnown, recordDisplayed } from "../core/visit.js";
import { HomeMap } from "../map/map.js";
import { pinOf, preview } from "../ui/card.js";
import { filterChips, filterMenu, PRICES, segments, select } from "../ui/controls.js";
import { OFFER_CHOICES, openFilters } from "../ui/filter-dialog.js";
import { icon } from "../ui/icons.js";
import { table } from "../ui/layout.js";
import {
  CSV_COLUMNS,
  opportunityCard,
  opportunityCells,
  TABLE_COLUMNS,
} from "../ui/opportunity.js";
import { addingPlaces, placeBox } from "../ui/place-box.js";
import { listAndMap, resultCount, showMore } from "../ui/results.js";
import { resumeSaving, saveLabel, saveSearch } from "../ui/save-search.js";
import { sorted, sorting } from "../ui/sorting.js";
import { empty, failure, loaded, notEnabled, ownDataNotice, toast } from "../ui/states.js";
import { enableShortcuts } from "../ui/triage.js";
import { staleNotice } from "../ui/valuation.js";

/**
 * @typedef {import("../ui/controls.js").Update} Update
 * @typedef {Pick<Lead, "id" | "at" | "doubtful"> & {[F in Exclude<keyof Lead, "id" | "at" |
 *   "doubtful">]?: Maybe<number>}} Listed An opportunity, or a shortlisted home that need not be one.
 * @typedef {Partial<Estimate> & {card: Card}} ExportedRow
 * @typedef {{label: string, includes(lead: Omit<Listed, "at">): boolean, isKnown(): boolean}} Pile
 */

/** A new opportunity is not among the watched listings, so the page also polls. */
const POLL_MS = 10_000;
const EXPORT_ROWS_MAX = 10_000;
const SORTS = {
  "Gap to value": "-gap",
  Asking: "price",
  "Market value": "-value",
  Area: "-area",
  Flagged: "-flagged_at",
};

const FILTER_CHOICES = {
  level: [{ name: "strong" }],
  confidence: [{ name: "high" }],
  ...OFFER_CHOICES,
};

/** @type {Pile["includes"]} A dismissed home that has returned is new too. */
const isNew = ({ id, price, flagged_at: at }) =>
  !isDismissed(id, price) && (isUnseen(id, at) || (entries.dismissals.has(id) && !isFavourite(id)));

/** @type {Record<string, Pile>} */
const PILES = {
  open: {
    label: "Open",
    includes: ({ id, price }) => !isDismissed(id, price),
    isKnown: () => hasEntries("dismissals"),
  },
  new: { label: "New", includes: isNew, isKnown: isVisitKnown },
  shortlist: {
    label: "Shortlist",
    includes: ({ id }) => isFavourite(id),
    isKnown: hasFavourites,
  },
  dismissed: {
    label: "Dismissed",
    includes: ({ id, price }) => isDismissed(id, price),
    isKnown: () => hasEntries("dismissals"),
  },
};
const pile = () => Object.keys(PILES).find((name) => name === query().get("show")) ?? "open";
const order = () => query().get("sort") ?? "";
const usesRepairs = () => ["renovation", "all"].includes(`${query().get("kind")}`);

/**
 * Gives each home the value under which it is listed and its gap, and applies the page's order.
 * @template {Omit<Listed, "at">} T
 * @param {T[]} homes
 */
function ordered(homes) {
  const all = homes.map((home) => {
    const repaired = usesRepairs() ? home.after_repair : null;
    const value = repaired ?? home.value;
    return { ...home, value, gap: gapOf(home.price, value), isAfterRepair: repaired != null };
  });
  return sorted(bestFirst(all), order());
}

/**
 * Returns the shortlisted homes, whatever their status and the page's filters.
 * @type {(signal: AbortSignal) => Promise<Map<string, Card | null>>}
 */
const readShortlist = async (signal) => {
  const ids = favourites;
  return new Map((await readCards(ids, signal)).map((home, at) => [ids[at], home]));
};

/** @type {(leads: Lead[], homes: Map<string, Card | null>) => Listed[]} Opportunities come first. */
const withShortlist = (leads, homes) => {
  const flagged = new Set(leads.map(({ id }) => id));
  const others = [...homes].filter(([id]) => !flagged.has(id));
  return [
    ...leads,
    ...others.map(([id, home]) => ({
      id,
      at: home && (pinOf(home)[0]?.at ?? null),
      price: home?.listing.Price?.amount,
      area: home?.listing.LivingArea,
    })),
  ];
};

/** @type {(signal: AbortSignal) => Promise<{rows: ExportedRow[], total: number}>} */
const shortlistRows = async (signal) => {
  const homes = [...(await readShortlist(signal)).values()].filter((home) => home !== null);
  const valued = await estimatesOf(homes, signal);
  return { rows: homes.map((card) => valued.get(card.id) ?? { card }), total: favourites.length };
};

/** @type {typeof shortlistRows} */
const opportunityRows = async (signal) => {
  /** @type {Opportunities[]} */
  const pages = await readPages(
    `/api/opportunities?comparables=0&${rankingFilters(query())}`,
    EXPORT_ROWS_MAX,
    signal,
  );
  // A home whose rank changed between two pages can be on both.
  const byId = new Map(
    pages.flatMap((page) => page.opportunities).map((row) => [row.card.id, row]),
  );
  const valued = await readEstimates(
    [...entries.valuations.keys()].filter((id) => byId.has(id)),
    signal,
  );
  const rows = [...byId].map(([id, row]) => ({
    ...row,
    edited: valued.get(id)?.edited,
    offer: valued.get(id)?.offer,
  }));
  return { rows, total: pages[0].total };
};

/** @type {(leads: Lead[], signal: AbortSignal) => Promise<void>} */
const exportCsv = async (leads, signal) => {
  toast("Preparing the export…");
  const found = await (pile() === "shortlist" ? shortlistRows : opportunityRows)(signal);
  const doubtful = new Set(leads.filter((lead) => lead.doubtful).map(({ id }) => id));
  const all = found.rows.map((row) => ({
    row,
    id: row.card.id,
    price: row.card.listing.Price?.amount,
    area: row.card.listing.LivingArea,
    discount: row.discount,
    flagged_at: row.flagged_at,
    value: row.value?.price,
    after_repair: row.after_repair?.level ? row.after_repair.value?.price : null,
    doubtful: doubtful.has(row.card.id),
  }));
  const rows = ordered(all.filter(PILES[pile()].includes)).map(({ row }) =>
    Object.values(CSV_COLUMNS).map((value) => value(row)),
  );
  downloadCsv("opportunities.csv", [Object.keys(CSV_COLUMNS), ...rows]);
  toast(`Exported ${number(rows.length)} of ${plural(found.total, "home")}.`);
};

/**
 * @type {(lead: Listed & {gap: number | null, isAfterRepair: boolean}, signal: AbortSignal) =>
 *   import("../map/pins.js").Pin[]}
 */
const pins = ({ id, at, price, flagged_at: flaggedAt, gap, isAfterRepair }, signal) => {
  const popup = () =>
    readCards([id], signal).then(([home]) => (home ? preview(home) : "No longer listed"), failure);
  if (!at) return [];
  if (gap == null) {
    const name = flaggedAt ? "asking price" : "on your shortlist";
    return [{ id, at, label: shortMoney(price), name, popup }];
  }
  const name = `${money(price)}, ${gapText(gap, isAfterRepair ? "value after repair" : undefined)}`;
  return [{ id, at, kind: isGap(gap) ? "accent" : undefined, label: gapLabel(gap), name, popup }];
};

/** @param {Update} update */
function menus(update) {
  const kinds = Object.entries({ "": "Cheap as it stands", ...KINDS });
  return html`<div class="menus">
    <button @click=${() => openFilters(FILTER_CHOICES, [], update)}>${icon("filter")}Filters</button>
    ${select("Kind", kinds, query().get("kind"), (kind) => update({ kind }))}
    ${filterMenu("Price", "max_price", PRICES, update)}
    ${filterMenu("Discount", "min_discount", [0.15, 0.2, 0.25, 0.3], update)}</div>`;
}

/** @param {HomeMap} map */
function save(map) {
  const filters = filtersOf(query());
  const omitted = filters.get("level") === "suspect" ? [caption(["level", "suspect"])] : [];
  // The defaults of an alert are narrower than those of this list.
  if (filters.get("level") !== "strong") filters.set("level", "possible");
  if (!filters.has("confidence")) filters.set("confidence", "medium");
  saveSearch(filters, { events: ["opportunity"], omitted, mapArea: map.view?.bounds });
}

/**
 * @param {Listed[]} leads
 * @param {Map<string, Estimate>} rows
 * @param {Map<string, Card | null> | undefined} shortlist
 * @param {(name: string) => unknown} heading
 */
const list = (leads, rows, shortlist, heading) => {
  const items = leads.flatMap((lead) => {
    const { id } = lead;
    const row = rows.get(id);
    const home = shortlist?.has(id) ? shortlist.get(id) : row?.card;
    if (home === undefined) return [];
    // The list of leads can lag behind the valuation, and omits the homes outside its filters.
    const flaggedAt =
      row?.level || row?.after_repair?.level ? (lead.flagged_at ?? row.flagged_at) : null;
    const isAfterRepair = usesRepairs() && Boolean(row?.after_repair?.level);
    return [{ id, home, row, flaggedAt, isNew: isNew(lead), isAfterRepair }];
  });
  return html`${staleNotice([...rows.values()])}
    ${
      query().has("table")
        ? html`<div class="panel">${table(
            TABLE_COLUMNS,
            items.map(opportunityCells),
            items.map(({ id }) => id),
            heading,
          )}</div>`
        : repeat(items, ({ id }) => id, opportunityCard)
    }`;
};

/** @param {number} total */
function emptyPile(total) {
  // The notice above the list explains why a pile is unknown.
  if (pile() !== "open" && !PILES[pile()].isKnown()) return nothing;
  if (pile() === "shortlist")
    return empty(
      "Your shortlist is empty",
      "A home that you shortlist stays here, even once it is sold.",
    );
  return empty(
    total ? "Nothing here" : "No opportunities right now",
    "Remove a filter, or keep this page open to see new ones.",
  );
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.comps) {
    page.view = () => notEnabled("Opportunities", "--comps");
    return;
  }
  /** @type {(path: string, signal: AbortSignal) => Promise<{total: number, briefs: Lead[]}>} */
  const readLeads = conditionalReader();
  const own = page.load(() =>
    Promise.all([loadEntries("notes", "dismissals", "valuations", "visits"), requireFavourites()]),
  );
  const onListings = watchRelistings(page.signal);
  const leads = page.load(
    async (signal) => {
      const [found] = await Promise.all([
        readLeads(`/api/leads?${rankingFilters(query())}`, signal),
        own.promptly(),
      ]);
      onListings(found.briefs);
      continueVisit(Math.max(0, ...found.briefs.map((lead) => lead.flagged_at)));
      return found;
    },
    { live: true, lags: true, pollMs: POLL_MS },
  );
  own.available.then(() => own.isLate && leads.refresh());
  const shortlist = page.load(
    async (signal) => (pile() === "shortlist" ? readShortlist(signal) : new Map()),
    { live: true, after: own },
  );
  const selected = () => {
    const briefs = leads.value?.briefs ?? [];
    const all =
      pile() === "shortlist" ? withShortlist(briefs, shortlist.value ?? new Map()) : briefs;
    return ordered(all.filter(PILES[pile()].includes));
  };
  const displayed = () => selected().slice(0, resultCount());
  let requested = "";
  const details = page.load(
    async (signal) => {
      await Promise.all([leads.loaded, shortlist.loaded]);
      requested = JSON.stringify(displayed());
      // A sold home would need a model of its own for its closing date.
      const ids = displayed()
        .map(({ id }) => id)
        .filter((id) => shortlist.value?.get(id)?.listing.StandardStatus !== "Closed");
      return readEstimates(ids, signal);
    },
    { live: true, after: own },
  );
  /** @type {Update} */
  const update = (changes) => {
    setQuery(changes);
    leads.reload();
    shortlist.reload();
  };
  const box = placeBox(page, addingPlaces(update));
  const map = new HomeMap(page.signal, update);
  // The map takes longer to draw than the list, so it waits until the list is on the screen.
  let isListed = false;
  details.loaded.then(() =>
    requestAnimationFrame(() => {
      isListed = true;
      page.draw();
    }),
  );

  /** @param {{total: number, briefs: Lead[]}} found */
  function results({ total, briefs }) {
    const { heading, menu } = sorting(SORTS, order(), (sort) => update({ sort }), [
      ["", "Best first"],
    ]);
    const piles = Object.entries(PILES)
      .slice(0, about.alerts ? undefined : 2)
      .map(([name, { label, includes, isKnown }]) => {
        const count = name === "shortlist" ? favourites.length : briefs.filter(includes).length;
        return [name, `${label} ${isKnown() ? number(count) : MISSING}`];
      });
    const isShortlist = pile() === "shortlist";
    /** @param {Map<string, Estimate>} rows */
    const homes = (rows) => list(displayed(), rows, shortlist.value, heading);
    const isFiltered = filtersOf(query()).size > 0;
    return html`<div class="heading">${segments("Show", piles, pile(), (show) => update({ show }))}${menu}</div>
      ${total > briefs.length && !isShortlist ? html`<p class="notice">This page has the best ${number(briefs.length)}. Add a place to see the rest.</p>` : nothing}
      ${briefs.some(({ value }) => value == null) && !isShortlist ? html`<p class="note">Homes whose pins show a price are not ranked by their gap. Add a place to rank fewer homes.</p>` : nothing}
      ${isShortlist && isFiltered ? html`<p class="note">Filters do not apply to your shortlist.</p>` : nothing}
      ${failure(shortlist.error)}
      ${selected().length ? loaded(details, homes) : shortlist.isLoading ? nothing : emptyPile(total)}
      ${showMore(selected().length, details)}`;
  }

  const observe = recordDisplayed(page.signal);
  enableShortcuts(page.signal);
  resumeSaving(page, () => save(map));
  page.topics = () => ({ ids: displayed().map(({ id }) => id) });
  page.view = () => {
    const { value, isLoading } = leads;
    queueMicrotask(() => observe(page.root.querySelectorAll(".results [data-home]")));
    if (requested && requested !== JSON.stringify(displayed())) {
      requested = "";
      queueMicrotask(() => details.reload());
    }
    if (isListed && !isLoading && !shortlist.isLoading)
      map.show(
        selected().flatMap((lead) => pins(lead, page.signal)),
        pile() === "shortlist" ? "shortlist" : `${filtersOf(query())}`,
      );
    const isTable = query().has("table");
    const alert = html`<button class="primary" @click=${() => save(map)}>${icon("bell")}<span>${saveLabel()}</span></button>`;
    const content = html`<div class="heading">
        <h1 aria-live="polite">${value ? plural(value.total, "opportunity", "opportunities") : "Opportunities"}</h1>
        <div class="row"><button @click=${() => update({ table: isTable ? null : "1" })}>${isTable ? "Cards and map" : "Table"}</button>
          <button class="compact" aria-label="Export CSV" ?disabled=${!selected().length} @click=${() => exportCsv(value?.briefs ?? [], page.signal).catch(toast)}>${icon("download")}<span>Export CSV</span></button></div></div>
      <p class="lead">Homes by their gap to the market value. A gap is a lead, not a profit: <a href="/strategy">rank by your numbers</a>.
        <span class="keys"><kbd>J</kbd> <kbd>K</kbd> move${about.alerts ? html`, <kbd>S</kbd> shortlist, <kbd>N</kbd> note, <kbd>D</kbd> dismiss` : nothing}</span></p>
      <div class="chips">${filterChips(update)}</div>${ownDataNotice(own)}${loaded(leads, results)}`;
    const toolbar = html`${box.view()}${menus(update)}${about.alerts ? alert : nothing}`;
    return listAndMap(
      toolbar,
      content,
      isTable ? null : map.element,
      isLoading || details.isLoading,
    );
  };
}
