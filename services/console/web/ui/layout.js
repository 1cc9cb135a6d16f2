// Panels, statistics, badges and tables.
import { MISSING } from "../core/format.js";
import { html, nothing } from "../core/html.js";

/** @type {unknown[]} */
const EMPTY_CELLS = [undefined, null, "", MISSING, nothing];

/** @type {(title: string, body: unknown, actions?: unknown) => unknown} */
export const panel = (title, body, actions) => html`<section class="panel">
  <div class="heading"><h2>${title}</h2>${actions}</div>${body}</section>`;

/** @param {[label: string, value: unknown, note?: unknown][]} items */
export const statistics = (items) => html`<dl class="statistics">
  ${items.map(
    ([label, value, note]) => html`<div><dt>${label}</dt><dd>${value}</dd>
    ${note ? html`<dd class="note">${note}</dd>` : nothing}</div>`,
  )}</dl>`;

/** @type {(text: unknown, tone?: string) => unknown} */
export const badge = (text, tone = "") => html`<span class="badge ${tone}">${text}</span>`;

/**
 * Renders a table whose first column names the rows. On a phone, each row of a wide table becomes
 * a block of labelled values. A column without any value is left out.
 * @param {string[]} columns
 * @param {unknown[][]} rows
 * @param {string[]} homes The ID of the map pin that belongs to each row.
 * @param {(name: string) => unknown} heading
 */
export function table(
  columns,
  rows,
  homes = [],
  heading = (name) => html`<th scope="col">${name}</th>`,
) {
  const shown = [...columns.keys()].filter(
    (at) => !at || !rows.length || rows.some((row) => !EMPTY_CELLS.includes(row[at])),
  );
  /** @param {unknown[]} row */
  const cells = (row) =>
    shown.map((at) =>
      at
        ? html`<td data-label=${columns[at]}>${row[at]}</td>`
        : html`<th scope="row">${row[at]}</th>`,
    );
  return html`<table class=${shown.length > 3 ? "stacks" : ""}>
    <thead><tr>${shown.map((at) => heading(columns[at]))}</tr></thead>
    <tbody>${rows.map((row, at) => html`<tr data-home=${homes[at] ?? nothing}>${cells(row)}</tr>`)}
    </tbody></table>`;
}
