// The facts of a home that is valued without a listing. The URL holds them under the API's names.
import { capitalize } from "../core/format.js";
import { html } from "../core/html.js";
import { checkbox } from "./controls.js";

const TYPES = ["house", "townhouse", "condominium", "manufactured", "multi_unit"];
const CONDITIONS = ["", "poor", "fair", "average", "good", "excellent"];
const MAIN = {
  area: "Living area (sq ft)",
  beds: "Bedrooms",
  baths: "Bathrooms",
  lot: "Lot (sq ft)",
  year_built: "Year built",
};
const MORE = {
  full_baths: "Full bathrooms",
  year_renovated: "Year renovated",
  stories: "Stories",
  garage: "Garage spaces",
  floor: "Floor of a flat",
  basement_percent: "Basement (% of the area)",
};
const FRACTIONAL = ["baths", "stories"];
const FEATURES = [
  "waterfront",
  "pool",
  "fireplace",
  "cooling",
  "land_lease",
  "view",
  "water_view",
  "mountain_view",
  "city_view",
  "golf_view",
  "other_view",
];
const FACTS = ["home_type", "condition", ...Object.keys({ ...MAIN, ...MORE }), ...FEATURES];
export const FIELDS = ["address", "zip", "at", ...FACTS.map((name) => `set_${name}`)];

/** @param {string} name */
const caption = (name) => capitalize(name.replace("_", " ")) || "Unknown";

/** @type {(home: Card, facts: Facts) => string} The page that values a listing's home today. */
export const homePath = ({ street, zip, listing }, facts) => {
  const params = new URLSearchParams({ zip });
  if (street) params.set("address", street);
  if (listing.Latitude != null) params.set("at", `${listing.Latitude}, ${listing.Longitude}`);
  for (const name of FACTS)
    if (facts[name] != null && facts[name] !== false) params.set(`set_${name}`, `${facts[name]}`);
  return `/home?${params}`;
};

/** @param {URLSearchParams} params */
export function homeFields(params) {
  /** @param {string} name */
  const given = (name) => params.get(name) ?? "";
  /** @param {Record<string, string>} labels */
  const numbers = (labels) =>
    Object.entries(labels).map(
      ([name, label]) => html`<label>${label}<input name="set_${name}" type="number" min="0"
        step=${FRACTIONAL.includes(name) ? "any" : 1} ?required=${name === "area"} value=${given(`set_${name}`)}></label>`,
    );
  /** @type {(label: string, name: string, choices: string[]) => unknown} */
  const menu = (label, name, choices) =>
    html`<label>${label}<select name=${name}>${choices.map(
      (one) => html`<option value=${one} ?selected=${one === given(name)}>${caption(one)}</option>`,
    )}</select></label>`;
  const features = FEATURES.map((name) =>
    checkbox(`set_${name}`, "true", caption(name), given(`set_${name}`) === "true"),
  );
  return html`<div class="ranges">
      <label>ZIP<input name="zip" inputmode="numeric" required value=${given("zip")}></label>
      <label>Street address<input name="address" maxlength="100" value=${given("address")}></label>
      <label>Latitude, longitude<input name="at" placeholder="Or select it on the map" value=${given("at")}></label>
      ${menu("Type", "set_home_type", TYPES)}${numbers(MAIN)}${menu("Condition", "set_condition", CONDITIONS)}</div>
    <details><summary>More facts</summary><div class="stack"><div class="ranges">${numbers(MORE)}</div>
      <div class="checks">${features}</div></div></details>`;
}
