// The controls that correct a mapping. Each one changes a line of the mapping's text.
import { number, percent, plural } from "../core/format.js";
import { html, inputOf, nothing } from "../core/html.js";
import { columnName, isGuess, lotUnit, unclearFlags, withEntry, withId } from "../core/mapping.js";
import { select } from "./controls.js";
import { badge, panel, table } from "./layout.js";

/**
 * @typedef {{upload: Upload, entries: MappingTable,
 *   uploader: import("../core/uploader.js").Uploader}} Form
 * @typedef {[value: MappingValue | undefined, caption: string]} Option
 */

/** The label of each field, its usual key in a mapping, and its standard name if that differs. */
const FIELDS = [
  ["Listing ID", "id", "ListingKey"],
  ["Status", "status", "StandardStatus"],
  ["Asking price", "price", "ListPrice"],
  ["Closing price", "ClosePrice"],
  ["Price, asking or closing", "CurrentPrice"],
  ["Closing date", "CloseDate"],
  ["Address", "UnparsedAddress"],
  ["City", "City"],
  ["State", "StateOrProvince"],
  ["ZIP", "zip", "PostalCode"],
  ["Property type", "type", "PropertyType"],
  ["Bedrooms", "beds", "BedroomsTotal"],
  ["Bathrooms", "baths", "BathroomsTotalDecimal"],
  ["Living area", "area", "LivingArea"],
  ["Lot size", "LotSizeArea"],
  ["Year built", "year", "YearBuilt"],
  ["Property tax", "TaxAnnualAmount"],
  ["HOA fee per month", "AssociationFeeMonthly"],
  ["HOA fee per period", "AssociationFee"],
  ["Period of the HOA fee", "AssociationFeeFrequency"],
  ["Latitude", "Latitude"],
  ["Longitude", "Longitude"],
  ["Photos", "Media"],
  ["Public remarks", "PublicRemarks"],
  ["Last modified", "modified", "ModificationTimestamp"],
];
/** The other fields that valuations and strategies read. */
const FACTS = [
  ["Original price", "OriginalListPrice"],
  ["Listing date", "OnMarketDate"],
  ["Days on the market", "DaysOnMarket"],
  ["Rent", "LeaseAmount"],
  ["Period of the rent", "LeaseAmountFrequency"],
  ["Rent that tenants pay now", "TotalActualRent"],
  ["Property subtype", "PropertySubType"],
  ["Condition", "PropertyCondition"],
  ["Special conditions of sale", "SpecialListingConditions"],
  ["Pool, yes or no", "PoolPrivateYN"],
  ["Pool, described", "PoolFeatures"],
  ["Garage spaces", "GarageSpaces"],
  ["Garage, yes or no", "GarageYN"],
  ["Parking, described", "ParkingFeatures"],
  ["View, yes or no", "ViewYN"],
  ["View, described", "View"],
  ["Waterfront, yes or no", "WaterfrontYN"],
  ["Waterfront, described", "WaterfrontFeatures"],
  ["Fireplaces", "FireplacesTotal"],
  ["Fireplace, yes or no", "FireplaceYN"],
  ["Cooling, yes or no", "CoolingYN"],
  ["Cooling, described", "Cooling"],
  ["Land lease, yes or no", "LandLeaseYN"],
  ["Age restriction, yes or no", "SeniorCommunityYN"],
  ["Community, described", "CommunityFeatures"],
  ["Association, yes or no", "AssociationYN"],
  ["Full baths", "BathroomsFull"],
  ["Half baths", "BathroomsHalf"],
  ["Finished basement area", "BelowGradeFinishedArea"],
  ["Stories of the home", "Stories"],
  ["Stories of the building", "StoriesTotal"],
  ["Floor of the unit", "EntryLevel"],
  ["Unit number", "UnitNumber"],
  ["Building name", "BuildingName"],
  ["Year of renovation", "YearBuiltEffective"],
  ["Parcel number", "ParcelNumber"],
  ["Arm’s-length sale, yes or no", "QualifiedSaleYN"],
  ["Parcels in the sale", "ParcelsSold"],
];
const ALL_FIELDS = [...FIELDS, ...FACTS];
/** Comps reads the rent of an occupied home from any of these, although they supply no field. */
const RENT_COLUMNS = ["TotalActualRent", "GrossScheduledIncome", "GrossIncome"];
/** A lot size is read from any of these, which differ in their units. */
const LOT_FIELDS = ["LotSizeArea", "LotSizeSquareFeet", "LotSizeAcres"];
const AREA_UNITS = ["square feet", "square meters"];
const PERIODS = ["Monthly", "Quarterly", "Semi-Annually", "Annually"];
/** What an administrator asserts by turning a check off. */
const ACCEPTANCES = {
  "sold-offers": "The offers with a closing are still for sale",
  "low-prices": "The low prices are sale prices",
  "high-rents": "The high prices are rents",
  "changing-key": "The columns of the ID never change",
  "other-keys": "These are other listings than the stored ones",
};
const STATUSES =
  `Active,Coming Soon,Active Under Contract,Pending,Closed,Hold,Withdrawn,Canceled,Expired,For Rent,Leased,Unknown`.split(
    ",",
  );
