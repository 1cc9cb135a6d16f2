// The rows of the comparison, and the same figures as CSV.
import { downloadCsv } from "../core/csv.js";
import { leaderMark } from "../core/doubts.js";
import { entries } from "../core/entries.js";
import {
  area,
  capitalize,
  lot,
  MISSING,
  money,
  number,
  share,
  shortMoney,
} from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { caveatReasons } from "../core/leads.js";
import { qualification } from "../core/offer.js";
import { price } from "./card.js";
import { confidence, difference, gapToValue, reasons } from "./valuation.js";

/**
 * @typedef {object} Assessment
 * @property {Valuation} [evidence] It has the caveats and the rent even if there is no estimate.
 * @property {boolean} [isEstimating]
 * @typedef {Card & Assessment} Home
 * @typedef {object} Row
 * @property {string} label
 * @property {(home: Home) => Maybe<string | number>} value
 * @property {(value: number, home: Home) => unknown} [format]
 * @property {(home: Home) => unknown} [view] Replaces the text of a value that is not a number.
 * @property {(...values: number[]) => number} [best]
 * @property {import("../core/doubts.js").Figure} [figure]
 * @property {boolean} [needsEstimate]
 * @property {boolean} [isProse] Whether each home needs the whole width of a phone.
 * @property {Record<string, Row["value"]>} [csv] The exported columns, if they differ from the row.
 * @property {boolean} [isAppended] Whether its columns follow `Edits` in the export.
 */

export const LETTERS = "ABCDE";
const EXCERPT_CHARS = 120;
const { min, max } = Math;

/** @param {Home} home */
const editNote = ({ valuation }) =>
  valuation?.overrides &&
  `Comparables edited from ${money(valuation.overrides.unedited_estimate)} to ${money(valuation.estimate)}`;

/** @param {Home} home Compares the displayed price, which may be a sold price, with the estimate. */
function discount({ valuation, listing: { Price: price } }) {
  if (!valuation || price?.label !== "Sold price") return valuation?.discount;
  return Number((1 - price.amount / valuation.estimate).toFixed(4));
}

/** @param {Home} home */
const caveats = ({ evidence }) =>
  evidence &&
  caveatReasons(evidence)
    .map(({ text }) => text)
    .join(" | ");

/** @param {string} text */
const description = (text) => {
  const end = text.indexOf(" ", EXCERPT_CHARS);
  if (end < 0) return html`<span class="own-note">${text}</span>`;
  return html`<details class="own-note"><summary>${text.slice(0, end)}…</summary>${text.slice(end)}</details>`;
};

/** @type {(label: string, value: Row["value"], format?: Row["format"]) => Row} */
const appended = (label, value, format) => ({ label, value, format, isAppended: true });

/** @type {(format: (value: number) => string) => Row["format"]} */
const ifLettable = (format) => (value, home) =>
  `${format(value)}${home.valuation?.after_repair ? " if lettable as it is" : ""}`;

/** @type {(label: string, name: string, format: (value: number) => string) => Row} */
const ownRow = (label, name, format) =>
  appended(
    label,
    ({ evidence }) => evidence?.offer?.figures?.[name],
    (value, { evidence }) => {
      const offer = evidence?.offer;
      const bound = name === "payment" ? "at least " : "at most ";
      return html`${offer?.unknown.length ? bound : ""}${format(value)} <span class="mark">${offer && qualification(offer)}</span>`;
    },
  );

const RETURNS = [
  ownRow("Your profit", "profit", money),
  ownRow("Your monthly cash flow", "cash_flow", money),
  ownRow("Your cash-on-cash return", "cash_on_cash", share),
];

/** @type {Row[]} The columns at the end of the export. */
const LAST_COLUMNS = [
  appended("Market value", (home) => home.valuation?.value?.price),
  appended("Market value low", (home) => home.valuation?.value?.p10),
  appended("Market value high", (home) => home.valuation?.value?.p90),
  ...RETURNS,
  appended(
    "Gaps in your figures",
    ({ evidence }) => evidence?.offer && qualification(evidence.offer),
  ),
];

