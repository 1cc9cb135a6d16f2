// The layout that search and opportunities share: a growing list next to a map.
import { number } from "../core/format.js";
import { html, nothing, redraw } from "../core/html.js";
import { remember } from "../core/navigation.js";
import { icon } from "./icons.js";

const PAGE_SIZE = 20;
/** Every displayed home is kept current, so the list is bounded. */
const COUNT_MAX = 500;

/** @returns {number} The number of results to display, which Back restores. */
export const resultCount = () => history.state?.count ?? PAGE_SIZE;

/** @type {(total: number, results: {isLoading: boolean, reload(): unknown}) => unknown} */
export const showMore = (total, results) => {
  if (total <= resultCount()) return nothing;
  const more = () => {
    remember({ count: resultCount() + PAGE_SIZE });
    results.reload();
  };
  return html`<div class="more"><p class="note">Showing ${resultCount()} of ${number(total)}</p>
    ${resultCount() < COUNT_MAX ? html`<button @click=${more}>Show more</button>` : "Add a filter to see the rest."}
  </div>`;
};

/** A phone shows either the list or the map. */
let showsMap = false;
addEventListener("popstate", () => {
  showsMap = false;
});

function toggleMap() {
  showsMap = !showsMap;
  redraw();
}

/** @type {(toolbar: unknown, list: unknown, map: Element | null, isBusy: boolean) => unknown} */
export const listAndMap = (toolbar, list, map, isBusy) => html`
  <div class="explorer ${showsMap ? "shows-map" : ""} ${map ? "" : "unmapped"}">
    <div class="toolbar">${toolbar}</div>
    <div class="results stack" aria-busy=${isBusy}>${list}</div>${map}
    <button class="map-toggle" @click=${toggleMap}>
      ${icon(showsMap ? "filter" : "map")}${showsMap ? "List" : "Map"}</button>
  </div>`;
