// The monthly trends of one or several ZIPs.
import { money, number, shortMoney } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { query } from "../core/navigation.js";
import { chart } from "./chart.js";
import { segments } from "./controls.js";
import { badge, table } from "./layout.js";

/** @typedef {import("./controls.js").Update} Update */

const GAP_YEARS_MAX = 3;

/**
 * Returns a point for every month from the first value to the last, so that gaps are visible.
 * @param {Month[]} months
 * @param {TrendColumn} column
 */
function monthly(months, column) {
  const values = new Map(
    months.filter((row) => row[column]).map((row) => [Date.parse(row.month), row[column]]),
  );
  const last = Math.max(...values.keys());
  /** @type {import("./chart.js").Series["points"]} */
  const points = [];
  const day = new Date(Math.min(...values.keys()));
  for (; +day <= last; day.setUTCMonth(day.getUTCMonth() + 1)) {
    points.push([+day / 1000, values.get(+day) ?? (column.startsWith("median") ? null : 0)]);
  }
  return points;
}

/** @param {Month} row */
const yearOf = (row) => new Date(row.month).getUTCFullYear();

/**
 * Groups the years of `months` into periods, because a long gap would fill most of a chart.
 * @param {Month[]} months
 */
function periodsOf(months) {
  /** @type {{first: number, last: number}[]} */
  const periods = [];
  for (const year of months.map(yearOf).sort((a, b) => a - b)) {
    const period = periods.at(-1);
    if (period && year - period.last <= GAP_YEARS_MAX) period.last = year;
    else periods.push({ first: year, last: year });
  }
  return periods;
}

/**
 * @type {(zips: {zip: string, months: Month[]}[], trend: [TrendColumn, string],
 *   update: Update) => unknown}
 */
export const trendChart = (zips, [column, name], update) => {
  const periods = periodsOf(zips.flatMap(({ months }) => months.filter((row) => row[column])));
  const shown = periods.find(({ first }) => `${first}` === query().get("period")) ?? periods.at(-1);
  if (!shown) return html`<p class="muted">No history yet.</p>`;
  /** @param {Month} row */
  const isShown = (row) => yearOf(row) >= shown.first && yearOf(row) <= shown.last;
  const series = zips.flatMap(({ zip, months }, tone) => {
    const points = monthly(months.filter(isShown), column);
    const partial = months
      .filter((row) => row.incomplete)
      .map((row) => Date.parse(row.month) / 1000);
    /** @type {(at: number) => boolean} Counts are taken to be incomplete in their last month. */
    const isPartial = (at) =>
      column.startsWith("median") ? partial.includes(points[at]?.[0]) : at === points.length - 1;
    /** @type {(keeps: (at: number) => boolean) => typeof points} */
    const only = (keeps) => points.map(([time, value], at) => [time, keeps(at) ? value : null]);
    return [
      {
        label: `${zip}, incomplete`,
        tone,
        isDashed: true,
        points: only((at) => [at - 1, at, at + 1].some(isPartial)),
      },
      { label: zip, tone, points: only((at) => !isPartial(at)) },
    ];
  });
  const options = periods.map(({ first, last }) => [
    `${first}`,
    first === last ? `${first}` : `${first}–${last}`,
  ]);
  const choice = segments("Period", options, `${shown.first}`, (period) => update({ period }));
  const scale = column.startsWith("median")
    ? { format: money, tick: shortMoney }
    : { format: number, fromZero: true };
  return html`${periods.length > 1 ? html`<div class="row">${choice}</div>` : nothing}
    ${chart(`${name} by month`, { series, unit: "month", ...scale })}
    ${
      column.startsWith("median")
        ? samples(
            zips.map(({ zip, months }) => ({ zip, months: months.filter(isShown) })),
            column,
          )
        : nothing
    }`;
};

/** @type {(zips: {zip: string, months: Month[]}[], column: TrendColumn) => unknown} */
const samples = (zips, column) => {
  const sizes = zips.flatMap(({ months }) =>
    months.filter((row) => row[column]).map((row) => row.sales ?? 0),
  );
  const rows = zips.flatMap(({ zip, months }) =>
    months
      .toReversed()
      .map((row) => [
        html`${zip}, ${row.month.slice(0, 7)} ${row.incomplete ? badge("Incomplete", "warn") : nothing}`,
        money(row[column]),
        number(row.sales),
      ]),
  );
  return html`<details><summary class="note">Each point is the median of three months, with
      ${number(Math.min(...sizes))} to ${number(Math.max(...sizes))} closings. Dashed periods are incomplete.</summary>
    ${table(["Three months to", "Median", "Closings"], rows)}</details>`;
};
