// The market in one ZIP, optionally compared with others. The server computes every statistic.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { downloadCsv } from "../core/csv.js";
import { MARKETS } from "../core/filters.js";
import {
  change,
  date,
  joined,
  MISSING,
  money,
  number,
  percent,
  plural,
  shortMoney,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath, query, setQuery } from "../core/navigation.js";
import { followValues } from "../core/values.js";
import { HomeMap } from "../map/map.js";
import { cards, facts, pinOf, price, title, unrecordedCuts } from "../ui/card.js";
import { chip, segments, select, zipForm } from "../ui/controls.js";
import { gapNotice } from "../ui/gaps.js";
import { badge, panel, statistics, table } from "../ui/layout.js";
import { changeRange, homeTypeMenu, homeTypeParameter } from "../ui/market-figures.js";
import { applyText } from "../ui/place-box.js";
import { empty, loaded, toast } from "../ui/states.js";
import { trendChart } from "../ui/trends.js";

/** @typedef {import("../ui/controls.js").Update} Update */

const PAGE_SIZE = 12;
const CUTS_MAX = 6;
const OTHER_ZIPS_MAX = 4;
const TRENDS_POLL_MS = 60_000;
const STAGES = {
  active: "Active",
  pending: "Pending",
  closed: "Closed",
  other: "Other",
  off_market: "Off market",
};
const SORTS = Object.entries({
  "": "Newest",
  price: "Price: low to high",
  "-price": "Price: high to low",
  price_per_sqft: "Price per sq ft",
});
/** @type {[TrendColumn, string][]} */
const TRENDS = [
  ["median_close_price", "Median closing price"],
  ["median_close_price_per_area", "Closing price per sq ft"],
  ["closed", "Closings"],
  ["new", "New listings"],
];

/** @type {(report: MarketReport, places?: RankedPlace[]) => [label: string, value: string, note?: string][]} */
const figures = (report, places) => {
  const {
    zip,
    market,
    stages: { active },
    recent_sales: sales,
  } = report;
  const place = places?.find((one) => one.zip === zip && market === "sale");
  const noun = market === "lease" ? "rent" : "price";
  /** @param {Maybe<number>} value */
  const amount = (value) => money(value) + (value && market === "lease" ? "/mo" : "");
  return [
    ["Active listings", number(active?.count ?? 0)],
    [`Median asking ${noun}`, amount(active?.median_price)],
    ["Median per sq ft", money(active?.median_price_per_sqft)],
    ["Median days listed", number(active?.median_days)],
    // Many feeds have no original price, so a count of zero means nothing.
    [
      "Listings with a price cut",
      active?.price_cuts ? percent(active.price_cuts / active.count) : MISSING,
    ],
    [
      `Median closing ${noun}`,
      amount(sales?.median_price),
      sales ? `${number(sales.count)} in the year to ${date(sales.until)}` : "",
    ],
    [
      "Annual change",
      change(place?.annual_change),
      `80% range: ${changeRange(place?.annual_change_interval)}`,
    ],
    ["Months of supply", number(report.months_of_supply)],
  ];
};

/** @param {MarketReport} report */
function distribution({ histogram, stage, stages, total, market }) {
  if (!histogram) return html`<p class="muted">These listings have no prices.</p>`;
  const { from, width, counts } = histogram;
  const captions = counts.map(
    (count, at) =>
      `${at ? "From" : "Under"} ${money(from + Math.max(at, 1) * width)}: ${plural(count, "home")}`,
  );
  const bars = counts.map(
    (count, at) => html`<div title=${captions[at]}>
    <i .style=${`height: ${(100 * count) / Math.max(...counts)}%`}><b>${count || ""}</b></i>
    <span>${at % 3 === 0 && at < Math.max(1, counts.length - 1) ? shortMoney(from + at * width) : ""}</span></div>`,
  );
  return html`<div class="histogram" role="img" aria-label=${captions.join(". ")}>${bars}</div>
    <p class="note">${STAGES[stage]}: ${plural(total, "listing")}, median
      ${money(stages[stage]?.median_price)}${market === "lease" ? "/mo" : ""}. The outer bars include outliers.</p>`;
}

/** @param {Card[]} all */
function priceCuts(all) {
  const cuts = all
    .filter((home, at) => all.findIndex(({ id }) => id === home.id) === at)
    .slice(0, CUTS_MAX);
  const rows = cuts.map((home) => [
    html`<a href=${listingPath(home.id)}>${title(home)}</a><p class="note">${facts(home)}</p>`,
    price(home),
    html`<span class="nowrap">${badge(`−${shortMoney(home.price_cut)}`, "warn")}</span>`,
  ]);
  return rows.length
    ? html`${table(["Home", "Price", "Cut"], rows)}${unrecordedCuts(cuts)}`
    : html`<p class="muted">No recent price cuts are known. One can take an hour to appear.</p>`;
}

