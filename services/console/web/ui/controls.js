// Form controls and filter chips.
import { caption, filtersOf } from "../core/filters.js";
import { shortMoney } from "../core/format.js";
import { html, inputOf, repeat, submitted } from "../core/html.js";
import { query } from "../core/navigation.js";
import { icon } from "./icons.js";

/**
 * @typedef {(changes: import("../core/navigation.js").Changes) => void} Update
 * @typedef {(label: string, options: string[][], value: Maybe<string>,
 *   choose: (value: string) => void) => unknown} Choice Each option is a value and its caption.
 */

export const PRICES = [2e5, 3e5, 4e5, 5e5, 6e5, 7.5e5, 1e6, 1.5e6, 2e6, 3e6];
export const RENTS = [1000, 1500, 2000, 2500, 3000, 4000, 5000];
export const BEDS = [1, 2, 3, 4, 5];

/** @type {Choice} */
export const select = (label, options, value, choose) => {
  /** @param {string[]} option */
  const option = ([key, text]) =>
    html`<option value=${key} .selected=${key === (value ?? "")}>${text}</option>`;
  /** @param {Event} event */
  const onChange = (event) => choose(inputOf(event).value);
  return html`<select aria-label=${label} @change=${onChange}>
    ${repeat(options, ([key]) => key, option)}</select>`;
};

/** @type {Choice} */
export const segments = (label, options, value, choose) => html`
  <div class="segments" role="group" aria-label=${label}>${options.map(
    ([key, text]) =>
      html`<button aria-pressed=${key === value} @click=${() => choose(key)}>${text}</button>`,
  )}</div>`;

/**
 * Renders a menu for one filter. It includes the URL's value even if that is not a preset.
 * @param {string} label
 * @param {string} name
 * @param {(string | number)[]} presets
 * @param {Update} update
 * @param {Term} [term] The part of the search text that sets this filter.
 */
export function filterMenu(label, name, presets, update, term) {
  const current = query().get(name) ?? term?.params[name][0];
  const values = new Set([...presets.map(String), ...(current ? [current] : [])]);
  /** @param {string} value */
  const text = (value) =>
    name === "max_price" ? `Up to ${shortMoney(Number(value))}` : caption([name, value]);
  const options = [
    ["", `Any ${label.toLowerCase()}`],
    ...[...values].map((value) => [value, text(value)]),
  ];
  return select(label, options, current, (value) => update({ [name]: value }));
}

/** @type {(label: string, remove: () => void) => unknown} */
export const chip = (label, remove) => html`
  <button class="chip" aria-label="Remove ${label}" @click=${remove}>${label}${icon("close")}</button>`;

/** @param {Update} update */
export function filterChips(update) {
  /** @param {[string, string]} filter */
  const remove = ([name, value]) => {
    if (name === "near" || name === "km") update({ near: null, km: null });
    else
      update({
        [name]: query()
          .getAll(name)
          .filter((other) => other !== value),
      });
  };
  return [...filtersOf(query())].map((filter) => chip(caption(filter), () => remove(filter)));
}

/** @type {(name: string, value: string, label: unknown, isChecked: boolean) => unknown} */
export const checkbox = (name, value, label, isChecked) => html`<label class="check">
  <input type="checkbox" name=${name} value=${value} ?checked=${isChecked}><span>${label}</span></label>`;

/** @type {(label: string, action: string, open: (zip: string) => void) => unknown} */
export const zipForm = (label, action, open) => {
  /** @param {Event} event */
  const onSubmit = (event) => {
    open(`${submitted(event).get("zip")}`.trim());
    /** @type {HTMLFormElement} */ (event.target).reset();
  };
  return html`<form class="row zip-form" @submit=${onSubmit}>
    <input name="zip" aria-label=${label} placeholder=${label} required><button>${action}</button></form>`;
};
