// A map of homes, optionally with tools that restrict a search to an area.
import { about, isGuest } from "../core/account.js";
import { html, loadLibrary, nothing, render } from "../core/html.js";
import { query, remember } from "../core/navigation.js";
import { icon } from "../ui/icons.js";
import { toast } from "../ui/states.js";
import { addBasemap } from "./basemap.js";
import { PinLayer } from "./pins.js";
import { boundsParameter, PlaceLayer } from "./places.js";
import { streetsButton } from "./streets.js";

await loadLibrary("leaflet");

/** @type {Point[]} */
const UNITED_STATES = [
  [25, -124],
  [49, -67],
];
const CORNERS_MAX = 50;
/** @type {L.PointTuple} Half the size of a pin, so that the outermost ones are not cut off. */
const PADDING = [26, 16];
const CONTROLS = ".leaflet-control, .map-tools > *, .map-links > *, .map-toggle";

/**
 * Parses the `bounds` or `polygon` parameter.
 * @param {string} name
 */
function pointsOf(name) {
  const numbers = query().get(name)?.split(",").map(Number) ?? [];
  /** @type {Point[]} */
  const points = [];
  for (let at = 1; at < numbers.length; at += 2) points.push([numbers[at - 1], numbers[at]]);
  return numbers.every(Number.isFinite) ? points : [];
}

export class HomeMap {
  element = Object.assign(document.createElement("section"), {
    className: "map",
    ariaLabel: "Map",
  });
  onMove = () => {};
  /** @type {(point: Point) => void} */
  onSelect = () => {};
  #tools = Object.assign(document.createElement("div"), { className: "map-tools" });
  #links = Object.assign(document.createElement("div"), { className: "map-links" });
  #area = L.polygon([], { className: "drawn-area", interactive: false, renderer: L.svg() });
  /** @type {import("./pins.js").Pin[]} */
  #pins = [];
  /** @type {Point[] | undefined} The corners so far, while the user is drawing. */
  #corners;
  /** @type {Point[] | undefined} The points to bring into view once the map is visible. */
  #frame;
  /** @type {string | undefined} */
  #subject;
  /** @type {[L.LatLng, number] | undefined} The centre and zoom to restore after Back. */
  #restored = history.state?.map;
  #nextFrame = 0;
  #hasView = false;
  #wasMoved = false;
  #map;
  #pinLayer;
  #placeLayer;
  #signal;
  #update;

