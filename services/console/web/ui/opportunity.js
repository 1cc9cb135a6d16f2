// An opportunity as a card, as a table row and as a line of CSV.
import { toggleFavourite } from "../core/account.js";
import { entries } from "../core/entries.js";
import { ago, area, joined, MISSING, money, number, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { gapText, isGap, repairBasis } from "../core/leads.js";
import { listingPath } from "../core/navigation.js";
import { actions, facts, locality, picture, price, status, title } from "./card.js";
import { badge } from "./layout.js";
import { toast } from "./states.js";
import { annotations, triageButtons } from "./triage.js";
import {
  caveatBadges,
  confidence,
  difference,
  leadBadges,
  ownEstimate,
  rangeBar,
  reasons,
} from "./valuation.js";

/**
 * A shortlisted home stays in the list without a flag, without an estimate, or without a listing.
 * @typedef {{id: string, home: Card | null, row?: Estimate, flaggedAt: Maybe<number>,
 *   isNew: boolean, isAfterRepair: boolean}} Item
 */

/** @type {Record<string, (row: Partial<Estimate> & {card: Card}) => Maybe<string | number>>} */
export const CSV_COLUMNS = {
  id: ({ card }) => card.id,
  address: ({ card }) => card.address,
  zip: ({ card }) => card.zip,
  asking_price: ({ asking_price: asking, card: { listing } }) =>
    asking ?? (listing.Price?.label === "Asking price" ? listing.Price.amount : null),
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
  reasons: (row) => row.reasons?.map((reason) => reason.text).join(" | "),
  url: ({ card }) => location.origin + listingPath(card.id),
  kind: (row) => row.kind,
  caveats: (row) => row.caveats?.join(" "),
  after_repair: (row) => row.after_repair?.estimate,
  flagged_at: (row) => row.flagged_at && new Date(row.flagged_at).toISOString(),
  note: ({ card }) => entries.notes.get(card.id)?.text,
  edited_estimate: (row) => row.edited?.estimate,
  maximum_offer: (row) => row.offer?.figures?.maximum_offer || null,
  status: ({ card }) => card.listing.StandardStatus,
  suspect_words: (row) => row.suspect_words?.join(", "),
  likely_close: (row) => row.likely_close?.price,
  value: (row) => row.value?.price,
  value_low: (row) => row.value?.p10,
  value_high: (row) => row.value?.p90,
  after_repair_value: (row) => row.after_repair?.value?.price,
  gap_to_value: (row) => row.value?.discount,
};

/** @type {(item: Item) => Estimate | undefined} The figures under which the home is listed. */
const listed = ({ row, isAfterRepair }) =>
  row && isAfterRepair ? { ...row, ...row.after_repair } : row;

/** @param {Item} item */
const flagged = ({ flaggedAt: at }) =>
  at ? html`<span title=${time(at)}>${ago(at)}</span>` : MISSING;

/** @param {Item} item Only a status other than Active is worth stating in this list. */
const news = ({ isNew, home }) => html`${isNew ? badge("New", "new") : nothing}
  ${home && home.listing.StandardStatus !== "Active" ? status(home) : nothing}`;

/** @param {string} id */
const removeButton = (id) => html`<div class="row triage"><button aria-keyshortcuts="s"
  aria-label="Remove listing ${id}" @click=${() => toggleFavourite(id).catch(toast)}>Remove</button></div>`;

/** @param {Item} item */
const repairNote = ({ row, isAfterRepair }) =>
  row && isAfterRepair
    ? html`<p class="note">These figures exclude the cost of repairs. As it is, the home is
      valued at ${money(row.value?.price)}, and its comparables are adjusted to that condition.
      ${repairBasis(row.after_repair?.value)}</p>`
    : nothing;

/** @param {Item} item */
const reference = ({ isAfterRepair }) => (isAfterRepair ? "value after repair" : "market value");

/** @type {(item: Item, home: Card) => number | null | undefined} A sold home has no gap to act on. */
const gapIn = (item, home) =>
  home.listing.Price?.label === "Asking price" ? listed(item)?.value?.discount : null;

/** @type {(item: Item, gap: number) => unknown} */
const gapFigure = (item, gap) => {
  const [size, ...rest] = gapText(gap, reference(item)).split(" ");
  return html`<p class="gap ${isGap(gap) ? "discount" : ""}"><b>${size}</b> <span>${rest.join(" ")}</span></p>`;
};

/** @type {(item: Item, home: Card) => unknown} */
const figures = (item, home) => {
  const row = listed(item);
  const gap = gapIn(item, home);
  return html`<div class="valuation">${gap == null ? nothing : gapFigure(item, gap)}<dl>
    <div><dt>${home.listing.Price?.label === "Asking price" ? "Asking" : "Price"}</dt><dd>${price(home)}</dd></div>
    ${row && html`<div><dt>${item.isAfterRepair ? "After repair" : "Market value"}</dt><dd>${money(row.value?.price)}</dd></div>`}
    </dl>${row && rangeBar(row)}</div>${repairNote(item)}${item.row && html`<div class="evidence pictured"><div>${reasons(item.row)}</div>${picture(home.listing.Pictures[0])}</div>`}`;
};

/** @type {(item: Item, at: number) => unknown} */
export const opportunityCard = (item, at) => {
  const { id, home } = item;
  if (!home)
    return html`<article class="card opportunity" data-home=${id}><div class="heading">
      <div class="numbered"><span class="rank">${at + 1}</span><div><h2>No longer listed</h2>
        <p class="note">Listing ${id}</p></div></div>${removeButton(id)}</div></article>`;
  const row = listed(item);
  return html`<article class="card opportunity" data-home=${id}>
  <div class="card-top"><div class="numbered"><span class="rank">${at + 1}</span><div>
    <h2><a class="cover" href=${listingPath(id)}>${title(home)}</a> ${news(item)}</h2>
    <p class="note"><span>${joined([locality(home), home.listing.ListOfficeName])}</span>
      <span>${facts(home)}</span><span>${item.flaggedAt ? html`Flagged ${flagged(item)}` : "Not flagged now"}</span></p>
    </div></div>${actions(home, false)}</div>
  ${figures(item, home)}${annotations(home)}
  <div class="heading"><div class="badges">${row && html`${leadBadges(row)}${confidence(row)}${ownEstimate(row)}`}</div>
    ${triageButtons(home)}</div></article>`;
};

export const TABLE_COLUMNS = [
  "Home",
  "Kind",
  "Gap to value",
  "Asking",
  "Market value",
  "Area",
  "Days listed",
  "Flagged",
  "Action",
];

/** @param {Item} item */
export function opportunityCells(item) {
  const { id, home } = item;
  if (!home) {
    const name = html`No longer listed<p class="note">Listing ${id}</p>`;
    return [name, ...TABLE_COLUMNS.slice(2).map(() => MISSING), removeButton(id)];
  }
  const row = listed(item);
  const gap = gapIn(item, home);
  return [
    html`<a href=${listingPath(id)}>${title(home)}</a> ${news(item)}<p class="note">${locality(home)}</p>${annotations(home)}`,
    row ? html`${leadBadges(row)} ${confidence(row)} ${caveatBadges(row)}` : MISSING,
    gap == null ? MISSING : html`<b class=${isGap(gap) ? "discount" : ""}>${difference(gap)}</b>`,
    price(home),
    row
      ? html`${money(row.value?.price)}${item.isAfterRepair ? " after repair" : ""} ${ownEstimate(row)}`
      : MISSING,
    area(home.listing.LivingArea),
    number(home.days_on_market),
    flagged(item),
    triageButtons(home),
  ];
}
