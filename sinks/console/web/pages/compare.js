// Homes side by side. The URL lists them, so a comparison can be shared.
import { about } from "../core/account.js";
import { readCards, readTimeline, request } from "../core/api.js";
import { COMPARED_MAX, compared, comparePath, setCompared } from "../core/comparison.js";
import { downloadCsv } from "../core/csv.js";
import { loadEntries } from "../core/entries.js";
import { readValuation, savedEdits } from "../core/estimates.js";
import {
  area,
  capitalize,
  lot,
  MISSING,
  money,
  number,
  plural,
  shortMoney,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath } from "../core/navigation.js";
import { card, locality, picture, price, status, title } from "../ui/card.js";
import { priceChart } from "../ui/chart.js";
import { icon } from "../ui/icons.js";
import { panel } from "../ui/layout.js";
import { failure, fullPage, loaded } from "../ui/states.js";
import { difference, staleNotice } from "../ui/valuation.js";

/**
 * @typedef {Card & {valuation?: Estimate, isEstimating?: boolean}} Home
 * @typedef {object} Row
 * @property {string} label
 * @property {(home: Home) => Maybe<string | number>} value
 * @property {(value: number, home: Home) => unknown} [format]
 * @property {(...values: number[]) => number} [best]
 * @property {boolean} [needsEstimate]
 * @property {Record<string, Row["value"]>} [csv] The exported columns, if they differ from the row.
 */

const LETTERS = "ABCDE";
const SUGGESTIONS_MAX = 4;
const { min, max } = Math;

/** @param {Home} home */
const editNote = ({ valuation }) =>
  valuation?.overrides && `Edited from ${money(valuation.overrides.unedited_estimate)}`;

/** @type {Row[]} */
const ROWS = [
  {
    label: "Price",
    value: (home) => home.listing.Price?.amount,
    format: (_, home) => price(home),
    best: min,
  },
  {
    label: "Estimate",
    value: (home) => home.valuation?.estimate,
    format: money,
    needsEstimate: true,
  },
  { label: "Edits", value: editNote, csv: {} },
  {
    label: "80% range",
    value: ({ valuation: range }) => range && `${shortMoney(range.p10)}–${shortMoney(range.p90)}`,
    needsEstimate: true,
    csv: {
      "Estimate low": (home) => home.valuation?.p10,
      "Estimate high": (home) => home.valuation?.p90,
      "Valuation date": (home) => home.valuation?.as_of,
    },
  },
  {
    label: "Compared with estimate",
    value: (home) => discount(home),
    format: difference,
    best: max,
    needsEstimate: true,
    csv: { "Discount to estimate": (home) => discount(home) },
  },
  { label: "Price per sq ft", value: (home) => home.price_per_sqft, format: money, best: min },
  { label: "Bedrooms", value: (home) => home.listing.BedroomsTotal, best: max },
  { label: "Bathrooms", value: (home) => home.listing.Baths, best: max },
  { label: "Living area", value: (home) => home.listing.LivingArea, format: area, best: max },
  { label: "Lot", value: (home) => home.listing.LotSizeSquareFeet, format: lot, best: max },
  { label: "Year built", value: (home) => home.listing.YearBuilt, format: String, best: max },
  { label: "Garage spaces", value: (home) => home.listing.GarageSpaces, best: max },
  { label: "HOA fee per month", value: (home) => home.monthly_fee, format: money, best: min },
  {
    label: "Tax per year",
    value: (home) => home.listing.TaxAnnualAmount,
    format: money,
    best: min,
  },
  { label: "Price cut", value: (home) => home.price_cut, format: money, best: max },
  { label: "Days on market", value: (home) => home.days_on_market },
  { label: "Type", value: ({ listing }) => listing.PropertySubType ?? listing.PropertyType },
  { label: "Features", value: (home) => capitalize(home.listing.Features.join(", ")) || null },
];

/** An ID may contain an encoded comma, so the list is split before it is decoded. */
function requestedIds() {
  const list = /[?&]ids=([^&]*)/.exec(location.search)?.[1];
  return list == null
    ? compared
    : [...new Set(list.split(",").filter(Boolean).map(decodeURIComponent))];
}

/**
 * A rent cannot be ranked or charted against a purchase price.
 * @param {Maybe<Card>[]} homes
 */
const haveSameUnit = (homes) =>
  new Set(homes.flatMap((home) => home?.listing.Price?.unit ?? [])).size <= 1;