/** @type {Row[]} */
const ROWS = [
  {
    label: "Price",
    value: (home) => home.listing.Price?.amount,
    format: (_, home) => price(home),
    best: min,
    figure: "price",
  },
  {
    ...appended("Caveats", caveats),
    view: ({ evidence }) =>
      evidence && caveatReasons(evidence).length
        ? reasons({ reasons: caveatReasons(evidence), caveats: evidence.caveats })
        : html`<span class="muted">None found</span>`,
    needsEstimate: true,
    isProse: true,
  },
  {
    label: "Market value",
    value: (home) => home.valuation?.value?.price,
    csv: { Estimate: (home) => home.valuation?.estimate },
    format: money,
    needsEstimate: true,
  },
  { label: "Edits", value: editNote, csv: {} },
  {
    label: "80% range",
    value: ({ valuation }) =>
      valuation?.value && `${shortMoney(valuation.value.p10)}–${shortMoney(valuation.value.p90)}`,
    needsEstimate: true,
    csv: {
      "Estimate low": (home) => home.valuation?.p10,
      "Estimate high": (home) => home.valuation?.p90,
      "Valuation date": (home) => home.valuation?.as_of,
    },
  },
  {
    ...appended("Confidence", (home) => home.valuation?.confidence),
    view: ({ valuation }) => valuation && confidence(valuation),
    needsEstimate: true,
  },
  {
    label: "Compared with value",
    value: ({ valuation }) => valuation && gapToValue(valuation),
    format: difference,
    best: max,
    figure: "price",
    needsEstimate: true,
    csv: { "Discount to estimate": discount },
  },
  appended("Value after repair", (home) => home.valuation?.after_repair?.value?.price, money),
  appended("Likely closing price", (home) => home.valuation?.likely_close?.price, money),
  appended("Estimated rent per month", (home) => home.evidence?.rent?.estimate, ifLettable(money)),
  {
    ...appended("Gross yield", (home) => home.evidence?.rent?.gross_yield, ifLettable(share)),
    best: max,
    figure: "yield",
  },
  ownRow("Your maximum offer", "maximum_offer", (most) => (most ? money(most) : "None")),
  ...RETURNS,
  ownRow("Your net yield", "net_yield", share),
  ownRow("Your monthly payment", "payment", money),
  {
    ...appended("Your note", (home) => entries.notes.get(home.id)?.text),
    view: (home) => html`<span class="remarks own-note">${entries.notes.get(home.id)?.text}</span>`,
    isProse: true,
  },
  {
    label: "Price per sq ft",
    value: (home) => home.price_per_sqft,
    format: money,
    best: min,
    figure: "price",
  },
  { label: "Bedrooms", value: (home) => home.listing.BedroomsTotal, best: max },
  { label: "Bathrooms", value: (home) => home.listing.Baths, best: max },
  { label: "Living area", value: (home) => home.listing.LivingArea, format: area, best: max },
  { label: "Lot", value: (home) => home.listing.LotSizeSquareFeet, format: lot, best: max },
  { label: "Year built", value: (home) => home.listing.YearBuilt, format: String, best: max },
  { label: "Garage spaces", value: (home) => home.listing.GarageSpaces, best: max },
  { label: "HOA fee per month", value: (home) => home.monthly_fee, format: money, best: min },
  {
    label: "Tax per year",
    value: (home) => home.listing.TaxAnnualAmount,
    format: money,
    best: min,
  },
  {
    label: "Price cut",
    value: (home) => home.price_cut,
    format: money,
    best: max,
    figure: "price",
  },
  { label: "Days on market", value: (home) => home.days_on_market },
  { label: "Type", value: ({ listing }) => listing.PropertySubType ?? listing.PropertyType },
  {
    ...appended("Description", (home) => home.listing.PublicRemarks),
    view: ({ listing }) => description(listing.PublicRemarks ?? ""),
    isProse: true,
  },
  { label: "Features", value: (home) => capitalize(home.listing.Features.join(", ")) || null },
];

/**
 * A rent cannot be ranked or charted against a purchase price.
 * @param {Maybe<Card>[]} homes
 */
export const haveSameUnit = (homes) =>
  new Set(homes.flatMap((home) => home?.listing.Price?.unit ?? [])).size <= 1;

/** @type {(row: Row, homes: Maybe<Home>[], onlyDifferences: boolean) => unknown} */
const rowView = (row, homes, onlyDifferences) => {
  const { label, value, format = number, view, best, figure = "fact" } = row;
  const values = homes.map((home) => (home && value(home)) ?? null);
  const isSame = homes.length > 1 && new Set(values).size === 1;
  const loading = homes.map((home) => row.needsEstimate && home?.isEstimating);
  // A caveat matters even if every home has it.
  const isOmitted = isSame && onlyDifferences && !(label === "Caveats" && values[0]);
  const isHidden = values.every((one) => one === null) || isOmitted;
  if (isHidden && !loading.includes(true)) return nothing;
  const numbers = values.filter((one) => typeof one === "number");
  const isRanked = new Set(numbers).size > 1 && (!label.startsWith("Price") || haveSameUnit(homes));
  const cells = homes.map((home, at) => {
    const own = values[at];
    if (!home || own === null)
      return html`<td data-letter=${LETTERS[at]}>${loading[at] ? "Loading…" : MISSING}</td>`;
    const leads = isRanked && own === best?.(...numbers);
    const mark = leads && leaderMark(home.evidence, figure, best === min ? "Lowest" : "Highest");
    return html`<td class=${mark ? mark.tone : ""} data-letter=${LETTERS[at]}>
      ${typeof own === "number" ? format(own, home) : (view?.(home) ?? own)}
      ${mark ? html`<span class="mark">${mark.text}</span>` : nothing}</td>`;
  });
  return html`<tr class="${isSame ? "same" : ""} ${row.isProse ? "prose" : ""}">
    <th scope="row">${label}</th>${cells}</tr>`;
};

/** @type {(homes: Maybe<Home>[], onlyDifferences: boolean) => unknown} */
export const comparisonRows = (homes, onlyDifferences) =>
  ROWS.map((row) => rowView(row, homes, onlyDifferences));

/** @param {Home[]} homes */
export function exportComparison(homes) {
  /** @param {Row[]} rows */
  const columnsOf = (rows) =>
    rows.flatMap((row) => Object.entries(row.csv ?? { [row.label]: row.value }));
  // Spreadsheets refer to columns by position, so their order does not follow that of the page.
  const columns = columnsOf([
    ...ROWS.filter((row) => !row.isAppended),
    { label: "Edits", value: editNote },
    ...ROWS.filter((row) => row.isAppended && !RETURNS.includes(row)),
    ...LAST_COLUMNS,
  ]);
  const rows = homes.map((home) => {
    const { StandardStatus: status, Price: price } = home.listing;
    return [
      home.id,
      home.address,
      status,
      price && price.label + price.unit,
      ...columns.map(([, value]) => value(home)),
    ];
  });
  downloadCsv("comparison.csv", [
    ["ID", "Address", "Status", "Price type", ...columns.map(([label]) => label)],
    ...rows,
  ]);
}