const ROLES = ["listing", "address", "valuation", "photos"].flatMap((subject) => [
  `hides ${subject}`,
  `shows ${subject}`,
]);

/** @type {(unset: string, values: string[]) => Option[]} */
const options = (unset, values) => [undefined, ...values].map((value) => [value, value ?? unset]);

/** @param {string} key */
const labelOf = (key) =>
  (key === "fallback_id" ? "ID of a record without one" : undefined) ??
  ALL_FIELDS.find((names) => names.includes(key))?.[0] ??
  key
    .replace(/YN$/, "")
    .replace(/(?<=[a-z])[A-Z](?=[a-z])/g, (letter) => ` ${letter.toLowerCase()}`);

/** @type {(form: Form, name: string) => Record<string, MappingValue | undefined>} */
const tableOf = ({ entries }, name) =>
  name
    .split(".")
    .filter(Boolean)
    .reduce((table, part) => Object(table[part]), Object(entries));

/** @type {(form: Form, table: string, key: string, value: MappingValue | undefined) => void} */
const set = ({ uploader }, table, key, value) =>
  uploader.review((text) => withEntry(text ?? "", table, key, value));

/**
 * A bare number is no lot size, so its column is chosen together with the likeliest unit.
 * @type {(form: Form, pointer: MappingValue | undefined) => void}
 */
const setLot = (form, pointer) => {
  const column = columnAt(form, pointer);
  const unit = column && !tableOf(form, "fields").LotSizeUnits ? lotUnit(column) : undefined;
  form.uploader.review((text) =>
    withEntry(
      withEntry(text ?? "", "fields", "LotSizeArea", pointer),
      "units",
      "LotSizeArea",
      unit,
    ),
  );
};

/**
 * Renders the menu of one entry. It includes the mapping's value even if that is not an option.
 * @type {(form: Form, label: string, table: string, key: string, choices: Option[]) => unknown}
 */
const menu = (form, label, table, key, choices) => {
  const entries = Object.entries(tableOf(form, table));
  const current = entries.find(([name]) => name.toLowerCase() === key.toLowerCase())?.[1];
  /** @param {MappingValue | undefined} value */
  const encode = (value) => JSON.stringify(value) ?? "";
  const all = choices.map(([value, caption]) => [encode(value), caption]);
  if (all.every(([value]) => value !== encode(current))) {
    const parts = [current].flat().map(String);
    // A list of one column gives other IDs than the column itself.
    const mark = key === "id" && Array.isArray(current) ? " (derived)" : "";
    all.unshift([
      encode(current),
      (table === "fields" ? parts.map(columnName) : parts).join(" + ") + mark,
    ]);
  }
  /** @param {string} value */
  const choose = (value) => {
    const chosen = value ? JSON.parse(value) : undefined;
    if (table === "fields" && key === "LotSizeArea") setLot(form, chosen);
    else if (table === "fields" && key === "id")
      form.uploader.review((text) => withId(text ?? "", chosen));
    else set(form, table, key, chosen);
  };
  return html`<span class="mapping-menu">${select(label, all, encode(current), choose)}
    ${isGuess(form.upload.mapping ?? "", table, key) ? badge("Guess", "warn") : nothing}</span>`;
};

