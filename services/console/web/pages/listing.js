// One home: its facts, price history, estimate and comparable sales.
import { about } from "../core/account.js";
import { readCards, readTimeline, request } from "../core/api.js";
import { COMPARED_MAX, comparePath } from "../core/comparison.js";
import { loadEntries } from "../core/entries.js";
import {
  changeEdits,
  currentEdits,
  excluding,
  readValuation,
  withEdits,
} from "../core/estimates.js";
import {
  ago,
  area,
  capitalize,
  change,
  date,
  joined,
  lot,
  MISSING,
  money,
  number,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { valuationPath } from "../core/navigation.js";
import { HomeMap } from "../map/map.js";
import {
  actions,
  badges,
  locality,
  picture,
  pinOf,
  price,
  title,
  unrecordedCuts,
} from "../ui/card.js";
import { priceChart } from "../ui/chart.js";
import { comparablePin, comparables } from "../ui/comparables.js";
import { gapNotice } from "../ui/gaps.js";
import { homePath } from "../ui/home-form.js";
import { contactPanel, relatedPanel } from "../ui/home-story.js";
import { badge, panel, statistics, table } from "../ui/layout.js";
import { fullPage, loaded, ownDataNotice } from "../ui/states.js";
import { annotations, noteButton } from "../ui/triage.js";
import { summary } from "../ui/valuation.js";

/** Nearby sales change the estimate without changing the listing. */
const ESTIMATE_POLL_MS = 15_000;
/** Captions for single-valued details. Lists, such as `Appliances`, are captioned by their names. */
const DETAILS = {
  PropertyType: "Property type",
  Stories: "Stories",
  BathroomsFull: "Full bathrooms",
  BathroomsHalf: "Half bathrooms",
  GarageSpaces: "Garage spaces",
  FireplacesTotal: "Fireplaces",
  SubdivisionName: "Neighbourhood",
  CountyOrParish: "County",
  ElementarySchool: "Elementary school",
  MiddleOrJuniorSchool: "Middle school",
  HighSchool: "High school",
  ListingId: "MLS number",
  ListOfficeName: "Listed by",
};

/** @param {Card} home */
function keyFacts({ listing, price_per_sqft: perFoot, days_on_market: days }) {
  const facts = Object.entries({
    Bedrooms: number(listing.BedroomsTotal),
    Bathrooms: number(listing.Baths),
    "Living area": area(listing.LivingArea),
    Lot: lot(listing.LotSizeSquareFeet),
    "Year built": listing.YearBuilt ?? MISSING,
    "Price per sq ft": money(perFoot),
    "Days on market": number(days),
  }).filter(([, value]) => value !== MISSING);
  return facts.length ? statistics(facts) : nothing;
}

/** @type {(name: string, value: unknown) => unknown} */
const detail = (name, value) =>
  name === "ListOfficeName" && value && about.search
    ? html`<a href=${`/?${new URLSearchParams({ office: `${value}` })}`}>${value}</a>`
    : value;

/** @param {Card} home */
function description({ listing, monthly_fee: fee }) {
  const { Pictures, Features, ...fields } = listing;
  const rows = [
    ["HOA fee", fee && `${money(fee)}/mo`],
    ["Property tax", listing.TaxAnnualAmount && `${money(listing.TaxAnnualAmount)}/yr`],
    ...Object.entries(DETAILS).map(([name, label]) => [label, detail(name, listing[name])]),
    ...Object.entries(fields).map(([name, value]) => [
      name.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`),
      Array.isArray(value) && value.join(", "),
    ]),
  ].filter(([, value]) => value);
  return html`<p class="remarks">${listing.PublicRemarks ?? "The listing has no description."}</p>
    <div class="badges">${Features.map((feature) => badge(capitalize(feature)))}</div>
    <dl class="details">${rows.map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** @type {(home: Card, timeline: Timeline) => unknown} */
const priceHistory = (home, timeline) => {
  const rows = timeline.events.map(({ day, event, price }, at, all) => {
    const before = all.slice(0, at).findLast((earlier) => earlier.price)?.price;
    const fraction = price && before?.unit === price.unit && price.amount / before.amount - 1;
    return [
      day ? date(day) : "Date unknown",
      event === "First seen" && price ? "First seen at" : event,
      price ? html`${price.text} <small>${fraction ? change(fraction) : ""}</small>` : MISSING,
    ];
  });
  return html`${priceChart([{ label: "Price", home, timeline }])}
    ${table(["Date", "Event", "Price"], rows.reverse())}
    ${about.warehouse ? nothing : html`<p class="note">This site keeps no history, so the home may have had earlier prices that its listing does not state.</p>`}
    ${timeline.events.some(({ event }) => event === "Price cut") ? unrecordedCuts([home]) : nothing}
    ${gapNotice([timeline.gaps])}
    ${timeline.incomplete ? html`<p class="notice warn">Earlier changes are unavailable right now.</p>` : nothing}`;
};

/** @param {Card} home */
function gallery({ listing }) {
  const pictures = listing.Pictures.map((url, at) => picture(url, `Photo ${at + 1}`));
  return pictures.length
    ? html`<section class="gallery" tabindex="0" aria-label="Photos">${pictures}</section>`
    : nothing;
}

/** @param {Card} home */
const absence = ({ listing }) =>
  listing.StandardStatus === "Off the market"
    ? html`<p class="notice warn leading">This home is no longer in its source’s export. Whether it was sold is not known.</p>`
    : nothing;

/** @param {Maybe<Timeline>} timeline */
const lastChange = (timeline) =>
  timeline?.stored_at
    ? html`<span class="note">Listing last changed ${ago(timeline.stored_at)}</span>`
    : nothing;

/** @type {(home: Card, hasNotes: boolean) => unknown} */
const header = (home, hasNotes) => {
  const market = html`<a href="/zip/${home.zip}">Prices and trends in ${home.zip}</a>`;
  return html`<div class="listing-header">
      <div class="stack"><div class="badges">${badges(home)}</div><h1>${title(home)}</h1>
        <p class="row muted"><span>${joined([locality(home), home.listing.PropertySubType])}</span>
          ${home.zip === "unknown" ? nothing : market}</p></div>
      <div class="stack">${price(home)}<div class="row">${actions(home)}${hasNotes ? noteButton(home) : nothing}</div></div></div>`;
};

/**
 * @param {import("../core/page.js").Page} page
 * @param {string} id
 */
export function show(page, id) {
  const excluded = () => currentEdits(id).getAll("exclude");
  const own = page.load(() => loadEntries("notes", "dismissals", "valuations"));
  /** @type {import("../core/page.js").Resource<{listings: Card[]}>} */
  const related = page.load(
    (signal) => request(`/api/related/${encodeURIComponent(id)}`, { signal }),
    { live: true },
  );
  const listing = page.load(async (signal) => (await readCards([id], signal))[0], { live: true });
  const timeline = page.load((signal) => readTimeline(id, signal), { live: true });
  const valuation = about.comps
    ? page.load((signal) => readValuation(id, signal, currentEdits(id)), {
        after: own,
        live: true,
        lags: true,
        pollMs: ESTIMATE_POLL_MS,
      })
    : null;
  const map = new HomeMap(page.signal);

  /** @param {import("../core/navigation.js").Changes} changes */
  function edit(changes) {
    changeEdits(id, changes);
    valuation?.reload();
  }

  /** @param {Estimate} estimate */
  function evidence(estimate) {
    const stored = estimate.comparables
      .filter((sale) => sale.source === "store")
      .map((sale) => sale.id);
    const restore = html`<span role="status">Edited value: <b>${money(estimate.value?.price)}</b></span>
      <button @click=${() => edit({ exclude: null })}>Restore ${excluded().length} excluded</button>`;
    const edits = new URLSearchParams({ subject: id, edits: `${currentEdits(id)}` });
    return panel(
      estimate.basis === "sales" ? "Comparable sales" : "Comparable listings",
      comparables(estimate, (sale) => edit(excluding(id, sale))),
      html`<div class="row">${excluded().length ? restore : nothing}
        <a class="button" href="${comparePath([id, ...stored].slice(0, COMPARED_MAX - 1))}&${edits}">Compare side by side</a></div>`,
    );
  }

  /** @param {Card} home */
  function view(home) {
    const estimate = valuation?.value?.estimate == null ? null : valuation.value;
    const pins = pinOf(home);
    if (pins[0]) pins[0].kind = "accent";
    pins.push(...(estimate?.comparables.flatMap(comparablePin) ?? []));
    const next = html`<a class="button primary" href=${withEdits(valuationPath(id), currentEdits(id))}>Make your valuation</a>`;
    // A sold home is valued on its closing date.
    const facts = home.listing.StandardStatus === "Closed" && valuation?.value?.facts;
    const today = facts
      ? html`<a class="button" href=${homePath(home, facts)}>Value it today</a>`
      : nothing;
    const estimateView =
      valuation &&
      panel(
        "Market value",
        loaded(valuation, summary),
        home.listing.Market === "sale" ? html`<div class="row">${today}${next}</div>` : nothing,
      );
    return html`${header(home, about.alerts && Boolean(own.value))}${ownDataNotice(own)}${absence(home)}${annotations(home)}${gallery(home)}${keyFacts(home)}
      <div class="columns story">
        <div class="stack">${panel("About this home", description(home))}
          ${panel(
            "Price history",
            loaded(timeline, (found) => priceHistory(home, found)),
            lastChange(timeline.value),
          )}${loaded(related, relatedPanel)}</div>
        <div class="stack">${estimateView && html`<div class="leading">${estimateView}</div>`}
          ${contactPanel(home, timeline.value?.contact)}
          ${pins.length ? map.show(pins, `${pins.length}`) : nothing}</div></div>
      ${estimate?.comparables.length ? evidence(estimate) : nothing}`;
  }

  page.topics = () => ({ ids: [id] });
  page.view = () => {
    const search = html`<a class="button primary" href="/">Search homes</a>`;
    return html`<div class="container stack">${!listing.value && listing.error ? html`<h1>This home cannot be shown right now</h1>` : nothing}${loaded(
      listing,
      (home) =>
        home
          ? view(home)
          : fullPage("Home not available", "It is no longer listed, or the link is wrong.", search),
    )}</div>`;
  };
}
