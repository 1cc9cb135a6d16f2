// The parts with which every page displays a home.
import { about, isFavourite, isGuest, toggleFavourite } from "../core/account.js";
import { COMPARED_MAX, compared, comparePath, setCompared } from "../core/comparison.js";
import {
  area,
  capitalize,
  date,
  joined,
  lot,
  money,
  number,
  plural,
  shortMoney,
} from "../core/format.js";
import { html, nothing, repeat } from "../core/html.js";
import { gapText, isGap } from "../core/leads.js";
import { listingPath, withShare } from "../core/navigation.js";
import { withValues } from "../core/values.js";
import { icon } from "./icons.js";
import { badge } from "./layout.js";
import { toast } from "./states.js";
import { caveatBadges, leadBadges, ownEstimate } from "./valuation.js";

const NEW_DAYS = 7;
const EXCERPT_LEAD = 30;
/** @type {Record<string, string>} */
const STATUS_TONES = { Pending: "warn", "Active Under Contract": "warn" };
/** @type {Map<string, {text: string, previous?: string}>} The prices that this tab has displayed. */
const displayed = new Map();

/** @param {Card} home */
export const title = (home) =>
  home.street ?? (home.address ? `Home in ${home.address}` : `Listing ${home.id}`);

/** @param {Card} home */
export const locality = ({ street, address }) =>
  street ? address.replace(street, "").replace(/^[, ]+/, "") : "";

/** @param {Card} home */
export const facts = ({ listing }) =>
  joined([
    listing.BedroomsTotal === 0 ? "Studio" : listing.BedroomsTotal && `${listing.BedroomsTotal} bd`,
    listing.Baths && `${number(listing.Baths)} ba`,
    listing.LivingArea
      ? area(listing.LivingArea)
      : listing.LotSizeSquareFeet && `${lot(listing.LotSizeSquareFeet)} lot`,
  ]);

/**
 * Renders the price with its unit, and the previous one if it changed during this visit.
 * @param {Card} home
 */
export function price({ id, listing }) {
  const text = listing.Price?.text ?? "No price";
  const last = displayed.get(id);
  const previous = last?.text === text ? last.previous : last?.text;
  displayed.set(id, { text, previous });
  const label = listing.Price?.label;
  // A new element for each price restarts the animation.
  const amount = repeat(
    [text],
    (key) => key,
    () => html`<b class=${previous ? "changed" : ""}>${text}</b>`,
  );
  return html`<span class="price">${amount} ${previous && html`<del>${previous}</del>`}
    ${label && label !== "Asking price" ? html`<small>${label}</small>` : nothing}</span>`;
}

/** @param {Card} home */
export function status({ listing: { StandardStatus: name, Market: market, CloseDate: day } }) {
  if (name === "Closed")
    return badge(`${market === "lease" ? "Leased" : "Sold"} ${day ? date(day) : ""}`);
  if (name === "Active") return badge(market === "lease" ? "For rent" : "For sale", "good");
  return name ? badge(name, STATUS_TONES[name]) : nothing;
}

/** @param {Card} home */
const isNew = ({ listing, days_on_market: days }) =>
  listing.StandardStatus === "Active" && days != null && days < NEW_DAYS;

/** @param {Card} home */
export const cutBadge = (home) => {
  if (home.price_cut) return badge(`Price cut ${shortMoney(home.price_cut)}`, "warn");
  // A cut after a rise can leave the price above the first one.
  return home.cuts ? badge(plural(home.cuts, "price cut")) : nothing;
};

/** @param {Card[]} homes Homes for which the warehouse has a price cut. */
export function unrecordedCuts(homes) {
  if (homes.every((home) => home.cuts)) return nothing;
  const subject = homes.length > 1 ? "Some of these listings do" : "This listing does";
  return html`<p class="note">${subject} not state the cut, so cards and searches omit it.</p>`;
}

/** @param {Card} home */
export const badges = (home) => html`${status(home)}
  ${isNew(home) ? badge("New", "good") : nothing}
  ${cutBadge(home)}`;

/** @param {string} id */
function toggleCompared(id) {
  const link = () => html`<a href=${comparePath()}>Open comparison</a>`;
  if (compared.includes(id)) return setCompared(compared.filter((other) => other !== id));
  if (compared.length >= COMPARED_MAX) {
    return toast(html`You can compare up to ${COMPARED_MAX} homes. Remove one first. ${link()}`);
  }
  setCompared([...compared, id]);
  toast(html`${plural(compared.length, "home")} selected. ${link()}`);
}

/** @param {Card} home */
export function actions(home, withFavourite = about.alerts) {
  const favourite = html`<button title="Favourite" aria-label="Favourite ${title(home)}"
    aria-pressed=${isFavourite(home.id)} @click=${() => toggleFavourite(home.id).catch(toast)}>
    ${icon("heart")}<span>Favourite</span></button>`;
  return html`<div class="actions"><button title="Compare" aria-label="Compare ${title(home)}"
    aria-pressed=${compared.includes(home.id)} @click=${() => toggleCompared(home.id)}>
    ${icon("compare")}<span>Compare</span></button>${withFavourite ? favourite : nothing}</div>`;
}

