// Map pins. A pin and a card with the same `data-home` highlight each other.
import { html, nothing, render } from "../core/html.js";

/**
 * @typedef {object} Pin
 * @property {string} id
 * @property {Point} at
 * @property {string} label
 * @property {string} name Follows the label for screen readers.
 * @property {"accent" | "cluster" | "latent"} [kind] A latent pin appears only while it is linked.
 * @property {boolean} [keepsLabel] Whether the pin moves aside instead of shrinking to a dot.
 * @property {() => unknown} [popup] Returns a template or a promise of one.
 * @property {L.LatLngBounds} [zoomTo]
 */

/** @type {(centre: L.Point, width: number, height: number) => L.Bounds} */
export const boxAround = (centre, width, height) =>
  L.bounds(centre.subtract([width / 2, height / 2]), centre.add([width / 2, height / 2]));

/** Displacements in pixels, on a spiral that starts at the true position. */
const OFFSETS = Array.from({ length: 200 }, (_, at) =>
  [Math.cos(at * 2.4), Math.sin(at * 2.4)].map((unit) => unit * 6 * Math.sqrt(at)),
);

/** @param {Event} event */
function link({ target }) {
  const id = target instanceof Element && target.closest("[data-home]")?.getAttribute("data-home");
  for (const element of document.querySelectorAll("[data-home]")) {
    element.toggleAttribute("data-linked", element.getAttribute("data-home") === id);
  }
}

document.addEventListener("pointerover", link);
document.addEventListener("focusin", link);

export class PinLayer {
  /** @type {Map<string, {marker: L.Marker, element: HTMLElement}>} */
  #markers = new Map();
  /** @type {{id: string, popup: L.Popup, element: HTMLElement} | undefined} */
  #open;
  #leaders = L.layerGroup();
  #leaderStyle = { className: "leader", interactive: false, renderer: L.svg() };
  #map;

  /** @param {L.Map} map */
  constructor(map) {
    this.#map = map.addLayer(this.#leaders);
  }

  /**
   * Marks the true position of a pin that has moved aside.
   * @param {Pin} pin
   * @param {L.LatLng} shownAt
   */
  #lead(pin, shownAt) {
    if (!(pin.keepsLabel || pin.kind === "accent") || shownAt.equals(pin.at)) return;
    L.polyline([pin.at, shownAt], this.#leaderStyle).addTo(this.#leaders);
    L.circleMarker(pin.at, { ...this.#leaderStyle, radius: 2 }).addTo(this.#leaders);
  }

  /** @param {Pin} pin */
  async #activate(pin) {
    if (pin.zoomTo) {
      const zoom = Math.max(this.#map.getBoundsZoom(pin.zoomTo.pad(0.1)), this.#map.getZoom() + 1);
      this.#map.setView(pin.zoomTo.getCenter(), zoom);
      return;
    }
    const element = document.createElement("div");
    render(await pin.popup?.(), element);
    if (!this.#map.getContainer().isConnected) return;
    const popup = L.popup({
      offset: [0, -6],
      minWidth: 190,
      maxHeight: 260,
      autoPanPaddingTopLeft: [54, 56],
    });
    this.#open = {
      id: pin.id,
      element,
      popup: popup.setLatLng(pin.at).setContent(element).openOn(this.#map),
    };
    element.querySelector("a")?.focus({ preventScroll: true });
    const card = document.querySelector(`.results [data-home="${CSS.escape(pin.id)}"]`);
    card?.scrollIntoView({ block: "nearest" });
  }

  /** @param {Pin} pin */
  #marker({ id, at }) {
    const existing = this.#markers.get(id);
    if (existing) return existing;
    const element = document.createElement("div");
    L.DomEvent.disableClickPropagation(element);
    const icon = L.divIcon({ html: element, className: "marker", iconSize: [0, 0] });
    const created = { element, marker: L.marker(at, { icon, keyboard: false }).addTo(this.#map) };
    this.#markers.set(id, created);
    return created;
  }

  /**
   * Returns the areas that a pin may cover, nearest first. There is at least one.
   * @param {Pin} pin
   * @param {L.Bounds[]} controls
   */
  #places(pin, controls) {
    const centre = this.#map.project(pin.at);
    /** @param {number[]} offset */
    const boxAt = ([x, y]) => boxAround(centre.add([x, y]), pin.label.length * 7.5 + 18, 26);
    /** @param {L.Bounds} box */
    const isClear = (box) => !controls.some((control) => control.overlaps(box));
    const exact = boxAt(OFFSETS[0]);
    const view = this.#map.getPixelBounds();
    if (!view.overlaps(exact) || (isClear(exact) && !pin.keepsLabel)) return [exact];
    const clear = OFFSETS.map(boxAt).filter(
      (box) => isClear(box) && view.contains(box.getCenter()),
    );
    return clear.length ? clear.slice(0, pin.keepsLabel ? undefined : 1) : [exact];
  }

  /**
   * Draws the pins and returns the areas that they cover. One that would overlap an earlier pin
   * moves aside or shrinks to a dot, and one beneath a control moves next to it.
   * @param {Pin[]} pins
   * @param {L.Bounds[]} controls
   */
  draw(pins, controls) {
    const byId = new Map(pins.map((pin) => [pin.id, pin]));
    for (const [id, { marker }] of this.#markers) {
      if (!byId.has(id) && this.#markers.delete(id)) marker.remove();
    }
    /** @type {L.Bounds[]} */
    const taken = [];
    const positions = pins.filter((pin) => pin.keepsLabel).map((pin) => this.#map.project(pin.at));
    this.#leaders.clearLayers();
    for (const pin of pins) {
      const places = this.#places(pin, controls);
      const free = places.filter((candidate) => !taken.some((other) => other.overlaps(candidate)));
      // If it can, a pin leaves every true position visible, except one on which it is centred.
      /** @param {L.Bounds} area */
      const hidesNone = (area) =>
        positions.every((at) => !area.contains(at) || area.getCenter().distanceTo(at) < 1);
      const box = free.find(hidesNone) ?? free.at(0);
      const isFull = pin.kind !== "latent" && box !== undefined;
      if (isFull) taken.push(box);
      const { marker, element } = this.#marker(pin);
      const at = this.#map.unproject((box ?? places[0]).getCenter());
      marker.setLatLng(at).setZIndexOffset(isFull ? 1000 : 0);
      this.#lead(pin, at);
      const view = html`<button class="pin ${pin.kind} ${isFull ? "" : "dot"}" data-home=${pin.id}
        aria-label="${pin.label} ${pin.name}" tabindex=${isFull ? nothing : -1}
        @click=${() => this.#activate(pin)}><span>${pin.label}</span></button>`;
      render(view, element);
    }
    const open = this.#open;
    if (open?.popup.isOpen()) {
      const content = byId.get(open.id)?.popup?.();
      if (content) Promise.resolve(content).then((view) => render(view, open.element));
      else open.popup.close();
    }
    return taken;
  }
}
