// An offer under a strategy, as a card and as a line of CSV.
import { downloadCsv } from "../core/csv.js";
import { offerDefaults } from "../core/defaults.js";
import { entries } from "../core/entries.js";
import { savedEdits, withEdits } from "../core/estimates.js";
import { CAVEATS } from "../core/filters.js";
import { capitalize, joined, money, plural, share } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath, query, valuationPath } from "../core/navigation.js";
import { breakEven, columnOf, neededDiscount, RENT_SOURCES } from "../core/offer.js";
import { FIRMS_RENTS, RATES, RENT_TABLE } from "../core/terms.js";
import { actions, cutBadge, facts, locality, picture, price, title, valueLine } from "./card.js";
import { badge } from "./layout.js";
import { verdict } from "./offer-result.js";
import { annotations, triageButtons } from "./triage.js";

/** @typedef {RankedOffer & {home: Card}} Row */

/** @type {Record<string, string>} */
const DOUBTS = {
  ...CAVEATS,
  fractional: "Only a share",
  suspect: "May be an error",
  suspect_words: "Check the remarks",
  low_confidence: "Low confidence",
  asking_prices_only: "Valued from asking prices only",
  fee_exceeds_holding: "HOA fee exceeds holding costs",
  tax_exceeds_holding: "Tax exceeds holding costs",
  implausible_tax: "Listed tax may be wrong",
  no_area: "No living area",
};

/** @type {(outcome: Outcome, at: number) => string} An incomplete total takes no place. */
export const rankOf = ({ figures, unknown }, at) =>
  figures && !unknown.length ? `${at + 1}` : "?";

/** @type {(outcome: Outcome, asking: number) => string} */
function basis({ plan, figures }, asking) {
  if (!figures) return "";
  if (plan === "home") return `${money(figures.down_payment)} down`;
  if (plan === "rental")
    return `rent ${money(figures.rent)} a year, ${RENT_SOURCES[`${figures.rent_source}`] ?? "estimated"} · ${money(figures.cash)} in cash`;
  const gain = figures.return_on_cost == null ? "" : ` · ${share(figures.return_on_cost)} on cost`;
  const repairs = figures.repairs ? ` after ${money(figures.repairs)} of repairs` : "";
  return `${figures.price === asking ? "" : "likely to sell for more · "}resale ${money(figures.value)}${repairs}${gain}`;
}

/**
 * Shows the listing's history as every other page does. The home's history follows under its own
 * label, if it has more days, which lower the value, or if the filters examine it.
 * @param {Card} home
 * @param {RankedOffer["activity"]} total
 */
function historyBadges(home, total) {
  const { days_on_market: days, cuts, back_on_market: isBack } = home;
  const isExamined = query().get("history") === "home";
  const totalDays = total.days_on_market ?? 0;
  const more = joined([
    totalDays > (days ?? 0) && `${plural(totalDays, "day")} with earlier listings`,
    isExamined && total.cuts > cuts && plural(total.cuts, "price cut"),
    isExamined && total.back_on_market && !isBack && "back on the market",
  ]);
  return html`${days == null ? nothing : badge(`${plural(days, "day")} listed`)}${cutBadge(home)}
    ${cuts > 1 && home.price_cut ? badge(plural(cuts, "price cut")) : nothing}
    ${isBack ? badge("Back on the market") : nothing}${more ? badge(`In all: ${more}`) : nothing}`;
}

/** @type {(row: Row, at: number, terms: URLSearchParams) => unknown} */
export const offerCard = (
  { id, home, offer, activity, doubts, asking_price: asking, market_value: value },
  at,
  terms,
) => {
  const edits = savedEdits(id);
  const isEdited = edits.size > 0;
  for (const [name, value] of terms) edits.set(name, value);
  // The valuation would otherwise add the defaults that this ranking has not used.
  for (const name of [...RATES, RENT_TABLE])
    if (offerDefaults().has(name) && !terms.has(name))
      edits.set(name, name === RENT_TABLE ? FIRMS_RENTS : "0");
  const advice = `${neededDiscount(offer)} ${breakEven(offer)}`.trim();
  return html`<article class="card opportunity" data-home=${id}>
    <div class="card-top"><div class="numbered"><span class="rank">${rankOf(offer, at)}</span><div>
      <h2><a class="cover" href=${withEdits(valuationPath(id), edits)}>${title(home)}</a></h2>
      <p class="note"><span>${joined([locality(home), home.listing.ListOfficeName])}</span>
        <span>${facts(home)}</span></p></div></div>${actions(home, false)}</div>
    <div class="pictured"><div>${value ? html`<p>${valueLine(value)} <small>${offer.figures?.after_repair ? "before repair" : ""}</small></p>` : nothing}
      ${verdict(offer)}
      <p class="note basis">Asking ${price(home)} ${offer.figures ? "·" : ""} ${basis(offer, asking)}</p>
      ${advice ? html`<p class="note">${advice}</p>` : nothing}</div>
      ${picture(home.listing.Pictures[0])}</div>
    ${isEdited ? html`<p class="note">The ranking does not use your saved valuation of this home.</p>` : nothing}
    ${annotations(home)}
    <div class="heading"><div class="badges">${doubts.map((name) => badge(DOUBTS[name] ?? capitalize(name), "warn"))}
        ${historyBadges(home, activity)}</div>
      ${triageButtons(home)}</div></article>`;
};

/** @type {Record<string, (row: Row) => Maybe<string | number>>} */
const COLUMNS = {
  id: ({ id }) => id,
  address: ({ home }) => home.address,
  zip: ({ home }) => home.zip,
  asking_price: (row) => row.asking_price,
  beds: ({ home }) => home.listing.BedroomsTotal,
  baths: ({ home }) => home.listing.Baths,
  sqft: ({ home }) => home.listing.LivingArea,
  days_on_market: ({ activity }) => activity.days_on_market,
  cuts: ({ activity }) => activity.cuts,
  back_on_market: ({ activity }) => `${activity.back_on_market}`,
  doubts: ({ doubts }) => doubts.join(" "),
  note: ({ id }) => entries.notes.get(id)?.text,
  url: ({ id }) => location.origin + listingPath(id),
  missing: ({ offer }) => offer.missing.join(" "),
  unknown: ({ offer }) => offer.unknown.join(" "),
  estimated: ({ offer }) => offer.estimated.join(" "),
};

/** @param {Row[]} rows */
export function exportOffers(rows) {
  const figures = Object.keys(rows.find(({ offer }) => offer.figures)?.offer.figures ?? {}).sort();
  const lines = rows.map((row) => [
    ...Object.values(COLUMNS).map((value) => value(row)),
    ...figures.map((name) => row.offer.figures?.[name]),
    row.market_value?.price,
    row.market_value?.discount,
  ]);
  const headers = figures.map((name) => columnOf(rows[0].offer.plan, name));
  downloadCsv("strategy.csv", [
    [...Object.keys(COLUMNS), ...headers, "market_value", "gap_to_value"],
    ...lines,
  ]);
}
