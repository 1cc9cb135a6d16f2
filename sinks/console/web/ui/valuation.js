// An estimate and the evidence for it.
import {
  area,
  capitalize,
  change,
  date,
  joined,
  money,
  number,
  percent,
  plural,
  shortMoney,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath } from "../core/navigation.js";
import { icon } from "./icons.js";
import { badge, table } from "./layout.js";

const KM_PER_MILE = 1.609344;
/** Smaller adjustments would display as 0%. */
const ADJUSTMENT_MIN = 0.0005;
const STALE_MS = 180 * 86_400_000;
/** @type {Record<string, string | undefined>} */
const RELATIONS = { previous_sale: "This home", same_building: "Same building" };

/**
 * Warns about estimates whose market has no recent sales.
 * @param {Maybe<Estimate>[]} valuations
 */
export function staleNotice(valuations) {
  const all = valuations.filter((one) => one != null);
  const days = all
    .map((one) => Date.parse(one.as_of ?? ""))
    .filter((day) => Date.now() - day > STALE_MS);
  if (!days.length) return nothing;
  const several = days.length < all.length ? "Some estimates use" : "These estimates use";
  return html`<p class="notice warn">${icon("alert")}<span>${all.length > 1 ? several : "This estimate uses"}
    no data after ${date(Math.max(...days))}. Today's prices may differ.</span></p>`;
}

/** @param {Estimate} valuation */
export const level = ({ level }) =>
  level
    ? badge(
        `${capitalize(level)} opportunity`,
        { strong: "good", possible: "", suspect: "warn" }[level],
      )
    : nothing;

/** @param {Estimate} valuation */
export const confidence = ({ confidence }) =>
  badge(
    `${capitalize(confidence)} confidence`,
    { high: "good", medium: "", low: "warn" }[confidence],
  );

/** @param {number} discount */
export const difference = (discount) =>
  `${percent(Math.abs(discount))} ${discount < 0 ? "above" : "below"}`;

/**
 * Draws the asking price against the estimate's 80% range.
 * @param {Estimate} valuation
 */
export function rangeBar({ p10, p90, estimate, asking_price: asking }) {
  const low = Math.min(p10, asking ?? p10);
  const span = Math.max(p90, asking ?? p90) - low || 1;
  /** @param {number} price */
  const at = (price) => 4 + (92 * (price - low)) / span;
  return html`<div class="range"><div class="track">
      <i class="likely" .style=${`left: ${at(p10)}%; right: ${100 - at(p90)}%`}></i>
      <i class="middle" .style=${`left: ${at(estimate)}%`}></i>
      ${asking ? html`<i class="asking" .style=${`left: ${at(asking)}%`}></i>` : nothing}</div>
    <p class="note">${asking ? html`<span><i class="asking"></i> Asking</span>` : nothing}
      <span><i class="likely"></i> 80% range ${shortMoney(p10)}–${shortMoney(p90)}</span></p></div>`;
}

/** @param {Estimate} valuation */
export function reasons({ reasons, caveats = [], comparables: [best], basis }) {
  // The discount is displayed separately, so its place goes to the strongest evidence for it.
  const shown = reasons.filter(({ kind }) => kind !== "discount" && kind !== "old_sales");
  if (best) {
    const price = `${basis === "sales" ? "sold for" : "asks"} ${shortMoney(best.price)}`;
    const adjusted = `${shortMoney(best.adjusted_price)} adjusted`;
    shown.unshift({ kind: "comparable", text: `Top comparable ${price} (${adjusted})` });
  }
  const warnings = [...caveats, "suspect", "stale_price", "zip_only", "unpriced", "edited"];
  const items = shown.map(
    ({ kind, text }) =>
      html`<li>${icon(warnings.includes(kind) ? "alert" : "check")}${capitalize(text)}</li>`,
  );
  return items.length ? html`<ul class="reasons">${items}</ul>` : nothing;
}

/**
 * Compares the price in the page's header, which may be a sold price, with the estimate.
 * @param {Estimate} valuation
 */