/** @type {(form: Form, pointer: unknown) => Upload["columns"][0] | undefined} */
const columnAt = ({ upload }, pointer) => upload.columns.find((one) => one.pointer === pointer);

/** @param {Upload["columns"][0] | undefined} column */
const samples = (column) =>
  html`<span class="samples">${column?.examples.map((text) => html`<span title=${text}>${text}</span>`)}</span>`;

/**
 * Rounding must not turn "nearly all" into 100%, nor "a few" into 0%.
 * @type {(count: number, total: number) => string}
 */
export const share = (count, total) => {
  const exact = count / (total || 1);
  return percent(exact % 1 ? Math.min(0.99, Math.max(0.01, exact)) : exact);
};

/** @type {(form: Form, names: string[]) => unknown[]} */
const fieldRow = (form, [label, short, standard = short]) => {
  const fields = tableOf(form, "fields");
  const key = standard in fields ? standard : short;
  // The column that a mapping computes has the standard name, and overrides any other.
  const { check } = form.upload;
  const names = standard === "LotSizeArea" && !(key in fields) ? LOT_FIELDS : [standard];
  const own = RENT_COLUMNS.includes(standard) ? RENT_COLUMNS : [standard];
  const readers = check?.columns.filter(
    (one) => one.fields.some((field) => names.includes(field)) || own.includes(one.column),
  );
  // A column's example belongs to the first of the fields that it supplies.
  const read =
    readers?.find((one) => one.column === standard) ??
    readers?.find((one) => names.includes(one.fields[0]));
  // One column may restate another, so their counts cannot be added.
  const usable = (read?.column === standard ? [read] : (readers ?? [])).map(
    (one) => one.values - one.unreadable,
  );
  const pointers = [fields[key] ?? `/${read?.column}`].flat();
  const columns = pointers.flatMap((pointer) => columnAt(form, pointer) ?? []);
  const isAbsent = form.upload.check && !readers?.length && !(key in fields);
  const choices = options(isAbsent ? "Not found" : "Automatic", []);
  if (short !== "id" && short !== "fallback_id") choices.push(["", "Leave empty"]);
  for (const { pointer } of form.upload.columns) choices.push([pointer, columnName(pointer)]);
  return [
    label,
    menu(form, `Column for ${label}`, "fields", key, choices),
    columns.length ? columns.map(samples) : "",
    read?.unreadable
      ? badge(`${number(read.unreadable)} unreadable`, "bad")
      : ((short === "id" ? read?.example : read?.read_as) ?? ""),
    check && usable.length ? share(Math.max(...usable), check.listings) : "",
  ];
};

/** @param {Form} form */
export function fieldsPanel(form) {
  const others = Object.keys(tableOf(form, "fields")).filter(
    (key) => !ALL_FIELDS.flat().includes(key),
  );
  /** @param {string[][]} fields */
  const menus = (fields) =>
    html`<div class="mapping-fields">${table(
      ["Field", "Column", "Sample values", "First value, as read", "Coverage"],
      fields.map((names) => fieldRow(form, names)),
    )}</div>`;
  const all = form.upload.columns.map((column) => [columnName(column.pointer), samples(column)]);
  return panel(
    "Fields",
    html`<p class="muted">Check each guess against the sample values. Columns that supply no field are stored too.</p>
      ${menus([...FIELDS, ...others.map((key) => [labelOf(key), key])])}
      <h3>Facts that decide a value</h3>
      <p class="muted">A home whose pool or land lease is not read is compared with the wrong sales.</p>
      ${menus(FACTS)}
      <details class="file-columns"><summary>All ${plural(all.length, "column")} of the file</summary>
        ${table(["Column", "Sample values"], all)}</details>`,
  );
}

