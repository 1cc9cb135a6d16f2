// Time-series charts, drawn by uPlot.
import { date, MISSING, money, shortMoney } from "../core/format.js";
import { colour, darkMode, html, loadLibrary, nothing } from "../core/html.js";

await loadLibrary("uplot");

/**
 * @typedef {{label: string, points: [seconds: number, value: Maybe<number>][], tone?: number,
 *   isDashed?: boolean}} Series
 * @typedef {(value: Maybe<number>) => string} Format
 * @typedef {{series: Series[], unit: "second" | "day" | "month", format: Format, tick?: Format,
 *   fromZero?: boolean}} Chart A chart of days shows values that hold until the next point.
 */

const HEIGHT = 200;
const DAY_SECONDS = 86_400;
const FONT = "12px Inter, sans-serif";

/** @type {Record<Chart["unit"], Intl.DateTimeFormatOptions>} */
const TIME_FORMATS = {
  second: { timeStyle: "medium", hourCycle: "h23" },
  day: { dateStyle: "medium", timeZone: "UTC" },
  month: { month: "short", year: "numeric", timeZone: "UTC" },
};
/** The allowed distances between ticks, in seconds. */
const TICKS = {
  second: [5, 15, 30, 60, 120, 300, 600, 3600],
  day: [1, 2, 7, 15, 30, 60, 90, 180, 365, 730, 1825, 9125].map((days) => days * DAY_SECONDS),
  month: [30, 60, 90, 180, 365, 730, 1825, 9125].map((days) => days * DAY_SECONDS),
};

/** @type {(chart: Chart, width: number) => import("uplot").Options} */
const options = ({ series, unit, format, tick = format, fromZero }, width) => {
  const times = new Intl.DateTimeFormat("en-US", TIME_FORMATS[unit]);
  /** @type {Format} */
  const when = (seconds) => (seconds == null ? MISSING : times.format(seconds * 1000));
  const axis = { stroke: colour("muted"), font: FONT, ticks: { show: false } };
  const margin = TICKS[unit][0] / 2;
  return {
    width,
    height: HEIGHT,
    padding: [10, 26, 0, 0],
    tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1000), "Etc/UTC"),
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: (_, min, max) => [min - margin, max + margin] },
      y: {
        range: (_, min, max) => (fromZero ? [0, Math.max(max, 4) * 1.1] : [min * 0.96, max * 1.04]),
      },
    },
    axes: [
      {
        ...axis,
        size: unit === "second" ? 28 : 44,
        space: unit === "second" ? 70 : Math.max(46, width / 12),
        incrs: TICKS[unit],
        grid: { show: false },
        values: (_, all) => all.map((seconds) => when(seconds).replace(/,? (?=\d{4})/, "\n")),
      },
      {
        ...axis,
        size: 58,
        grid: { stroke: colour("line"), width: 1 },
        values: (_, all) => all.map(tick),
      },
    ],
    legend: { markers: { dash: (_, index) => (series[index - 1]?.isDashed ? "dotted" : "solid") } },
    series: [
      { label: unit === "second" ? "Time" : "Date", value: (_, seconds) => when(seconds) },
      ...series.map(
        /** @returns {import("uplot").Series} */ ({ label, tone, isDashed }, index) => ({
          label,
          dash: isDashed ? [4, 5] : undefined,
          width: 2,
          stroke: colour(`series-${tone ?? index}`),
          fill: series.length === 1 ? `${colour("series-0")}18` : undefined,
          points: {
            show: true,
            size: unit === "second" ? 2.5 : 6,
            fill: colour(isDashed ? "surface" : `series-${tone ?? index}`),
          },
          value: (_, value) => format(value),
          ...(unit === "day" && { paths: uPlot.paths.stepped?.({ align: 1 }) }),
        }),
      ),
    ],
  };
};

class TimeChart extends HTMLElement {
  /** @type {Chart | undefined} */
  #chart;
  /** @type {import("uplot") | undefined} */
  #plot;
  #layout = "";
  #observer = new ResizeObserver(() => requestAnimationFrame(this.#draw));

  /** @param {Chart} chart */
  set chart(chart) {
    this.#chart = chart;
    requestAnimationFrame(this.#draw);
  }

  connectedCallback() {
    this.#observer.observe(this);
    darkMode.addEventListener("change", this.#draw);
  }

  disconnectedCallback() {
    this.#observer.disconnect();
    darkMode.removeEventListener("change", this.#draw);
    this.#plot?.destroy();
    this.#plot = undefined;
  }

  #draw = () => {
    if (!this.#chart || !this.clientWidth) return;
    const { series } = this.#chart;
    const values = series.map(({ points }) => new Map(points));
    const times = [...new Set(values.flatMap((points) => [...points.keys()]))].sort(
      (a, b) => a - b,
    );
    /** @type {import("uplot").AlignedData} */
    const data = [times, ...values.map((points) => times.map((time) => points.get(time)))];
    const layout = `${[this.ariaLabel, this.clientWidth, darkMode.matches, series.map((one) => one.label)]}`;
    if (this.#plot && layout === this.#layout) return this.#plot.setData(data);
    this.#layout = layout;
    this.#plot?.destroy();
    this.#plot = new uPlot(options(this.#chart, this.clientWidth), data, this);
  };
}

customElements.define("time-chart", TimeChart);

/** @type {(description: string, data: Chart) => unknown} */
export const chart = (description, data) =>
  html`<time-chart role="img" aria-label=${description} .chart=${data}></time-chart>`;

/**
 * Charts price histories. The line of an active listing continues to the present.
 * @param {{label: string, home: Maybe<Card>, timeline: Maybe<Timeline>}[]} histories
 */
export function priceChart(histories) {
  const series = histories.map(({ label, home, timeline }) => {
    const { Price: current, StandardStatus: status } = home?.listing ?? {};
    /** @type {Series["points"]} */
    const points = [];
    for (const [at, { day, price }] of timeline?.events.entries() ?? []) {
      // Adding the index keeps the events of one day apart and in order.
      if (day && price && price.unit === current?.unit)
        points.push([Date.parse(day) / 1000 + at, price.amount]);
    }
    if (points.length && status === "Active") points.push([Date.now() / 1000, current?.amount]);
    return { label, points };
  });
  const times = series.flatMap(({ points }) => points.map(([seconds]) => seconds * 1000));
  if (times.length < 2) return nothing;
  return chart(`Prices since ${date(Math.min(...times))}`, {
    series,
    unit: "day",
    format: money,
    tick: shortMoney,
  });
}
