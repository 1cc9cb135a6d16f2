// Turns the search service's grid cells into pins that do not overlap.
import { request } from "../core/api.js";
import { compact, shortMoney } from "../core/format.js";
import { html } from "../core/html.js";
import { withValues } from "../core/values.js";
import { pinOf, preview } from "../ui/card.js";
import { failure } from "../ui/states.js";
import { boundsParameter } from "./places.js";

const SPACING_PIXELS = 64;
/** Homes this close together are listed in a popup, because zooming would not separate them. */
const SAME_PLACE_METRES = 40;
const PREVIEWS_MAX = 50;

/** @type {(cluster: Cluster) => Point[]} */
export const corners = ({ bounds: [south, west, north, east] }) => [
  [south, west],
  [north, east],
];

/**
 * @param {URLSearchParams} filters
 * @param {string} bounds Used unless the filters have their own.
 * @param {number} zoom
 * @param {AbortSignal} signal
 */
export async function readClusters(filters, bounds, zoom, signal) {
  const params = new URLSearchParams(filters);
  if (!params.has("bounds")) params.set("bounds", bounds);
  /** @type {{clusters: Cluster[]}} */
  const page = await request(`/api/clusters?${params}&zoom=${zoom}`, { signal });
  return page.clusters.sort((a, b) => b.listings - a.listings);
}

/** @type {(filters: URLSearchParams, box: L.LatLngBounds) => Promise<unknown>} */
const previews = async (filters, box) => {
  const params = new URLSearchParams(filters);
  params.set("bounds", boundsParameter(box.getCenter().toBounds(4).extend(box.pad(0.1))));
  /** @type {Promise<SearchResults>} */
  const found = request(`/api/search?${params}&limit=${PREVIEWS_MAX}`);
  return found.then(
    async ({ hits }) =>
      html`${hits.length ? (await withValues(hits)).map(preview) : "No longer listed."}`,
    failure,
  );
};

/**
 * @param {Cluster[]} clusters Largest first.
 * @param {number} zoom
 * @param {Card[]} homes The homes in the list, which keep their link to the map.
 * @param {URLSearchParams} filters
 * @returns {import("./pins.js").Pin[]}
 */
export function clusterPins(clusters, zoom, homes, filters) {
  /** @type {(Cluster & {pixel: L.Point, box: L.LatLngBounds})[]} */
  const groups = [];
  for (const cluster of clusters) {
    const pixel = L.CRS.EPSG3857.latLngToPoint(L.latLng(cluster.lat, cluster.lon), zoom);
    const box = L.latLngBounds(corners(cluster));
    const near = groups.find((group) => group.pixel.distanceTo(pixel) < SPACING_PIXELS);
    if (near) {
      near.listings += cluster.listings;
      near.box.extend(box);
    } else groups.push({ ...cluster, pixel, box });
  }
  const listed = new Set(homes.flatMap(pinOf));
  /** @type {import("./pins.js").Pin[]} */
  const pins = groups.map(({ lat, lon, listings, min_price: price, box }) => {
    const own = listings === 1 && [...listed].find((pin) => box.getCenter().equals(pin.at, 1e-5));
    if (own && listed.delete(own)) return own;
    const pin = {
      id: `${lat},${lon}`,
      at: /** @type {Point} */ ([lat, lon]),
      popup: () => previews(filters, box),
    };
    // A cell has asking prices without units, so only those of homes for sale are displayed.
    const hasPrice = filters.get("status") === "Active" && filters.get("market") === "sale";
    if (listings === 1) return { ...pin, label: hasPrice ? shortMoney(price) : "1", name: "home" };
    const isSpread = box.getSouthWest().distanceTo(box.getNorthEast()) > SAME_PLACE_METRES;
    return {
      ...pin,
      label: compact(listings),
      name: "homes",
      kind: "cluster",
      zoomTo: isSpread && zoom < 18 ? box : undefined,
    };
  });
  for (const pin of listed) pins.push({ ...pin, kind: "latent" });
  return pins;
}
