// The dialog in which a user states the assumptions and targets of a strategy.
import { about } from "../core/account.js";
import { changeDefaults } from "../core/defaults.js";
import { hasEntries } from "../core/entries.js";
import { plural } from "../core/format.js";
import { html, inputOf, nothing } from "../core/html.js";
import { query } from "../core/navigation.js";
import { rentLines, rentTerm } from "../core/rent-table.js";
import { PRESETS, REQUIRED, strategyFields, TARGETS } from "../core/strategy.js";
import { FIELDS, HINTS, LOCAL_ESTIMATES, PLANS, RENT_TABLE, rangeOf } from "../core/terms.js";
import { checkbox } from "./controls.js";
import { openDialog } from "./dialog.js";
import { rentField } from "./rent-field.js";
import { toast } from "./states.js";

/** @param {string} plan Returns buttons that fill the form, and leave its targets and rents. */
function presets(plan) {
  /** @type {(text: string) => (event: Event) => void} */
  const fill = (text) => (event) => {
    const terms = new URLSearchParams(text);
    for (const input of inputOf(event).form?.querySelectorAll("input") ?? []) {
      if (input.name === LOCAL_ESTIMATES) input.checked = terms.has(input.name);
      else if (Object.hasOwn(FIELDS, input.name) && input.name !== "rent_per_sqft")
        input.value = terms.get(input.name) ?? "";
    }
  };
  const buttons = Object.entries(PRESETS[plan]).map(
    ([name, text]) => html`<button type="button" @click=${fill(text)}>${name}</button>`,
  );
  return html`<fieldset><legend>Start from a preset</legend><div class="row">${buttons}</div></fieldset>`;
}

/** @param {URLSearchParams} terms */
function rentTable(terms) {
  const firms = rentLines(about.rent_table);
  const offer = about.members ? "An administrator can set one for everyone under Settings." : "";
  const source = firms
    ? `Leave this empty to use the firm’s table of ${plural(firms.split("\n").length, "ZIP")}. Your own replaces it.`
    : offer;
  return html`${rentField(terms.get(RENT_TABLE), firms)}<p class="note">${source} A rent that the
    listing states comes first, then the table, your rent by size and the estimate.</p>`;
}

/** @type {(plan: string, terms: URLSearchParams, update: import("./controls.js").Update) => void} */
export const editStrategy = (plan, terms, update) => {
  const optional = strategyFields(plan).filter((name) => !REQUIRED[plan].includes(name));
  /** @param {string} name */
  const field = (name) => html`<label>${FIELDS[name][0]} (${FIELDS[name][1]})<input name=${name}
    type="number" min=${rangeOf(name).min} max=${rangeOf(name).max} step="any" inputmode="decimal"
    value=${terms.get(name) ?? ""} placeholder=${HINTS[name] ?? ""} ?required=${!optional.includes(name)}></label>`;
  const targets = Object.entries(TARGETS[plan]).map(
    ([name, label]) => html`<label>${label}<input name=${name} type="number" step="any"
      value=${query().get(name) ?? ""} placeholder="Any"></label>`,
  );
  const flags = plan === "resale" ? [] : [LOCAL_ESTIMATES];
  const local = checkbox(
    LOCAL_ESTIMATES,
    "true",
    "Use local estimates for an unknown tax or HOA fee",
    terms.get(LOCAL_ESTIMATES) === "true",
  );
  openDialog({
    title: `Your numbers: ${PLANS[plan].toLowerCase()}`,
    action: "Rank homes",
    body: html`${presets(plan)}<div class="costs">${REQUIRED[plan].map(field)}</div>
      <fieldset><legend>Optional</legend><div class="costs">${optional.map(field)}</div></fieldset>
      ${plan === "rental" ? rentTable(terms) : nothing}${flags.length ? local : nothing}
      <fieldset><legend>Target</legend><div class="costs">${targets}</div></fieldset>`,
    submit(fields) {
      /** @param {string[]} names */
      const values = (names) =>
        Object.fromEntries(names.map((name) => [name, `${fields.get(name) ?? ""}`]));
      const rents =
        plan === "rental" ? { [RENT_TABLE]: rentTerm(`${fields.get(RENT_TABLE)}`) } : {};
      const assumed = { plan, ...values([...strategyFields(plan), ...flags]), ...rents };
      // Until the stored defaults are known, a write would replace them all.
      if (hasEntries("visits")) changeDefaults(assumed).catch(toast);
      update({ ...assumed, ...values(Object.keys(TARGETS[plan])) });
    },
  });
};
