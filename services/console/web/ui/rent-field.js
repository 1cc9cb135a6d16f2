// The field into which a table of rents is pasted.
import { html } from "../core/html.js";
import { rentLines } from "../core/rent-table.js";
import { RENT_TABLE } from "../core/terms.js";

const EXAMPLE = "98103, 1500, 1900, 2400, 3100";

/** @type {(term: Maybe<string>, fallback?: string) => unknown} `fallback` applies while it is empty. */
export const rentField = (term, fallback) => html`<label>Rent table ($/mo)
  <small>One line for each ZIP, with the rents of a studio, one bedroom and so on.</small>
  <textarea name=${RENT_TABLE} rows="4" placeholder=${fallback || EXAMPLE} .defaultValue=${rentLines(term)}></textarea></label>`;
