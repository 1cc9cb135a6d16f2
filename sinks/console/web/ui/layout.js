// Panels, statistics, badges and tables.
import { html, nothing } from "../core/html.js";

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
 * a block of labelled values.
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
  /** @type {(value: unknown, at: number) => unknown} */
  const cell = (value, at) =>
    at ? html`<td data-label=${columns[at]}>${value}</td>` : html`<th scope="row">${value}</th>`;
  return html`<table class=${columns.length > 3 ? "stacks" : ""}>
    <thead><tr>${columns.map(heading)}</tr></thead>
    <tbody>${rows.map((row, at) => html`<tr data-home=${homes[at] ?? nothing}>${row.map(cell)}</tr>`)}
    </tbody></table>`;
}
