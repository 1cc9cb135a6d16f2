// The street map that a console offers. Its server sees what a visitor views, so it needs consent.
import { about } from "../core/account.js";
import { html, nothing } from "../core/html.js";

const KEY = "streets";
/** @type {Maybe<string>} The chosen URL. Consent does not pass to another server. */
let chosen;
try {
  chosen = localStorage.getItem(KEY);
} catch {
  // If the browser blocks storage, a choice lasts until the tab closes.
}

/** Returns the URL template of the raster tiles to display, if any. */
export const rasterTiles = () =>
  about.map.tiles ?? (chosen === about.map.offered_tiles ? chosen : null);

function toggle() {
  chosen = rasterTiles() ? "" : about.map.offered_tiles;
  dispatchEvent(new Event("streetschange"));
  try {
    localStorage.setItem(KEY, chosen ?? "");
  } catch {
    // As above.
  }
}

export function streetsButton() {
  const host = about.map.offered_tiles?.split("/")[2].replace("{s}.", "");
  if (host)
    return html`<button @click=${toggle}>${rasterTiles() ? "Hide streets" : `Show streets from ${host}`}</button>`;
  const isBlank = !about.map.tiles && about.map.archive_zoom == null;
  return isBlank && about.members && about.administrator
    ? html`<a class="button" href="/settings">Turn on streets</a>`
    : nothing;
}
