// The list through which an analyst works. It polls for all opportunities in brief, sorts and maps
// them itself, and reads the valuations of those that it displays.
import { about, favourites } from "../core/account.js";
import { conditionalReader, readCards, readPages } from "../core/api.js";
import { downloadCsv } from "../core/csv.js";
import { entries, isDismissed, loadEntries } from "../core/entries.js";
import { readEstimates } from "../core/estimates.js";
import { CAVEATS, caption, filtersOf, KINDS } from "../core/filters.js";
import { money, number, percent, plural } from "../core/format.js";
import { html, nothing, repeat } from "../core/html.js";
import { query, setQuery } from "../core/navigation.js";
import { asChanges, NO_PLACE } from "../core/understand.js";
import { recordVisit } from "../core/visit.js";
import { HomeMap } from "../map/map.js";
import { preview } from "../ui/card.js";
import { filterChips, filterMenu, PRICES, segments, select } from "../ui/controls.js";
import { openFilters } from "../ui/filter-dialog.js";
import { icon } from "../ui/icons.js";
import { table } from "../ui/layout.js";
import {
  CSV_COLUMNS,
  opportunityCard,
  opportunityCells,
  TABLE_COLUMNS,
} from "../ui/opportunity.js";
import { placeBox } from "../ui/place-box.js";
import { listAndMap, resultCount, showMore } from "../ui/results.js";
import { resumeSaving, saveLabel, saveSearch } from "../ui/save-search.js";
import { sorted, sorting } from "../ui/sorting.js";
import { empty, failure, loaded, notEnabled, toast } from "../ui/states.js";
import { enableShortcuts } from "../ui/triage.js";
import { staleNotice } from "../ui/valuation.js";

/**
 * @typedef {import("../ui/controls.js").Update} Update
 * @typedef {Pick<Lead, "id" | "price" | "flagged_at">} Sortable
 */

/** A new opportunity is not among the watched listings, so the page also polls. */
const POLL_MS = 10_000;
const EXPORT_ROWS_MAX = 10_000;
const SORTS = {
  Discount: "-discount",
  Asking: "price",
  Estimate: "-estimate",
  Area: "-area",
  Flagged: "-flagged_at",
};

/** @type {(names: string[]) => {name: string}[]} */
const choices = (names) => names.map((name) => ({ name }));
const FILTER_CHOICES = {
  level: choices(["strong"]),
  confidence: choices(["high"]),
  distressed: choices(["true"]),
  without_caveat: choices(["any", ...Object.keys(CAVEATS).filter((name) => name !== "distressed")]),
  caveat: choices(Object.keys(CAVEATS)),
  subtype: choices(["Single Family Residence", "Townhouse", "Condominium"]),
  feature: choices(["basement", "garage", "view", "waterfront", "pool", "fireplace"]),
};

/** The time of the newest flag that the previous visit displayed. */
let seen = Infinity;

/** @type {(lead: Sortable) => boolean} A dismissed home that has returned is new too. */
const isNew = ({ id, price, flagged_at: at }) =>
  !isDismissed(id, price) &&
  (at > seen || (entries.dismissals.has(id) && !favourites.includes(id)));

/** @type {Record<string, [label: string, includes: (lead: Sortable) => boolean]>} */
const PILES = {
  open: ["Open", ({ id, price }) => !isDismissed(id, price)],
  new: ["New", isNew],
  shortlist: ["Shortlist", ({ id }) => favourites.includes(id)],
  dismissed: ["Dismissed", ({ id, price }) => isDismissed(id, price)],
};
const pile = () => Object.keys(PILES).find((name) => name === query().get("show")) ?? "open";
const order = () => query().get("sort") ?? "";

