// Place names and the positions of homes, which the server derives from the listings in view.
import { request } from "../core/api.js";
import { colour, darkMode } from "../core/html.js";
import { hasStreets } from "./basemap.js";
import { boxAround } from "./pins.js";

const ZOOM_MIN = 8;
/** From this level, single homes are far enough apart to trace the streets. */
const HOMES_ZOOM = 13;
/** The positions to try for a name, in pixels from the centre of its place. */
const OFFSETS = [
  [0, 0],
  [0, -26],
  [0, 26],
  [-36, 0],
  [36, 0],
  [0, -40],
  [0, 40],
  [-64, 0],
  [64, 0],
];

/**
 * Formats bounds as the `bounds` parameter.
 * @param {L.LatLngBounds} box
 */
export function boundsParameter(box) {
  const edges = [box.getSouth(), box.getWest(), box.getNorth(), box.getEast()];
  const limits = [90, 180, 90, 180];
  return edges
    .map((edge, at) => Math.max(-limits[at], Math.min(limits[at], edge)).toFixed(5))
    .join();
}

export class PlaceLayer {
  /** @type {Places} */
  #places = { labels: [], homes: [] };
  /** @type {L.Bounds[]} */
  #pins = [];
  #labels = L.layerGroup();
  #homes = L.layerGroup();
  #request = new AbortController();
  #map;

  /**
   * @param {L.Map} map
   * @param {AbortSignal} signal
   */
  constructor(map, signal) {
    this.#map = map.addLayer(this.#labels).addLayer(this.#homes);
    map.on("moveend", () => this.#load());
    addEventListener("streetschange", () => this.#load(), { signal });
    darkMode.addEventListener("change", () => this.#drawHomes(), { signal });
    signal.addEventListener("abort", () => this.#request.abort());
  }

  async #load() {
    this.#request.abort();
    this.#request = new AbortController();
    const { signal } = this.#request;
    const zoom = Math.round(this.#map.getZoom());
    const path = `/api/places?bounds=${boundsParameter(this.#map.getBounds())}&zoom=${zoom}`;
    try {
      this.#places =
        zoom < ZOOM_MIN || hasStreets()
          ? { labels: [], homes: [] }
          : await request(path, { signal });
    } catch {
      // The map remains usable with its previous names.
      return;
    }
    this.#drawHomes();
    this.drawLabels(this.#pins);
  }

  #drawHomes() {
    const zoom = this.#map.getZoom();
    // Half the side of a house, in pixels.
    const half = zoom < HOMES_ZOOM ? 1 : Math.max(1.5, 2 ** (zoom - 14));
    const style = {
      fillColor: colour("boundary"),
      pane: "homes",
      stroke: false,
      fillOpacity: 0.7,
      interactive: false,
    };
    this.#homes.clearLayers();
    for (const at of this.#places.homes) {
      const corners = [-half, half].map((by) =>
        this.#map.unproject(this.#map.project(at).add([by, by])),
      );
      this.#homes.addLayer(L.rectangle(L.latLngBounds(corners), style));
    }
  }

  /** @param {L.Bounds[]} pins The areas to keep clear. */
  drawLabels(pins) {
    this.#pins = pins;
    this.#labels.clearLayers();
    const taken = [...pins];
    for (const { kind, name, at } of this.#places.labels) {
      const centre = this.#map.project(at);
      const boxes = OFFSETS.map(([x, y]) => boxAround(centre.add([x, y]), name.length * 7 + 6, 16));
      const box = boxes.find((box) => !taken.some((other) => other.overlaps(box)));
      if (!box) continue;
      taken.push(box);
      const html = Object.assign(document.createElement("span"), {
        textContent: name,
        ariaHidden: "true",
      });
      const icon = L.divIcon({ html, className: `place ${kind}`, iconSize: [0, 0] });
      const options = { icon, pane: "labels", interactive: false, keyboard: false };
      this.#labels.addLayer(L.marker(this.#map.unproject(box.getCenter()), options));
    }
  }
}