/** @type {(row: Row, homes: Maybe<Home>[], onlyDifferences: boolean) => unknown} */
const rowView = (
  { label, value, format = number, best, needsEstimate },
  homes,
  onlyDifferences,
) => {
  const values = homes.map((home) => (home && value(home)) ?? null);
  const isSame = homes.length > 1 && new Set(values).size === 1;
  const loading = homes.map((home) => needsEstimate && home?.isEstimating);
  const isHidden = values.every((one) => one === null) || (isSame && onlyDifferences);
  if (isHidden && !loading.includes(true)) return nothing;
  const numbers = values.filter((one) => typeof one === "number");
  const isRanked = new Set(numbers).size > 1 && (!label.startsWith("Price") || haveSameUnit(homes));
  const cells = homes.map((home, at) => {
    const own = values[at];
    const isBest = isRanked && own === best?.(...numbers);
    return html`<td class=${isBest ? "best" : ""} data-letter=${LETTERS[at]}>
      ${home && typeof own === "number" ? format(own, home) : (own ?? (loading[at] ? "Loading…" : MISSING))}
      ${isBest ? html`<span class="best-label">Best</span>` : nothing}</td>`;
  });
  return html`<tr class=${isSame ? "same" : ""}><th scope="row">${label}</th>${cells}</tr>`;
};

/** @type {(home: Maybe<Home>, at: number, remove: () => void) => unknown} */
const columnHeader = (home, at, remove) => html`<th scope="col">
  ${picture(home?.listing.Pictures[0])}
  <div class="numbered"><span class="rank series-${at}">${LETTERS[at]}</span>
    <div>${
      home
        ? html`<a href=${listingPath(home.id)}>${title(home)}</a><p class="note">${locality(home)}</p>${status(home)}`
        : "No longer listed"
    }</div>
    <button class="quiet" aria-label="Remove home ${LETTERS[at]}" @click=${remove}>${icon("close")}</button>
  </div></th>`;

/** @param {Home[]} homes */
function exportCsv(homes) {
  const columns = ROWS.flatMap((row) => Object.entries(row.csv ?? { [row.label]: row.value }));
  // Spreadsheets refer to columns by position, so this one stays last.
  columns.push(["Edits", editNote]);
  const rows = homes.map((home) => {
    const { StandardStatus: status, Price: price } = home.listing;
    return [
      home.id,
      home.address,
      status,
      price && price.label + price.unit,
      ...columns.map(([, value]) => value(home)),
    ];
  });
  downloadCsv("comparison.csv", [
    ["ID", "Address", "Status", "Price type", ...columns.map(([label]) => label)],
    ...rows,
  ]);
}

/**
 * Finds active listings near the first home, closest in price and size first.
 * @param {string[]} ids
 * @param {AbortSignal} signal
 */
async function similarHomes(ids, signal) {
  if (!about.search || ids.length >= COMPARED_MAX) return [];
  const first = (await readCards(ids, signal)).find(Boolean);
  if (!first?.listing.Price) return [];
  const {
    Price: { amount },
    Market: market,
    LivingArea: size,
    Latitude,
    Longitude,
  } = first.listing;
  const place = Latitude == null ? `zip=${first.zip}` : `near=${Latitude},${Longitude}&km=5`;
  const prices = `min_price=${Math.round(amount * 0.7)}&max_price=${Math.round(amount * 1.4)}`;
  /** @type {SearchResults} */
  const { hits } = await request(`/api/search?status=Active&market=${market}&${place}&${prices}`, {
    signal,
  });
  /** @type {(a?: number, b?: number) => number} */
  const gap = (a, b) => (a && b ? Math.abs(Math.log(a / b)) : 1);
  /** @param {Card} home */
  const distance = ({ listing }) =>
    gap(listing.Price?.amount, amount) + gap(listing.LivingArea, size);
  return hits
    .filter((hit) => !ids.includes(hit.id))
    .sort((a, b) => distance(a) - distance(b))
    .slice(0, SUGGESTIONS_MAX);
}

/**
 * Reads one value per listing. Listings that no longer exist have none.
 * @template T
 * @param {string[]} ids
 * @param {(id: string) => Promise<T>} read
 */
async function readEach(ids, read) {
  const values = await Promise.all(
    ids.map((id) =>
      read(id).catch((error) => (error.status === 404 ? null : Promise.reject(error))),
    ),
  );
  return new Map(ids.map((id, at) => [id, values[at]]));
}

