// An estimate and the evidence for it.
import { hasSuspectWords } from "../core/doubts.js";
import { CAVEATS } from "../core/filters.js";
import {
  capitalize,
  date,
  money,
  percent,
  plural,
  sentence,
  share,
  shortMoney,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { evidence, verdicts } from "../core/leads.js";
import { icon } from "./icons.js";
import { badge } from "./layout.js";

const STALE_MS = 180 * 86_400_000;
const ICONS = /** @type {const} */ ({ for: "check", against: "alert", neutral: "dot" });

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
export const confidence = ({ confidence }) =>
  badge(
    `${capitalize(confidence)} confidence`,
    { high: "good", medium: "", low: "warn" }[confidence],
  );

/** @param {Estimate} valuation */
export const leadBadges = (valuation) =>
  verdicts(valuation).map(({ text, tone }) => html`${badge(text, tone)} `);

/** @param {Estimate} valuation */
export function caveatBadges(valuation) {
  const { caveats = [], suspect_words: words = [] } = valuation;
  const hint = html`<span class="badge hint" title=${words.join(", ")}>Check the remarks</span>`;
  return html`${caveats.map((name) => html`${badge(CAVEATS[name] ?? capitalize(name), "warn")} `)}
    ${hasSuspectWords(valuation) ? hint : nothing}`;
}

/** @param {Estimate} valuation */
export const ownEstimate = ({ edited }) =>
  edited ? badge(`Your edited value: ${money(edited.value?.price)}`) : nothing;

/** @param {number} discount */
export const difference = (discount) => {
  const size = Math.abs(discount) < 0.005 ? "under 1%" : percent(Math.abs(discount));
  return `${size} ${discount < 0 ? "above" : "below"}`;
};

/**
 * Draws the asking price against the value's 80% range.
 * @param {Estimate} valuation
 */
export function rangeBar({ value, asking_price: asking }) {
  if (!value) return nothing;
  const { p10, p90, price } = value;
  const low = Math.min(p10, asking ?? p10);
  const span = Math.max(p90, asking ?? p90) - low || 1;
  /** @param {number} price */
  const at = (price) => 4 + (92 * (price - low)) / span;
  return html`<div class="range"><div class="track">
      <i class="likely" .style=${`left: ${at(p10)}%; right: ${100 - at(p90)}%`}></i>
      <i class="middle" .style=${`left: ${at(price)}%`}></i>
      ${asking ? html`<i class="asking" .style=${`left: ${at(asking)}%`}></i>` : nothing}</div>
    <p class="note">${asking ? html`<span><i class="asking"></i> Asking</span>` : nothing}
      <span><i class="likely"></i> 80% range ${shortMoney(p10)}–${shortMoney(p90)}</span></p></div>`;
}

/** @param {import("../core/leads.js").Assessed} valuation */
export function reasons(valuation) {
  const items = evidence(valuation).map(({ kind, text, side }) => {
    const tone = valuation.caveats?.includes(kind) ? "caveat" : side;
    return html`<li class=${tone}>${icon(ICONS[side])}${capitalize(text)}</li>`;
  });
  return items.length ? html`<ul class="reasons">${items}</ul>` : nothing;
}

/** @param {Estimate} valuation */
function unavailableNotice({ overrides }) {
  const count = overrides?.unavailable;
  if (!count) return nothing;
  return html`<p class="notice warn">${icon("alert")}<span>${plural(count, "added comparable")}
    ${count === 1 ? "is" : "are"} no longer available to you, and left out of this estimate.</span></p>`;
}

/**
 * Compares the displayed price, which may be a sold price, with the value.
 * @param {Estimate} valuation
 */
export function gapToValue({ card: { listing }, value }) {
  if (!value || listing.Price?.label !== "Sold price") return value?.discount;
  return Number((1 - listing.Price.amount / value.price).toFixed(4));
}

/** @param {Estimate} valuation */
function priceGap(valuation) {
  const gap = gapToValue(valuation);
  if (gap == null) return nothing;
  const isSold = valuation.card.listing.Price?.label === "Sold price";
  return badge(`${isSold ? "Sold" : "Asking price is"} ${difference(gap)} this value`);
}

/** @param {Estimate} valuation */
function method({ card, value, estimate, basis, as_of: day }) {
  const source =
    basis === "asking"
      ? "Based on asking prices, because this market has too few closing prices."
      : `Based on sales up to ${date(day)}.`;
  if (value && !value.asking_weight) return source;
  const price = card.listing.Price?.label === "Sold price" ? "sold" : "asking";
  const weight = `The ${price} price and the time on the market carry ${percent(value?.asking_weight)} of the
    weight, because they reflect what the listed facts leave out.`;
  return `${source} The comparables alone suggest ${shortMoney(estimate)}. ${value ? weight : ""}`;
}

/** @param {Estimate} valuation */
export function repairedLine({ after_repair: repaired }) {
  if (!repaired?.value) return nothing;
  const { price, p10, p90 } = repaired.value;
  return html`<p>Value after repair: <b>${money(price)}</b>
    <small>(80% range ${shortMoney(p10)}–${shortMoney(p90)}, before the cost of the work)</small></p>`;
}

/** @param {Valuation} valuation */
function rentLine(valuation) {
  const { rent } = valuation;
  if (!rent) return nothing;
  const gain = rent.gross_yield ? `, a gross yield of ${share(rent.gross_yield)}` : "";
  const state = valuation.estimate != null && valuation.after_repair ? " before repairs" : "";
  return html`<p>Estimated rent${state}: <b>${money(rent.estimate)}/mo</b>
    <small>(80% range ${money(rent.p10)}–${money(rent.p90)}${rent.confidence === "low" ? "; only a rough guide" : ""})</small>${gain}</p>`;
}

/**
 * @param {Valuation} valuation
 * @param {{decision?: unknown, isNeutral?: boolean, withRepair?: boolean}} options `decision`
 *   follows the value. A neutral summary may be read by the seller, so it does not treat the home as
 *   a lead, and has the value after repair only on request.
 */
export function summary(valuation, { decision, isNeutral, withRepair = !isNeutral } = {}) {
  if (valuation.estimate == null)
    return html`<p class="muted">${sentence(valuation.abstained.detail)}</p>${reasons(valuation)}${rentLine(valuation)}`;
  const { value, estimate, notice, overrides } = valuation;
  const shown = isNeutral ? { ...valuation, kind: null } : valuation;
  const disclaimer = shown.kind ? notice : notice.replace(/ A flag [^.]*\./, "");
  const unedited = overrides?.unedited_estimate;
  const effect = unedited
    ? ` The edits move the comparables' result from ${money(unedited)} to ${money(estimate)}.`
    : "";
  return html`<div class="halves"><div class="stack"><p class="figure">${value ? money(value.price) : "Unavailable"}</p>
    ${decision}${rangeBar(valuation)}
    ${overrides ? html`<p class="notice warn">${icon("pen")}<span>Edited estimate.${effect}</span></p>` : nothing}
    ${unavailableNotice(valuation)}
    <div class="badges">${priceGap(valuation)}${leadBadges(shown)}</div>
    ${staleNotice([valuation])}
    <p class="confidence">${confidence(valuation)} ${valuation.confidence_reason}</p></div>
    <div class="stack">${reasons(shown)}${withRepair ? repairedLine(valuation) : nothing}${rentLine(valuation)}<p class="note">${method(valuation)} ${disclaimer}</p></div></div>`;
}