/** @param {Form} form Renders a checkbox for each check that has objected or been accepted. */
const acceptances = (form) => {
  const { messages, error } = form.upload;
  const accepted = [form.entries.accept ?? []].flat().map(String);
  const reported = [...messages, error].join();
  const shown = Object.entries(ACCEPTANCES).filter(
    ([check]) => accepted.includes(check) || reported.includes(`--accept ${check}`),
  );
  return shown.map(([check, caption]) => {
    const others = accepted.filter((other) => other !== check);
    /** @param {Event} event */
    const onChange = (event) =>
      set(form, "", "accept", inputOf(event).checked ? [...others, check] : others);
    return html`<label class="check"><input type="checkbox" .checked=${accepted.includes(check)}
      @change=${onChange}><span>${caption}</span></label>`;
  });
};

/** @param {Form} form */
export function meaningsPanel(form) {
  /** @type {(label: string, table: string, key: string, choices: Option[], note?: unknown) => unknown} */
  const entry = (label, table, key, choices, note) =>
    html`<label>${label}${note && html`<small>${note}</small>`}${menu(form, label, table, key, choices)}</label>`;
  const fields = tableOf(form, "fields");
  const flags = unclearFlags(form.upload.mapping ?? "").map((pointer) =>
    entry(
      `A yes in “${columnName(pointer)}”`,
      "display",
      pointer,
      [...options("Choose a meaning", ROLES), ["ignore", "is not about display"]],
      "This column may be a seller’s opt-out.",
    ),
  );
  const statuses = columnAt(form, fields.status)?.values.map(([text, count]) =>
    entry(
      `Status “${text}”`,
      "values.status",
      text,
      options("As written", STATUSES),
      plural(count, "record"),
    ),
  );
  const dates = Object.keys(fields).filter((key) => /Date$|^modified$/.test(key));
  /** @type {(label: string, table: string, key: string, note: string) => unknown} */
  const input = (label, table, key, note) => {
    /** @param {Event} event */
    const onChange = (event) => set(form, table, key, inputOf(event).value.trim() || undefined);
    const value = tableOf(form, table)[key] ?? "";
    return html`<label>${label}<small>${note}</small><input .value=${value} @change=${onChange}></label>`;
  };
  const needsZip = form.upload.check?.coverage.zip === 0 || "zip" in tableOf(form, "constants");
  return panel(
    "Meanings",
    html`<div class="mapping-controls">${flags}${statuses}
      ${entry(fields.status ? "Status where blank" : "Status of every record", "constants", "status", options("Automatic", STATUSES), "Active for offers, Closed for past sales.")}
      ${entry("Sale or rent", "constants", "TransactionType", options("Automatic", ["For Sale", "For Rent"]))}
      ${entry("Unit of living area", "units", "area", options("Automatic", AREA_UNITS))}
      ${fields.LotSizeArea ? entry("Unit of lot size", "units", "LotSizeArea", options("As written", [...AREA_UNITS, "acres", "hectares"])) : nothing}
      ${fields.BelowGradeFinishedArea ? entry("Unit of basement area", "units", "BelowGradeFinishedArea", options("Automatic", AREA_UNITS)) : nothing}
      ${entry("HOA fee is stated", "constants", "AssociationFeeFrequency", options("Automatic", PERIODS), "A fee without any period counts as monthly.")}
      ${entry("Property tax is stated", "periods", "TaxAnnualAmount", options("Automatic", PERIODS), "A tax without any period counts as annual.")}
      ${entry("Decimal separator", "", "decimal", options("Automatic", ["point", "comma"]))}
      ${dates.map((key) => entry(`${labelOf(key)}: order`, "dates", key, options("Automatic", ["month-first", "day-first"])))}
      ${needsZip ? input("ZIP of every record", "constants", "zip", "Only if the file covers one ZIP.") : nothing}
      ${input("ID prefix", "", "id_prefix", "Keeps the IDs of several sources apart.")}</div>
      ${acceptances(form)}`,
  );
}