function priceGap({ card: { listing }, estimate, discount }) {
  if (listing.Price?.label === "Sold price")
    return badge(`Sold ${difference(1 - listing.Price.amount / estimate)} estimate`);
  if (discount == null) return nothing;
  return badge(`Asking price is ${difference(discount)}`, discount > 0 ? "good" : "");
}

/** @param {Estimate} valuation */
export function summary(valuation) {
  const { estimate, as_of: day, basis, notice } = valuation;
  const source =
    basis === "asking"
      ? "Based on asking prices, because this market has too few closing prices."
      : `Based on sales up to ${date(day)}.`;
  return html`<p class="figure">${money(estimate)}</p>
    <div class="badges">${level(valuation)}${confidence(valuation)}${priceGap(valuation)}</div>
    ${staleNotice([valuation])}
    ${rangeBar(valuation)}${reasons(valuation)}<p class="note">${source} ${notice}</p>`;
}

/** @param {Comparable} sale */
const saleLink = ({ id, address, source }) =>
  source === "store" ? html`<a href=${listingPath(id)}>${address || id}</a>` : address || id;

/**
 * Returns the pin of a comparable, unless it is located only by its ZIP.
 * @param {Comparable} sale
 * @param {number} at
 * @returns {import("../map/pins.js").Pin[]}
 */
export function comparablePin(sale, at) {
  if (sale.zip_only) return [];
  return [
    {
      id: sale.id,
      at: [sale.latitude, sale.longitude],
      label: `${at + 1}`,
      name: sale.address,
      keepsLabel: true,
      popup: () => html`<div class="preview"><b>${money(sale.price)}</b>
        <span>Adjusted to ${money(sale.adjusted_price)}</span>${saleLink(sale)}</div>`,
    },
  ];
}

/** @param {Comparable} sale */
function adjustments(sale) {
  const items = Object.entries(sale.adjustments)
    .filter(([, fraction]) => Math.abs(fraction) >= ADJUSTMENT_MIN)
    .sort(([, a], [, b]) => Math.abs(b) - Math.abs(a))
    .map(([name, fraction]) =>
      badge(`${capitalize(name.replaceAll("_", " "))} ${change(fraction)}`),
    );
  return html`<div class="badges adjustments">${items}</div>`;
}

/**
 * @param {Estimate} valuation
 * @param {(id: string) => void} exclude
 */
export function comparables({ comparables: sales, others, recentring }, exclude) {
  const rows = sales.map((sale, at) => {
    const miles = sale.zip_only ? "Same ZIP" : `${number(sale.distance_km / KM_PER_MILE)} mi`;
    const facts = [
      RELATIONS[sale.relation] ?? miles,
      sale.beds && `${sale.beds} bd`,
      sale.baths && `${sale.baths} ba`,
      area(sale.area),
    ];
    return [
      html`<div class="numbered"><span class="rank">${at + 1}</span>
        <div>${saleLink(sale)}<p class="note">${joined(facts)}</p></div></div>`,
      html`${money(sale.price)}<p class="note nowrap">${date(sale.date)}</p>`,
      html`<b>${money(sale.adjusted_price)}</b><p class="note">${change(sale.net_adjustment)}</p>`,
      percent(sale.weight),
      adjustments(sale),
      html`<button aria-label="Exclude comparable ${at + 1}" @click=${() => exclude(sale.id)}>Exclude</button>`,
    ];
  });
  const columns = ["Comparable", "Price", "Adjusted", "Weight", "Adjustments", "Action"];
  const average = others.adjusted_price
    ? `, adjusted to ${money(others.adjusted_price)} on average`
    : "";
  const rest = `The remaining ${percent(others.weight)} of the weight is on ${plural(others.count, "other home")}`;
  return html`${table(
    columns,
    rows,
    sales.map((sale) => sale.id),
  )}
    <p class="note">Each price is adjusted for its differences from this home. An adjustment holds
      everything else constant: another bedroom in the same living area means smaller rooms, and can
      lower the price. The estimate is the
      weighted geometric mean of the adjusted prices, corrected by ${change(recentring - 1)} for the
      model's recent bias in this market. ${others.count ? `${rest}${average}.` : ""}</p>`;
}
