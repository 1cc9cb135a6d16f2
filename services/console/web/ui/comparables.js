// The comparables of an estimate, as a table and as map pins.
import { KM_PER_MILE } from "../core/filters.js";
import {
  area,
  capitalize,
  change,
  date,
  joined,
  lot,
  money,
  number,
  percent,
  plural,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingLink } from "./card.js";
import { badge, table } from "./layout.js";

/** Smaller adjustments would display as 0%. */
const ADJUSTMENT_MIN = 0.0005;
/** @type {Record<string, string | undefined>} */
const RELATIONS = { previous_sale: "This home", same_building: "Same building" };
const AMENITIES = [
  "waterfront",
  "view",
  "pool",
  "fireplace",
  "cooling",
  "water_view",
  "golf_view",
  "mountain_view",
  "city_view",
  "land_lease",
];

/** @param {Comparable} sale */
const saleLink = ({ id, address, source }) =>
  source === "store" ? listingLink(id, address || id) : address || id;

/**
 * Returns the pin of a comparable, unless it is located only by its ZIP.
 * @param {Comparable} sale
 * @param {number} at
 * @returns {import("../map/pins.js").Pin[]}
 */
export function comparablePin(sale, at) {
  if (sale.zip_only) return [];
  const popup = () => html`<div class="preview"><b>${money(sale.price)}</b>
    <span>Adjusted to ${money(sale.adjusted_price)}</span>${saleLink(sale)}</div>`;
  return [
    {
      id: sale.id,
      at: [sale.latitude, sale.longitude],
      label: `${at + 1}`,
      name: sale.address,
      keepsLabel: true,
      popup,
    },
  ];
}

/** @type {(facts?: Facts) => string} Lists everything for which a price can be adjusted. */
const describe = (facts = {}) =>
  joined([
    facts.home_type !== "house" && `${facts.home_type ?? ""}`.replace("_", "-"),
    facts.beds && `${facts.beds} bd`,
    facts.baths && `${facts.baths} ba`,
    facts.area && area(Number(facts.area)),
    facts.lot && `${lot(Number(facts.lot))} lot`,
    facts.year_built && `built ${facts.year_built}`,
    facts.condition &&
      `${facts.condition} condition${facts.condition_inferred ? " (from remarks)" : ""}`,
    facts.floor && `floor ${facts.floor}`,
    facts.stories && plural(Number(facts.stories), "story", "stories"),
    facts.garage && `${facts.garage}-car garage`,
    facts.basement_percent && `${facts.basement_percent}% basement`,
    ...AMENITIES.filter((name) => facts[name]).map((name) => name.replace("_", " ")),
  ]);

/** @param {Comparable} sale */
function adjustments(sale) {
  const items = Object.entries(sale.adjustments)
    .filter(([, fraction]) => Math.abs(fraction) >= ADJUSTMENT_MIN)
    .sort(([, a], [, b]) => Math.abs(b) - Math.abs(a))
    .map(([name, fraction]) => [capitalize(name.replaceAll("_", " ")), change(fraction)]);
  if (!items.length) return "None";
  const net = html`${change(sale.net_adjustment)} net ${sale.weak ? badge(`Large adjustments: ${percent(sale.gross_adjustment)} in all`, "warn") : nothing}`;
  // A closed <details> stays closed on paper, so the report has its own copy.
  return html`<details class="adjustments screen"><summary>${net}</summary>
      <dl>${items.map(([name, amount]) => html`<div><dt>${name}</dt><dd>${amount}</dd></div>`)}</dl></details>
    <div class="paper">${net}<p class="note">${joined(items.map((item) => item.join("\u00a0")))}</p></div>`;
}

/** @param {Estimate} valuation */
function remainder({ others: { count, weight, adjusted_price: price } }) {
  if (!count) return "";
  const homes = plural(count, "other home");
  if (weight < 0.005)
    return `These sales carry the whole weight. Together, ${homes} add none to it.`;
  return `The remaining ${percent(weight)} of the weight is on ${homes}${price ? `, adjusted to ${money(price)} on average` : ""}.`;
}

/**
 * @param {Estimate} valuation
 * @param {((id: string) => void) | null} exclude
 * @param {{cards: Map<string, Card>, thumbnail: (home: Card) => unknown}} [photos]
 */
export function comparables(valuation, exclude, photos) {
  const { comparables: sales, recentring, facts } = valuation;
  const rows = sales.map((sale, at) => {
    const miles = sale.zip_only ? "Same ZIP" : `${number(sale.distance_km / KM_PER_MILE)} mi`;
    const card = photos?.cards.get(sale.id);
    return [
      html`<div class="numbered pictured"><span class="rank">${at + 1}</span>
        <div>${saleLink(sale)} ${sale.added ? badge("Added", "good") : nothing}
          <p class="note">${joined([RELATIONS[sale.relation] ?? miles, describe(sale.facts), card?.listing.ListOfficeName])}</p></div>${card && photos?.thumbnail(card)}</div>`,
      html`${money(sale.price)}<p class="note nowrap">${date(sale.date)}</p>`,
      adjustments(sale),
      html`<b>${money(sale.adjusted_price)}</b>`,
      percent(sale.weight),
      exclude &&
        html`<button aria-label="Exclude comparable ${at + 1}" @click=${() => exclude(sale.id)}>Exclude</button>`,
    ];
  });
  const columns = ["Comparable", "Price", "Adjustments", "Adjusted", "Weight", "Action"];
  const ids = sales.map((sale) => sale.id);
  const grid = html`<div class="grid ${exclude ? "editable" : ""}">${table(columns, rows, ids)}</div>`;
  return html`<p class="note"><b>Valued as:</b> ${describe(facts)}</p>
    ${sales.length ? grid : html`<p>No comparable is listed, because that could reveal a withheld address.</p>`}
    <p class="note">Each price is adjusted for its differences from this home. An adjustment holds
      everything else constant: another bedroom in the same living area means smaller rooms, and can
      lower the price. The comparables' result, <span class="result">${money(valuation.estimate)}</span>, is the weighted geometric mean of the adjusted prices, corrected by
      ${change(recentring - 1)} for the model's recent bias in this market. ${remainder(valuation)}</p>`;
}
