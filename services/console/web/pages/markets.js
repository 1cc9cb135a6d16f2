// Where to look: the cities and ZIPs of a region, ranked by their figures.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { downloadCsv } from "../core/csv.js";
import { change, date, MISSING, money, number, plural, share } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { navigate, query, setQuery } from "../core/navigation.js";
import { filterChips, segments } from "../ui/controls.js";
import { table } from "../ui/layout.js";
import { changeRange, homeTypeMenu, homeTypeParameter } from "../ui/market-figures.js";
import { placeBox } from "../ui/place-box.js";
import { sorted, sorting } from "../ui/sorting.js";
import { empty, loaded, toast } from "../ui/states.js";

const POLL_MS = 60_000;
const NO_ANNUAL_CHANGE =
  "An annual change needs enough sales in the last three months and a year earlier.";
const ANNUAL_CHANGE = `The annual change compares like homes in the last three months and a year earlier,
  and is followed by its 80% range. A place marked “wider area” has few sales, and mostly follows the
  ZIPs around it.`;
const SORTS = {
  "Median price": "price",
  "Annual change": "-annual_change",
  "For sale": "-inventory",
  "Months of supply": "months_of_supply",
  "Days on market": "days",
  "Sale to list": "-sale_to_list",
  Opportunities: "-opportunities",
};

/** @param {URLSearchParams} params */
const regionOf = (params) =>
  new URLSearchParams([...params].filter(([name]) => name === "city" || name === "zip"));

/** @param {RankedPlace} place */
function cells(place) {
  const { zip, city, opportunities } = place;
  const filter = new URLSearchParams([zip ? ["zip", zip] : ["city", `${city}`]]);
  return [
    zip
      ? html`<a href="/zip/${zip}${homeTypeParameter().replace("&", "?")}">${zip}</a> <small>${city}</small>`
      : html`<a href="/zip?${filter}${homeTypeParameter()}">${city}</a>`,
    place.sales
      ? html`${money(place.price)} <small>${plural(place.sales, "sale")}</small>`
      : MISSING,
    place.annual_change == null
      ? MISSING
      : html`${change(place.annual_change)} <small>(${changeRange(place.annual_change_interval)})</small>`,
    number(place.inventory),
    number(place.months_of_supply),
    number(place.days),
    share(place.sale_to_list),
    opportunities
      ? html`<a href="/opportunities?${filter}" aria-label="${number(opportunities)} in ${zip ?? city}">${number(opportunities)}</a>`
      : number(opportunities),
  ];
}

/** @type {(places: RankedPlace[], until: string | null) => void} */
const exportPlaces = (places, until) => {
  const rows = places.map(({ annual_change_interval: range, ...place }) => ({
    ZIP: place.zip,
    City: place.city,
    "Home type": query().get("home_type") ?? "all",
    "Year to": until,
    Sales: place.sales,
    "Median price": place.price,
    "Annual change": place.annual_change,
    "Annual change, low": range?.p10,
    "Annual change, high": range?.p90,
    "From the wider area": range && (range.borrowed ? "yes" : "no"),
    "For sale": place.inventory,
    "Months of supply": place.months_of_supply,
    "Days on market": place.days,
    "Sale to list": place.sale_to_list,
    Opportunities: place.opportunities,
  }));
  downloadCsv("markets.csv", [Object.keys(rows[0]), ...rows.map(Object.values)]);
};

/** @type {(ranking: Ranking, change: import("../ui/controls.js").Update) => unknown} */
const rankingView = ({ cities, zips, until, pending, partial }, choose) => {
  if (pending)
    return html`<p class="notice" role="status">Computing the figures: ${plural(pending, "ZIP")} to go…</p>`;
  if (!zips.length) return empty("No homes for sale or sold here", "Try another city or ZIP.");
  const by = query().get("by") ?? (regionOf(query()).size || !cities.length ? "zip" : "city");
  const order = query().get("sort") ?? (about.comps ? "-opportunities" : "-inventory");
  const places = by === "zip" ? zips : cities;
  // The table leaves out a column without values, so the menu does too.
  const sorts = Object.entries(SORTS).filter(([, sort]) =>
    places.some((place) => place[/** @type {PlaceFigure} */ (sort.replace("-", ""))] != null),
  );
  const { heading, menu } = sorting(Object.fromEntries(sorts), order, (sort) => choose({ sort }));
  const columns = [by === "zip" ? "ZIP" : "City", ...Object.keys(SORTS)];
  return html`<section class="panel"><div class="heading">
      ${segments(
        "Rank",
        [
          ["city", "Cities"],
          ["zip", "ZIPs"],
        ],
        by,
        (by) => choose({ by }),
      )}<div class="row">${menu}
      <button ?disabled=${!places.length} @click=${() => exportPlaces(sorted(places, order), until)}>Export CSV</button></div></div>
    ${partial ? html`<p class="notice">Only ${plural(zips.length, "ZIP")} of this region count, so a city may be incomplete. ${query().has("city") ? "Enter a missing ZIP for its own figures." : "Enter a city for its own ZIPs."}</p>` : nothing}
    ${table(columns, sorted(places, order).map(cells), [], heading)}
    <p class="note">Prices and sale-to-list ratios are medians of the year to ${date(until)}, the latest sale in
      any of these places; a ZIP's own page counts back from its own latest sale.
      ${places.some((place) => place.annual_change != null) ? ANNUAL_CHANGE : NO_ANNUAL_CHANGE}
      Months of supply divide the homes for sale by the past year's monthly sales.
      Days on market describe the homes for sale. Figures can be five minutes old.</p></section>`;
};

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  /** @type {(signal: AbortSignal) => Promise<Ranking>} */
  const read = async (signal) => {
    /** @type {Ranking} */
    const found = await request(`/api/rankings?${regionOf(query())}${homeTypeParameter()}`, {
      signal,
    });
    if (found.pending) ranking?.refresh();
    return found;
  };
  const ranking = about.search ? page.load(read, { pollMs: POLL_MS }) : null;
  const box = placeBox(page, (filters) => {
    if (filters.getAll("zip").length === 1) navigate(`/zip/${filters.get("zip")}`);
    else if (about.search) navigate(`/zip?${regionOf(filters)}`);
    else toast("Enter a five-digit ZIP code.");
  });
  /** @type {import("../ui/controls.js").Update} */
  const update = (changes) => {
    setQuery(changes);
    if ("city" in changes || "zip" in changes || "home_type" in changes) ranking?.reload();
    else page.draw();
  };
  page.view =
    () => html`<div class="container stack" aria-busy=${Boolean(ranking?.isLoading)}><h1>Markets</h1>
    <p class="lead">Compare cities and ZIPs, then open one for its trends or its opportunities.
      ${about.comps ? html`You can also <a href="/home">value any home</a>, listed or not.` : nothing}</p>
    <div class="row region">${box.view()}${ranking && homeTypeMenu(update)}</div><div class="chips">${filterChips(update)}</div>
    ${ranking && loaded(ranking, (found) => rankingView(found, update))}</div>`;
}