/** @type {(url: Maybe<string>, alt?: string, loading?: "lazy" | "eager") => unknown} */
export const picture = (url, alt = "", loading = "lazy") => {
  /** @param {Event} event */
  const onResult = (event) =>
    /** @type {Element} */ (event.target).toggleAttribute("hidden", event.type === "error");
  return url
    ? html`<img loading=${loading} src=${withShare(url)} alt=${alt} @load=${onResult} @error=${onResult}>`
    : nothing;
};

/** @param {Card} home */
function highlighter({ highlights = [] }) {
  const words = highlights
    .filter(Boolean)
    .map((word) => word.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&"));
  const pattern = new RegExp(`(?<![\\p{L}\\d])(${words.join("|") || "(?!)"})(?![\\p{L}\\d])`, "iu");
  /** @param {string} text */
  const mark = (text) =>
    text.split(pattern).map((part, at) => (at % 2 ? html`<mark>${part}</mark>` : part));
  const excerpt = (text = "") => {
    const at = text.search(pattern);
    if (at < 0) return nothing;
    const start = text.lastIndexOf(" ", at - EXCERPT_LEAD) + 1;
    return html`<p class="excerpt">${start ? "…" : ""}${mark(text.slice(start, at + 200))}</p>`;
  };
  return { mark, excerpt };
}

/** @type {(value: MarketValue, asks?: boolean) => unknown} States a value, after any gap to it. */
export const valueLine = ({ price, discount: gap }, asks = true) =>
  gap == null || !asks
    ? html`Market value ${money(price)}`
    : html`<strong class=${isGap(gap) ? "discount" : ""}>${gapText(gap)}</strong> <small>${money(price)}</small>`;

/** @param {Card} home A gap belongs to the asking price that was valued. */
function worth({ valuation, listing: { Price: price } }) {
  const asks = price?.label === "Asking price" && price.amount === valuation?.asking_price;
  return valuation?.value ? valueLine(valuation.value, asks) : nothing;
}

/** @type {(home: Card, valuation: Estimate) => unknown} */
const estimateLine = (home, valuation) => html`<p class="estimate">${worth(home)}
  ${leadBadges(valuation)} ${caveatBadges(valuation)} ${ownEstimate(valuation)}</p>`;

/** @type {(home: Card, controls?: unknown) => unknown} */
export const card = (home, controls = actions(home)) => {
  const { listing, price_per_sqft: perFoot, days_on_market: days } = home;
  const { mark, excerpt } = highlighter(home);
  const details = [
    perFoot && `${money(perFoot)}/sq ft`,
    listing.YearBuilt && `Built ${listing.YearBuilt}`,
    days && `${plural(days, "day")} listed`,
    listing.ListOfficeName,
  ];
  return html`<article class="card" data-home=${home.id}>${picture(listing.Pictures[0])}
    <div class="card-top">${price(home)}${controls}</div>
    ${home.valuation && estimateLine(home, home.valuation)}<p class="facts">${facts(home)}</p>
    <a class="cover" href=${listingPath(home.id)}>${mark(home.street ? home.address : title(home))}</a>
    ${excerpt(listing.PublicRemarks)}<p class="note">${joined(details)}</p>
    <div class="badges">${badges(home)}
      ${listing.Features.slice(0, home.price_cut ? 1 : 2).map((name) => badge(capitalize(name)))}</div>
  </article>`;
};

/** @param {Card[]} homes */
export const cards = (homes) =>
  html`<div class="cards">${repeat(
    homes,
    (home) => home.id,
    (home) => card(home),
  )}</div>`;

/** @type {(id: string, name: string) => unknown} A link would only ask a guest to sign in. */
export const listingLink = (id, name) =>
  isGuest() ? name : html`<a href=${listingPath(id)}>${name}</a>`;

/** @param {Card} home */
export function preview(home) {
  const body = html`${picture(home.listing.Pictures[0])}<b>${home.listing.Price?.text}</b>${home.valuation && html`<span>${worth(home)}</span>`}<span>${facts(home)}</span>`;
  return isGuest()
    ? html`<div class="preview">${body}${title(home)}</div>`
    : html`<a class="preview" href=${listingPath(home.id)}>${body}<u>${title(home)}</u></a>`;
}

/**
 * Returns the map pin of a home, if its position is public.
 * @param {Card} home
 * @returns {import("../map/pins.js").Pin[]}
 */
export function pinOf(home) {
  const { Latitude: latitude, Longitude: longitude, Price: price } = home.listing;
  if (latitude == null || longitude == null) return [];
  const label = shortMoney(price?.amount) + (price?.unit ?? "");
  return [
    {
      id: home.id,
      at: [latitude, longitude],
      label,
      name: title(home),
      popup: () => withValues([home]).then(([valued]) => preview(valued)),
    },
  ];
}
