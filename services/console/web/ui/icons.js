// Decorative line icons on a 24-unit grid.
import { html } from "../core/html.js";

const PATHS = {
  search: "M17 10.5a6.5 6.5 0 1 1-13 0 6.5 6.5 0 0 1 13 0M15.5 15.5 20 20",
  tag: "M4 4h7.5l9 9-7.5 7.5-9-9zM8.5 8.5h.01",
  percent: "M19 5 5 19M9 7a2 2 0 1 1-4 0 2 2 0 0 1 4 0M19 17a2 2 0 1 1-4 0 2 2 0 0 1 4 0",
  chart: "M4 4v16h16M8 15l4-5 3 3 5-6",
  compare: "M4 5h6v14H4zM14 5h6v14h-6z",
  heart: "M12 20 5 13a4.7 4.7 0 0 1 7-6.2 4.7 4.7 0 0 1 7 6.2z",
  pulse: "M3 12h4l3-7 4 14 3-7h4",
  bell: "M5 17h14l-1.5-3v-4a5.5 5.5 0 0 0-11 0v4zM10 20.5h4",
  download: "M12 4v11M7.5 11l4.5 4.5 4.5-4.5M5 20h14",
  close: "M7 7l10 10M17 7 7 17",
  check: "M5 12.5 10 17l9-10",
  dot: "M14 12a2 2 0 1 1-4 0 2 2 0 0 1 4 0",
  alert: "M12 4 3 20h18zM12 10.5v4M12 17.2h.01",
  filter: "M4 7h16M7 12h10M10 17h4",
  map: "M3 6l6-2 6 2 6-2v14l-6 2-6-2-6 2zM9 4v14M15 6v14",
  pen: "M4 20l1-5L16 4l4 4L9 19z",
  home: "M4 11l8-7 8 7v9h-5.5v-6h-5v6H4z",
};

/** @typedef {keyof typeof PATHS} Icon */

/** @param {Icon} name */
export const icon = (name) =>
  html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]}/></svg>`;
