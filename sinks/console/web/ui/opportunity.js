// An opportunity as a card, as a table row and as a line of CSV.
import { entries } from "../core/entries.js";
import { savedOffer } from "../core/estimates.js";
import { ago, area, joined, money, number, percent, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath } from "../core/navigation.js";
import { actions, facts, locality, price, title } from "./card.js";
import { badge } from "./layout.js";
import { annotations, triageButtons } from "./triage.js";
import {
  caveatBadges,
  confidence,
  kind,
  level,
  ownEstimate,
  rangeBar,
  reasons,
} from "./valuation.js";

/** @typedef {{row: Estimate, lead: Lead, isNew: boolean, isAfterRepair: boolean}} Item */

/** @type {Record<string, (row: Estimate) => Maybe<string | number>>} */
export const CSV_COLUMNS = {
  id: ({ card }) => card.id,
  address: ({ card }) => card.address,
  zip: ({ card }) => card.zip,
  asking_price: (row) => row.asking_price,
  estimate: (row) => row.estimate,
  estimate_low: (row) => row.p10,
  estimate_high: (row) => row.p90,
  discount: (row) => row.discount,
  confidence: (row) => row.confidence,
  level: (row) => row.level,
  score: (row) => row.score,
  valuation_date: (row) => row.as_of,
  beds: ({ card }) => card.listing.BedroomsTotal,
  baths: ({ card }) => card.listing.Baths,
  sqft: ({ card }) => card.listing.LivingArea,
  price_per_sqft: ({ card }) => card.price_per_sqft,
  days_on_market: ({ card }) => card.days_on_market,
  reasons: (row) => row.reasons.map((reason) => reason.text).join(" | "),
  url: ({ card }) => location.origin + listingPath(card.id),
  kind: (row) => row.kind,
  caveats: (row) => row.caveats?.join(" "),
  after_repair: (row) => row.after_repair?.estimate,
  flagged_at: (row) => row.flagged_at && new Date(row.flagged_at).toISOString(),
  note: ({ card }) => entries.notes.get(card.id)?.text,
  edited_estimate: (row) => row.edited,
  maximum_offer: savedOffer,
};

/** @type {(item: Item) => Estimate} The figures under which the home is listed. */
const listed = ({ row, isAfterRepair }) => (isAfterRepair ? { ...row, ...row.after_repair } : row);

/** @param {Item} item */
const flagged = ({ lead }) =>
  html`<span title=${time(lead.flagged_at)}>${ago(lead.flagged_at)}</span>`;

/** @param {Item} item */
const news = ({ isNew }) => (isNew ? badge("New", "new") : nothing);

/** @type {(item: Item, at: number) => unknown} */
export const opportunityCard = (item, at) => {
  const [row, home] = [listed(item), item.row.card];
  return html`<article class="card opportunity" data-home=${home.id}>
  <div class="card-top"><div class="numbered"><span class="rank">${at + 1}</span><div>
    <h2><a class="cover" href=${listingPath(home.id)}>${title(home)}</a> ${news(item)}</h2>
    <p class="note"><span>${joined([locality(home), home.listing.ListOfficeName])}</span>
      <span>${facts(home)}</span><span>Flagged ${flagged(item)}</span></p>
    </div></div>${actions(home, false)}</div>
  <div class="valuation"><dl>
    <div><dt>Discount</dt><dd class="discount">${percent(row.discount)}</dd></div>
    <div><dt>Asking</dt><dd>${price(home)}</dd></div>
    <div><dt>${item.isAfterRepair ? "After repair" : "Estimate"}</dt><dd>${money(row.estimate)}</dd></div></dl>${rangeBar(row)}</div>
  <div class="evidence">${reasons(row)}</div>${annotations(home)}
  <div class="heading"><div class="badges">${kind(row)}${level(row)}${confidence(row)}${ownEstimate(row)}</div>
    ${triageButtons(home)}</div></article>`;
};

export const TABLE_COLUMNS = [
  "Home",
  "Kind",
  "Discount",
  "Asking",
  "Estimate",
  "Area",
  "Days listed",
  "Flagged",
  "Action",
];

/** @param {Item} item */
export function opportunityCells(item) {
  const [row, home] = [listed(item), item.row.card];
  return [
    html`<a href=${listingPath(home.id)}>${title(home)}</a> ${news(item)}<p class="note">${locality(home)}</p>${annotations(home)}`,
    html`${kind(row)} ${confidence(row)} ${caveatBadges(row)}`,
    html`<b class="discount">${percent(row.discount)}</b>`,
    price(home),
    html`${money(row.estimate)}${item.isAfterRepair ? " after repair" : ""} ${ownEstimate(row)}`,
    area(item.lead.area),
    number(home.days_on_market),
    flagged(item),
    triageButtons(home),
  ];
}