/** @param {MarketReport[]} reports */
function exportMonths(reports) {
  const type = query().get("home_type") ?? "all";
  const rows = reports.flatMap(({ zip, market, months }) =>
    months.map((one) => [
      zip,
      market,
      type,
      one.month.slice(0, 7),
      one.sales,
      one.median_close_price,
      one.median_close_price_per_area,
      one.incomplete ? "yes" : "no",
    ]),
  );
  downloadCsv(`market-${reports[0].zip}.csv`, [
    [
      "ZIP",
      "Market",
      "Home type",
      "Three months to",
      "Closings",
      "Median price",
      "Median per sq ft",
      "Incomplete",
    ],
    ...rows,
  ]);
}

/**
 * @param {MarketReport[]} reports
 * @param {RankedPlace[]} [places]
 */
function comparison(reports, places) {
  const rows = reports.map((report) => [
    html`<a href="/zip/${report.zip}">${joined([report.zip, report.city])}</a>`,
    ...figures(report, places).map(([, value, note]) =>
      note && value !== MISSING ? html`${value}<p class="note">${note}</p>` : value,
    ),
  ]);
  return panel(
    "ZIP comparison",
    table(["ZIP", ...figures(reports[0]).map(([label]) => label)], rows),
  );
}

/** @type {(report: MarketReport, map: HomeMap, update: Update) => unknown} */
const listings = ({ stage, stages, hits, total, market }, map, update) => {
  const offset = Number(query().get("offset"));
  const options = Object.entries(STAGES).flatMap(([key, label]) => {
    const count = stages[/** @type {Stage} */ (key)]?.count;
    return count ? [[key, `${label} ${number(count)}`]] : [];
  });
  /** @param {number} by */
  const turn = (by) => () => {
    update({ offset: `${Math.max(0, offset + by)}` });
    document.getElementById("listings")?.scrollIntoView();
  };
  const pins = hits.flatMap(pinOf);
  return html`<div class="heading" id="listings"><h2>Listings</h2><div class="row">
      ${segments("Status", options, stage, (stage) => update({ stage, offset: null }))}
      ${select("Sort", SORTS, query().get("sort"), (sort) => update({ sort, offset: null }))}</div></div>
    <div class=${pins.length ? "columns mapped" : ""}>${cards(hits)}
      ${pins.length ? map.show(pins, `${[market, stage, hits[0].id]}`) : nothing}</div>
    <div class="row pager"><button ?disabled=${!offset} @click=${turn(-PAGE_SIZE)}>Previous</button>
      <span class="note">${hits.length ? `${number(offset + 1)}–${number(offset + hits.length)}` : 0} of ${number(total)}</span>
      <button ?disabled=${offset + PAGE_SIZE >= total} @click=${turn(PAGE_SIZE)}>Next</button></div>`;
};

/** @type {(zip: string, params: string, signal: AbortSignal) => Promise<MarketReport>} */
const readReport = (zip, params, signal) =>
  request(`/api/markets/${encodeURIComponent(zip)}?${params}${homeTypeParameter()}`, { signal });

/**
 * @param {import("../core/page.js").Page} page
 * @param {string} zip
 */
