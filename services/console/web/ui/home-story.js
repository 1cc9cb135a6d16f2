// Whom to call about a home, and its other listings and sales.
import { date, MISSING } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath } from "../core/navigation.js";
import { facts } from "./card.js";
import { panel, table } from "./layout.js";

/** @type {(number: string | null) => unknown} Only a plain number becomes a link. */
const phone = (number) =>
  number && /^[\d ().+-]+$/.test(number)
    ? html`<a href="tel:${number.replace(/[^\d+]/g, "")}">${number}</a>`
    : number;

/** @type {(home: Card, contact: Timeline["contact"]) => unknown} */
export const contactPanel = ({ listing }, contact) => {
  if (!contact || !Object.values(contact).some(Boolean)) return nothing;
  const { email } = contact;
  const rows = Object.entries({
    Agent: contact.agent,
    Phone: phone(contact.phone),
    Email:
      email && html`<a href="mailto:${encodeURIComponent(email).replace("%40", "@")}">${email}</a>`,
    Office: listing.ListOfficeName,
    "Office phone": phone(contact.office_phone),
    "Listing contact": phone(contact.attribution),
  }).filter(([, value]) => value);
  return panel(
    "Contact",
    html`<dl class="details">${rows.map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>`,
  );
};

/** @param {{listings: Card[]}} related */
export function relatedPanel({ listings }) {
  const rows = listings.map((home) => {
    const {
      StandardStatus: status = "Listed",
      Market: market,
      CloseDate,
      OnMarketDate,
      ListingContractDate,
      Price,
    } = home.listing;
    const isClosed = status === "Closed";
    const closing = market === "lease" ? "Leased" : "Sold";
    return [
      date(isClosed ? CloseDate : `${OnMarketDate ?? ListingContractDate ?? ""}`),
      html`<a href=${listingPath(home.id)}>${isClosed ? closing : status}</a><p class="note">${facts(home)}</p>`,
      Price ? html`${Price.text}<p class="note">${Price.label}</p>` : MISSING,
    ];
  });
  return rows.length
    ? panel("Other listings and sales of this home", table(["Date", "Listing", "Price"], rows))
    : nothing;
}