/** @param {AbortSignal} signal */
async function exportCsv(signal) {
  toast("Preparing the export…");
  /** @type {Opportunities[]} */
  const pages = await readPages(
    `/api/opportunities?comparables=0&${filtersOf(query())}`,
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
  const all = [...byId].map(([id, row]) => ({
    ...row,
    edited: valued.get(id)?.edited,
    id,
    price: row.asking_price ?? 0,
    flagged_at: row.flagged_at ?? 0,
    area: row.card.listing.LivingArea,
  }));
  const rows = sorted(all.filter(PILES[pile()][1]), order()).map((row) =>
    Object.values(CSV_COLUMNS).map((value) => value(row)),
  );
  downloadCsv("opportunities.csv", [Object.keys(CSV_COLUMNS), ...rows]);
  toast(`Exported ${number(rows.length)} of ${plural(pages[0].total, "home")}.`);
}

/** @type {(lead: Lead, signal: AbortSignal) => import("../map/pins.js").Pin[]} */
const pins = ({ id, at, price, discount }, signal) => {
  const popup = () =>
    readCards([id], signal).then(([home]) => (home ? preview(home) : "No longer listed"), failure);
  return at
    ? [{ id, at, kind: "accent", label: `−${percent(discount)}`, name: money(price), popup }]
    : [];
};

/** @param {Update} update */
function menus(update) {
  const kinds = Object.entries({ "": "Below estimate", ...KINDS });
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

/** @type {(leads: Lead[], rows: Map<string, Estimate>, heading: (name: string) => unknown) => unknown} */
const list = (leads, rows, heading) => {
  const usesRepairs = ["renovation", "all"].includes(`${query().get("kind")}`);
  const items = leads.flatMap((lead) => {
    const row = rows.get(lead.id);
    return row
      ? [
          {
            row,
            lead,
            isNew: isNew(lead),
            isAfterRepair: usesRepairs && Boolean(row.after_repair?.level),
          },
        ]
      : [];
  });
  return html`${staleNotice([...rows.values()])}
    ${
      query().has("table")
        ? html`<div class="panel">${table(
            TABLE_COLUMNS,
            items.map(opportunityCells),
            items.map(({ lead }) => lead.id),
            heading,
          )}</div>`
        : repeat(items, ({ lead }) => lead.id, opportunityCard)
    }`;
};

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.comps) {
    page.view = () => notEnabled("Opportunities", "--comps");
    return;
  }
  /** @type {(path: string, signal: AbortSignal) => Promise<{total: number, briefs: Lead[]}>} */
  const readLeads = conditionalReader();
  const own = page.load(() => loadEntries("notes", "dismissals", "valuations", "visits"));
  const leads = page.load(
    async (signal) => {
      const [found] = await Promise.all([
        readLeads(`/api/leads?${filtersOf(query())}`, signal),
        own.loaded,
      ]);
      if (!document.hidden && !own.error)
        seen = recordVisit(Math.max(0, ...found.briefs.map((lead) => lead.flagged_at)));
      return found;
    },
    { live: true, lags: true, pollMs: POLL_MS },
  );
  const selected = () => {
    const all = leads.value?.briefs.filter(PILES[pile()][1]) ?? [];
    return sorted(
      all.map((lead) => ({ ...lead, estimate: lead.price / (1 - lead.discount) })),
      order(),
    );
  };
  const displayed = () => selected().slice(0, resultCount());
  let requested = "";
  const details = page.load(
    async (signal) => {
      await leads.loaded;
      requested = JSON.stringify(displayed());
      return readEstimates(
        displayed().map(({ id }) => id),
        signal,
      );
    },
    { live: true },
  );
  /** @type {Update} */
  const update = (changes) => {
    setQuery(changes);
    leads.reload();
  };
  const box = placeBox(page, (filters) => {
    // Another city or ZIP is added to those of its kind, and replaces any other place.
    const kinds = ["zip", "city"].filter((name) => filters.has(name));
    for (const name of kinds)
      for (const old of query().getAll(name))
        if (!filters.has(name, old)) filters.append(name, old);
    update({ ...(kinds.length ? NO_PLACE : {}), ...asChanges(filters) });
  });
  const map = new HomeMap(page.signal, update);

  /** @param {{total: number, briefs: Lead[]}} found */
  function results({ total, briefs }) {
    const { heading, menu } = sorting(SORTS, order(), (sort) => update({ sort }), [
      ["", "Best first"],
    ]);
    const piles = Object.entries(PILES)
      .slice(0, about.alerts ? undefined : 2)
      .map(([name, [label, includes]]) => [
        name,
        `${label} ${number(briefs.filter(includes).length)}`,
      ]);
    const none = empty(
      total ? "Nothing here" : "No opportunities right now",
      "Remove a filter, or keep this page open to see new ones.",
    );
    return html`<div class="heading">${segments("Show", piles, pile(), (show) => update({ show }))}${menu}</div>
      ${total > briefs.length ? html`<p class="notice">This page has the best ${number(briefs.length)}. Add a place to see the rest.</p>` : nothing}
      ${selected().length ? loaded(details, (rows) => list(displayed(), rows, heading)) : none}
      ${showMore(selected().length, details)}`;
  }

  enableShortcuts(page.signal);
  resumeSaving(page, () => save(map));
  page.topics = () => ({ ids: displayed().map(({ id }) => id) });
  page.view = () => {
    const { value, isLoading } = leads;
    if (requested && requested !== JSON.stringify(displayed())) {
      requested = "";
      queueMicrotask(() => details.reload());
    }
    if (!isLoading)
      map.show(
        selected().flatMap((lead) => pins(lead, page.signal)),
        `${filtersOf(query())}`,
      );
    const isTable = query().has("table");
    const alert = html`<button class="primary" @click=${() => save(map)}>${icon("bell")}<span>${saveLabel()}</span></button>`;
    const content = html`<div class="heading">
        <h1 aria-live="polite">${value ? plural(value.total, "opportunity", "opportunities") : "Opportunities"}</h1>
        <div class="row"><button @click=${() => update({ table: isTable ? null : "1" })}>${isTable ? "Cards and map" : "Table"}</button>
          <button ?disabled=${!value?.total} @click=${() => exportCsv(page.signal).catch(toast)}>${icon("download")}Export CSV</button></div></div>
      <p class="lead">Leads to inspect, not appraisals. Fresh prices without caveats come first.
        <span class="keys"><kbd>J</kbd> <kbd>K</kbd> move${about.alerts ? html`, <kbd>S</kbd> shortlist, <kbd>N</kbd> note, <kbd>D</kbd> dismiss` : nothing}</span></p>
      <div class="chips">${filterChips(update)}</div>${failure(own.error)}${loaded(leads, results)}`;
    const toolbar = html`${box.view()}${menus(update)}${about.alerts ? alert : nothing}`;
    return listAndMap(
      toolbar,
      content,
      isTable ? null : map.element,
      isLoading || details.isLoading,
    );
  };
}