/** @param {Home} home Compares the displayed price, which may be a sold price, with the estimate. */
function discount({ valuation, listing: { Price: price } }) {
  if (!valuation || price?.label !== "Sold price") return valuation?.discount;
  return Number((1 - price.amount / valuation.estimate).toFixed(4));
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  let ids = requestedIds().slice(0, COMPARED_MAX);
  let onlyDifferences = false;
  const live = { live: true };
  const listings = page.load(async (signal) => {
    const wanted = ids;
    return (await readCards(wanted, signal)).map((home, at) => ({ id: wanted[at], home }));
  }, live);
  // A listing page passes on its edits, which may not be saved.
  const passed = new URLSearchParams(location.search);
  passed.delete("ids");
  /** @param {string} id */
  const edits = (id) =>
    id === passed.get("subject") ? new URLSearchParams(passed.get("edits") ?? "") : savedEdits(id);
  const own = page.load(() => loadEntries("valuations"));
  const valuations = page.load(
    (signal) =>
      own.loaded.then(() =>
        readEach(about.comps ? ids : [], (id) => readValuation(id, signal, edits(id))),
      ),
    { ...live, lags: true },
  );
  const timelines = page.load((signal) => readEach(ids, (id) => readTimeline(id, signal)), live);
  const suggestions = page.load((signal) => similarHomes(ids, signal), live);

  /** @param {string[]} chosen */
  function choose(chosen) {
    ids = [...new Set(chosen)].slice(0, COMPARED_MAX);
    history.replaceState(
      null,
      "",
      comparePath(ids) + (ids.length && passed.size ? `&${passed}` : ""),
    );
    setCompared(ids);
    for (const resource of [listings, valuations, timelines, suggestions]) resource.reload();
  }

  function toggleDifferences() {
    onlyDifferences = !onlyDifferences;
    page.draw();
  }

  /** @param {Card} home */
  const suggestion = (home) =>
    card(
      home,
      html`<button aria-label="Add ${title(home)}" @click=${() => choose([...ids, home.id])}>Add</button>`,
    );

  /** @param {{id: string, home: Card | null}[]} columns */
  function view(columns) {
    const homes = columns.map(({ id, home }) => {
      const valuation = valuations.value?.get(id);
      const isEstimating = about.comps && valuations.isLoading && !valuation;
      return (
        home && {
          ...home,
          isEstimating,
          valuation: valuation?.estimate == null ? undefined : valuation,
        }
      );
    });
    const histories = columns.map(({ id, home }, at) => ({
      label: `Home ${LETTERS[at]}`,
      home,
      timeline: timelines.value?.get(id),
    }));
    const chart = haveSameUnit(homes) ? priceChart(histories) : nothing;
    const notice = homes.find((home) => home?.valuation)?.valuation?.notice;
    const headers = columns.map(({ id, home }, at) =>
      columnHeader(home, at, () => choose(ids.filter((other) => other !== id))),
    );
    return html`<div class="heading"><h1>Compare ${plural(homes.length, "home")}</h1><div class="row">
        <label class="check"><input type="checkbox" .checked=${onlyDifferences}
          @change=${toggleDifferences}>Only differences</label>
        <button ?disabled=${valuations.isLoading}
          @click=${() => exportCsv(homes.filter((home) => home !== null))}>${icon("download")}Export CSV</button>
      </div></div>
      ${requestedIds().length > COMPARED_MAX ? html`<p class="notice">Only the first ${COMPARED_MAX} homes are shown.</p>` : nothing}
      ${failure(valuations.error ?? timelines.error)}
      ${staleNotice(homes.map((home) => home?.valuation))}
      <div class="panel"><table class="comparison" data-homes=${homes.length}>
        <thead><tr><th scope="col">Home</th>${headers}</tr></thead>
        <tbody>${ROWS.map((row) => rowView(row, homes, onlyDifferences))}</tbody></table>
        ${notice && html`<p class="note">${notice}</p>`}</div>
      ${chart === nothing ? nothing : panel("Price history", chart)}
      ${
        suggestions.value?.length
          ? html`<h2>Similar homes to compare</h2>
        <div class="cards">${suggestions.value.map(suggestion)}</div>`
          : nothing
      }`;
  }

  page.topics = () => ({ ids: [...ids, ...(suggestions.value?.map((home) => home.id) ?? [])] });
  page.view = () =>
    ids.length
      ? html`<div class="container stack">${loaded(listings, view)}</div>`
      : fullPage(
          "Compare homes",
          html`Select ${icon("compare")} Compare on up to ${COMPARED_MAX} homes to see them side by side.`,
          html`<a class="button primary" href="/">Search homes</a>`,
        );
}
