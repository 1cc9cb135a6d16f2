// The dialogs that edit a valuation, and the captions of its edits.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { KM_PER_MILE } from "../core/filters.js";
import { capitalize, date, joined, number, percent } from "../core/format.js";
import { html } from "../core/html.js";
import { facts as rooms, title } from "./card.js";
import { checkbox } from "./controls.js";
import { openDialog } from "./dialog.js";

/** @typedef {(changes: import("../core/navigation.js").Changes) => Promise<void>} Apply */

const YES_NO = ["true", "false"];
/** @type {Record<string, [label: string, choices?: string[]]>} */
const FACTS = {
  condition: ["Condition", ["poor", "fair", "average", "good", "excellent"]],
  area: ["Living area (sq ft)"],
  beds: ["Bedrooms"],
  baths: ["Bathrooms"],
  lot: ["Lot (sq ft)"],
  year_built: ["Year built"],
  stories: ["Stories"],
  garage: ["Garage spaces"],
  floor: ["Floor of a flat"],
  view: ["View", YES_NO],
  waterfront: ["Waterfront", YES_NO],
  land_lease: ["Leased land", YES_NO],
  pool: ["Pool", YES_NO],
};
/** @type {Record<string, {label: string, values: number[], text(value: number): string}>} */
export const LIMITS = {
  max_km: {
    label: "Distance",
    values: [0.402, 0.805, 1.609, 3.219],
    text: (km) => `Within ${number(km / KM_PER_MILE)} mi`,
  },
  max_age_days: {
    label: "Sale date",
    values: [90, 180, 365, 730],
    text: (days) => `Last ${days} days`,
  },
  max_area_difference: {
    label: "Size",
    values: [0.1, 0.2, 0.3],
    text: (by) => `Size ±${percent(by)}`,
  },
};
const MILES_PER_DEGREE = 69.1;
const CANDIDATES_KM = 1;
const CANDIDATES_MAX = 12;

/** @param {string} value */
const word = (value) => ["Yes", "No"][YES_NO.indexOf(value)] ?? capitalize(value);

/** @type {(edit: [string, string], homes: Maybe<Map<string, Card | null>>) => string} */
export const editCaption = ([name, value], homes) => {
  const home = homes?.get(value);
  if (name === "include" || name === "exclude")
    return `${name === "include" ? "Added" : "Excluded"} ${home ? title(home) : value}`;
  const fact = name.replace("set_", "");
  return LIMITS[name]?.text(Number(value)) ?? `${FACTS[fact]?.[0] ?? fact}: ${word(value)}`;
};

/** @type {(facts: Maybe<Facts>, apply: Apply) => void} */
export const correctFacts = (facts, apply) => {
  /** @param {string} name */
  const current = (name) => `${facts?.[name] ?? ""}`;
  const fields = Object.entries(FACTS).map(([name, [label, choices]]) => {
    const options = choices?.map(
      (one) => html`<option value=${one} ?selected=${one === current(name)}>${word(one)}</option>`,
    );
    const input = options
      ? html`<select name=${name}><option value="">As listed</option>${options}</select>`
      : html`<input name=${name} type="number" min="0" step="any" value=${current(name)}>`;
    return html`<label>${label}${input}</label>`;
  });
  openDialog({
    title: "Correct the facts",
    action: "Apply",
    body: html`<div class="ranges">${fields}</div>
      <p class="note">Each fact is priced from this market's sales, with all others unchanged. Another bedroom or
        full bathroom in the same living area can therefore lower the estimate.</p>`,
    submit(form) {
      const changed = [...form].filter(([name, value]) => value !== current(name));
      return apply(Object.fromEntries(changed.map(([name, value]) => [`set_${name}`, `${value}`])));
    },
  });
};

/** @type {(valuation: Valuation) => Promise<Card[]>} The nearby sales that are closest in size. */
const candidates = async (valuation) => {
  const { Latitude: lat, Longitude: lon, LivingArea: size = 0 } = valuation.card.listing;
  if (!about.search) return [];
  const place =
    lat == null ? `zip=${valuation.card.zip}` : `near=${lat},${lon}&km=${CANDIDATES_KM}`;
  /** @type {SearchResults} */
  const { hits } = await request(`/api/search?${place}&status=Closed&market=sale&limit=100`);
  const used = valuation.estimate == null ? [] : valuation.comparables;
  /** @param {Card} home */
  const difference = ({ listing }) => Math.abs((listing.LivingArea ?? 0) - size);
  return hits
    .filter((home) => ![valuation.card, ...used].some(({ id }) => id === home.id))
    .sort((a, b) => difference(a) - difference(b))
    .slice(0, CANDIDATES_MAX);
};

/** @type {(from: Card, to: Card) => string} The earth is flat enough within a neighbourhood. */
const distance = ({ listing: from }, { listing: to }) => {
  const [north, east] = [
    Number(to.Latitude) - Number(from.Latitude),
    Number(to.Longitude) - Number(from.Longitude),
  ];
  const degrees = Math.hypot(north, east * Math.cos((Number(from.Latitude) * Math.PI) / 180));
  return from.Latitude && to.Latitude ? `${number(degrees * MILES_PER_DEGREE)} mi` : "";
};

/** @type {(valuation: Valuation, edits: URLSearchParams, apply: Apply) => Promise<void>} */
export const addComparables = async (valuation, edits, apply) => {
  // Without suggestions, a sale can still be named.
  const boxes = (await candidates(valuation).catch(() => [])).map((home) => {
    const details = joined([
      distance(valuation.card, home),
      home.listing.Price?.text,
      date(home.listing.CloseDate),
      rooms(home),
    ]);
    return checkbox("include", home.id, html`${title(home)} <small>${details}</small>`, false);
  });
  openDialog({
    title: "Add comparables",
    action: "Add",
    body: html`<fieldset ?hidden=${!boxes.length}><legend>Nearby sales of a similar size</legend>${boxes}</fieldset>
      <label>Link or ID of another sold home <input name="other"></label>`,
    submit(form) {
      const other = `${form.get("other")}`.trim();
      const linked = /\/listing\/([^/?#]+)/.exec(other)?.[1];
      const added = [
        ...form.getAll("include").map(String),
        linked ? decodeURIComponent(linked) : other,
      ];
      const exclude = edits.getAll("exclude").filter((id) => !added.includes(id));
      return apply({ include: [...edits.getAll("include"), ...added], exclude });
    },
  });
};
