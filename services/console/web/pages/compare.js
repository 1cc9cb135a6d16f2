// Homes side by side. The URL lists them, so a comparison can be shared.
import { about } from "../core/account.js";
import { readCards, readTimeline, request } from "../core/api.js";
import { COMPARED_MAX, compared, comparePath, setCompared } from "../core/comparison.js";
import { loadEntries } from "../core/entries.js";
import { readValuation, savedEdits } from "../core/estimates.js";
import { plural } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath } from "../core/navigation.js";
import { card, locality, picture, status, title } from "../ui/card.js";
import { priceChart } from "../ui/chart.js";
import { comparisonRows, exportComparison, haveSameUnit, LETTERS } from "../ui/comparison-rows.js";
import { gapNotice } from "../ui/gaps.js";
import { icon } from "../ui/icons.js";
import { panel } from "../ui/layout.js";
import { failure, fullPage, loaded, ownDataNotice } from "../ui/states.js";
import { staleNotice } from "../ui/valuation.js";

const SUGGESTIONS_MAX = 4;

/** An ID may contain an encoded comma, so the list is split before it is decoded. */
function requestedIds() {
  const list = /[?&]ids=([^&]*)/.exec(location.search)?.[1];
  return list == null
    ? compared
    : [...new Set(list.split(",").filter(Boolean).map(decodeURIComponent))];
}

/** @type {(home: Maybe<Card>, at: number, remove: () => void) => unknown} */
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
  const own = page.load(() => loadEntries("valuations", "notes"));
  const valuations = page.load(
    (signal) => readEach(about.comps ? ids : [], (id) => readValuation(id, signal, edits(id))),
    { ...live, lags: true, after: own },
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
      const evidence = valuations.value?.get(id) ?? undefined;
      const isEstimating = about.comps && valuations.isLoading && !evidence;
      const valuation = evidence?.estimate == null ? undefined : evidence;
      return home && { ...home, isEstimating, evidence, valuation };
    });
    const histories = columns.map(({ id, home }, at) => ({
      label: `Home ${LETTERS[at]}`,
      home,
      timeline: timelines.value?.get(id),
    }));
    const chart = haveSameUnit(homes) ? priceChart(histories) : nothing;
    const gaps = gapNotice(histories.map(({ timeline }) => timeline?.gaps));
    const notice = homes.find((home) => home?.valuation)?.valuation?.notice;
    const headers = columns.map(({ id, home }, at) =>
      columnHeader(home, at, () => choose(ids.filter((other) => other !== id))),
    );
    return html`<div class="heading"><h1>Compare ${plural(homes.length, "home")}</h1><div class="row">
        <label class="check"><input type="checkbox" .checked=${onlyDifferences}
          @change=${toggleDifferences}>Only differences</label>
        <button ?disabled=${valuations.isLoading}
          @click=${() => exportComparison(homes.filter((home) => home !== null))}>${icon("download")}Export CSV</button>
      </div></div>
      ${requestedIds().length > COMPARED_MAX ? html`<p class="notice">Only the first ${COMPARED_MAX} homes are shown.</p>` : nothing}
      ${failure(valuations.error ?? timelines.error)}${ownDataNotice(own)}
      ${staleNotice(homes.map((home) => home?.valuation))}
      <div class="panel"><table class="comparison" data-homes=${homes.length}>
        <thead><tr><th scope="col">Home</th>${headers}</tr></thead>
        <tbody>${comparisonRows(homes, onlyDifferences)}</tbody></table>
        ${notice && html`<p class="note">${notice}</p>`}</div>
      ${chart === nothing ? nothing : panel("Price history", html`${chart}${gaps}`)}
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