export function show(page, zip) {
  const others = () =>
    [...new Set(query().getAll("vs"))].filter((other) => other !== zip).slice(0, OTHER_ZIPS_MAX);
  const selection = () =>
    new URLSearchParams(
      [...query()].filter(([name]) => ["market", "stage", "sort", "offset"].includes(name)),
    );
  const reports = page.load(
    async (signal) => {
      const own = await readReport(zip, `${selection()}&limit=${PAGE_SIZE}`, signal);
      const rest = others().map((other) =>
        readReport(other, `market=${own.market}&limit=0`, signal),
      );
      return [own, ...(await Promise.all(rest))];
    },
    { live: true },
  );
  /** @type {(signal: AbortSignal) => Promise<RankedPlace[]>} */
  const readPlaces = async (signal) => {
    if (!about.search) return [];
    await reports.loaded;
    const zips = (reports.value ?? []).filter((one) => one.market === "sale" && one.months.length);
    if (!zips.length) return [];
    const region = new URLSearchParams(zips.map((one) => ["zip", one.zip]));
    /** @type {Ranking} */
    const found = await request(`/api/rankings?${region}${homeTypeParameter()}`, { signal });
    if (found.pending) places.refresh();
    return found.zips;
  };
  // The annual change needs the neighbouring ZIPs too, so the page does not wait for it.
  const places = page.load(readPlaces, { pollMs: TRENDS_POLL_MS });
  // The warehouse's reports cover every type of home.
  const hasHistory = () => about.warehouse && !homeTypeParameter();
  const trendsOffered = () =>
    TRENDS.filter(([column]) => hasHistory() || column.startsWith("median"));
  const chosenTrend = () =>
    trendsOffered().find(([column]) => column === query().get("trend")) ?? TRENDS[0];
  // The medians are part of each report. Only the counts need the warehouse's history.
  const isCount = () => !chosenTrend()[0].startsWith("median");
  const trends = page.load(
    async (signal) => {
      await reports.loaded;
      const wanted = isCount() ? (reports.value ?? []) : [];
      return Promise.all(
        wanted.map(async ({ zip, market }) => {
          /** @type {{months: Month[], gaps: HistoryGap[]}} */
          const found = await request(`/api/trends/${zip}?market=${market}`, { signal });
          return { zip, ...found };
        }),
      );
    },
    { pollMs: TRENDS_POLL_MS },
  );
  const reductions = page.load(
    async (signal) => {
      await reports.loaded;
      const own = reports.value?.[0];
      if (!hasHistory() || !own) return { cuts: [], gaps: [] };
      /** @type {{cuts: Card[], gaps: HistoryGap[]}} */
      const found = await request(`/api/reductions/${own.zip}?market=${own.market}`, { signal });
      return found;
    },
    { live: true },
  );
  const map = new HomeMap(page.signal);
  const valued = followValues(page);

  /** @type {Update} */
  const update = async (changes) => {
    setQuery(changes);
    if ("home_type" in changes) places.value = [];
    await reports.reload();
    if (["home_type", "market", "vs"].some((name) => name in changes)) places.reload();
    trends.reload();
    if ("market" in changes || "home_type" in changes) reductions.value = { cuts: [], gaps: [] };
    reductions.reload();
  };

  /** @param {URLSearchParams} place */
  async function addPlace(place) {
    let zips = place.getAll("zip");
    if (!zips.length && place.has("city") && about.search) {
      /** @type {SearchResults} */
      const { facets } = await request(`/api/search?${place}&facets=true&limit=1`);
      zips = facets?.zip?.map(({ name }) => name) ?? [];
    }
    if (!zips.length) toast("No ZIP was found for that place.");
    else if (others().length < OTHER_ZIPS_MAX)
      update({ vs: [...others(), ...zips.slice(0, OTHER_ZIPS_MAX)] });
    else toast(`You can compare up to ${OTHER_ZIPS_MAX + 1} ZIPs. Remove one first.`);
  }

  /** @param {MarketReport[]} all */
  function view(all) {
    const [report] = all;
    const markets = Object.entries(MARKETS).filter(
      ([key]) => report.markets[/** @type {Market} */ (key)],
    );
    if (!markets.length)
      return empty("No listings in this ZIP", "They appear here as soon as they are listed.");
    const trend = chosenTrend();
    /** @param {{zip: string, months: Month[], gaps?: HistoryGap[]}[]} zips */
    const trendView = (zips) =>
      html`${trendChart(zips, trend, update)}${gapNotice(zips.map((one) => one.gaps))}`;
    const trendMenu = select("Trend", trendsOffered(), trend[0], (trend) => update({ trend }));
    const hasChoice = markets.some(([key]) => key !== "sale" || key !== report.market);
    const cuts = [...report.cuts, ...(reductions.value?.cuts ?? [])];
    const cutsView = () => html`${priceCuts(cuts)}${gapNotice([reductions.value?.gaps])}`;
    return html`${hasChoice ? segments("Market", markets, report.market, (market) => update({ market, stage: null, offset: null })) : nothing}
      <div class="row">${homeTypeMenu(update)}
        <button ?disabled=${!all.some((one) => one.months.length)} @click=${() => exportMonths(all)}>Export CSV</button></div>
      ${statistics(figures(report, places.value).filter(([, value]) => value !== MISSING))}
      ${all.length > 1 ? comparison(all, places.value) : nothing}
      ${panel("Monthly trends", isCount() ? loaded(trends, trendView) : trendView(all), trendMenu)}
      <div class="columns">${panel("Price distribution", distribution(report))}
        ${panel("Recent price cuts", cuts.length ? cutsView() : loaded(reductions, cutsView))}</div>
      ${listings({ ...report, hits: valued(report.hits) }, map, update)}`;
  }

  // An invalid or forbidden ZIP would fail the stream that all tabs share.
  page.topics = () => ({ zips: reports.value?.map((report) => report.zip) });
  page.view = () => html`<div class="container stack">
    <div class="heading"><h1>${reports.value?.[0].city ?? "ZIP"} ${zip}</h1><div class="row">
      ${zipForm("Another ZIP", "Compare", (text) => applyText(text, (place) => addPlace(place).catch(toast)))}
      ${about.search ? html`<a class="button" href="/?zip=${encodeURIComponent(zip)}">Search here</a>` : nothing}</div></div>
    <div class="chips">${others().map((other) => chip(`ZIP ${other}`, () => update({ vs: others().filter((one) => one !== other) })))}</div>
    ${loaded(reports, view)}</div>`;
}