  /**
   * @param {AbortSignal} signal
   * @param {import("../ui/controls.js").Update} [update] Enables the area tools.
   */
  constructor(signal, update) {
    this.#signal = signal;
    this.#update = update;
    const canvas = document.createElement("div");
    this.element.append(canvas, this.#tools, this.#links);
    this.#map = L.map(canvas, {
      minZoom: 2,
      maxZoom: 18,
      preferCanvas: true,
      trackResize: false,
      worldCopyJump: true,
      // Leaflet fails if a map is removed during an animation.
      zoomAnimation: false,
      fadeAnimation: false,
      // A map inside a longer page must not capture scrolling.
      scrollWheelZoom: Boolean(update),
      dragging: Boolean(update) || !L.Browser.mobile,
    });
    addBasemap(this.#map, signal, toast);
    L.control.scale({ metric: false }).addTo(this.#map);
    addEventListener("streetschange", () => this.#schedule(), { signal });
    this.#pinLayer = new PinLayer(this.#map);
    this.#placeLayer = about.search && !isGuest() ? new PlaceLayer(this.#map, signal) : null;
    this.#map.addLayer(this.#area).on("click", ({ latlng }) => this.#select(latlng.wrap()));
    this.#map.on("moveend", () => {
      this.#wasMoved = true;
      this.#schedule();
      queueMicrotask(this.onMove);
      if (update && !signal.aborted)
        remember({ map: [this.#map.getCenter(), this.#map.getZoom()] });
    });
    const observer = new ResizeObserver(() => this.#schedule());
    observer.observe(this.element);
    // The credits appear once their layer has loaded, and pins must make room for them.
    const credits = this.#map.attributionControl.getContainer();
    if (credits) observer.observe(credits);
    signal.addEventListener("abort", () => {
      observer.disconnect();
      // Leaflet's canvas may have a redraw pending for the next frame.
      requestAnimationFrame(() => this.#map.remove());
    });
  }

  /** Lets the pins fill the map. Whole zoom levels have sharper tiles, but can waste half of it. */
  fitTightly() {
    this.#map.options.zoomSnap = 0.1;
  }

  /** The visible area, or `null` if the map has not been displayed. */
  get view() {
    return this.#hasView
      ? { bounds: boundsParameter(this.#map.getBounds()), zoom: this.#map.getZoom() }
      : null;
  }

  /**
   * Sets the pins. The view moves only when `subject` changes, so live updates leave it alone.
   * @param {import("./pins.js").Pin[]} pins
   * @param {string} subject
   * @param {Point[]} extent
   */
  show(pins, subject, extent = pins.map((pin) => pin.at)) {
    this.#pins = pins;
    if (subject !== this.#subject) {
      const chosen = [...pointsOf("bounds"), ...pointsOf("polygon")];
      const points = chosen.length ? chosen : extent;
      const keepsView = this.#hasView && (chosen.length || !points.length);
      if (!keepsView) this.#frame = points.length ? points : UNITED_STATES;
      if (points.length) this.#subject = subject;
    }
    this.#schedule();
    return this.element;
  }

  /** Drawing is slow, so it waits for the next frame. The page sends its requests first. */
  #schedule() {
    this.#nextFrame ||= requestAnimationFrame(() => {
      this.#nextFrame = 0;
      this.#draw();
    });
  }

  #draw() {
    if (this.#signal.aborted || !this.element.clientWidth) return;
    this.#map.invalidateSize();
    if (this.#frame) {
      this.#map.fitBounds(this.#frame, {
        padding: query().has("bounds") ? [-2, -2] : PADDING,
        maxZoom: this.#frame.length > 2 ? 16 : 14,
        animate: false,
      });
      if (this.#restored) this.#map.setView(...this.#restored, { animate: false });
      this.#restored = undefined;
      this.#frame = undefined;
      this.#hasView = true;
      this.#wasMoved = false;
    }
    if (!this.#hasView) return;
    this.#area.setLatLngs(this.#corners ?? pointsOf("polygon"));
    this.element.classList.toggle("drawing", Boolean(this.#corners));
    render(
      html`${streetsButton()}<a class="button" href=${this.#externalUrl()} target="_blank" rel="noreferrer">Open in OpenStreetMap</a>`,
      this.#links,
    );
    if (this.#update) render(this.#toolsView(), this.#tools);
    const controls = this.#controlAreas();
    const covered = this.#pinLayer.draw(this.#pins, controls);
    this.#placeLayer?.drawLabels([...covered, ...controls]);
  }

  /** Returns the areas that buttons and legends cover, in the pixel coordinates of the pins. */
  #controlAreas() {
    const map = this.#map.getContainer().getBoundingClientRect();
    const origin = this.#map.getPixelBounds().getTopLeft().subtract([map.left, map.top]);
    return [...(this.element.parentElement?.querySelectorAll(CONTROLS) ?? [])]
      .map((control) => control.getBoundingClientRect())
      .filter(({ width }) => width > 0)
      .map((box) => L.bounds(origin.add([box.left, box.top]), origin.add([box.right, box.bottom])));
  }

  /** The same view on another site, with a marker if the map is about one home. */
  #externalUrl() {
    const { lat, lng } = this.#map.getCenter();
    const home = !this.#update && this.#pins.find((pin) => pin.kind === "accent");
    const marker = home ? `?mlat=${home.at[0]}&mlon=${home.at[1]}` : "";
    return `https://www.openstreetmap.org/${marker}#map=${Math.round(this.#map.getZoom())}/${lat.toFixed(5)}/${lng.toFixed(5)}`;
  }

  /** @param {L.LatLng} point */
  #select({ lat, lng }) {
    if (this.#corners) this.#setCorners([...this.#corners.slice(0, CORNERS_MAX - 1), [lat, lng]]);
    else this.onSelect([lat, lng]);
  }

  /** @param {Point[]} [corners] */
  #setCorners(corners) {
    this.#corners = corners;
    this.#schedule();
  }

  /** @param {{bounds?: string, polygon?: string}} area */
  #apply({ bounds, polygon }) {
    this.#wasMoved = false;
    this.#setCorners();
    this.#update?.({ bounds, polygon, near: null, km: null });
  }

  #toolsView() {
    const corners = this.#corners;
    if (corners) {
      const polygon = corners
        .flat()
        .map((degrees) => degrees.toFixed(5))
        .join();
      return html`<p role="status">Mark the corners on the map: ${corners.length} so far</p>
        <button @click=${() => this.#setCorners()}>Cancel</button>
        <button class="primary" ?disabled=${corners.length < 3}
          @click=${() => this.#apply({ polygon })}>Apply area</button>`;
    }
    const here = () => this.#apply({ bounds: this.view?.bounds });
    return html`${this.#wasMoved ? html`<button class="primary" @click=${here}>Search this area</button>` : nothing}
      <button @click=${() => this.#setCorners([])}>${icon("pen")}Draw area</button>`;
  }
}
