// The layers beneath the pins. By default they all come from the console, so no other host learns
// which areas a visitor views.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { colour, darkMode, loadLibrary } from "../core/html.js";
import { withShare } from "../core/navigation.js";
import { rasterTiles } from "./streets.js";

// basemap/generate.py defines these.
const DETAIL_ZOOM = 7;
const TILE_UNITS = 4096;
const WORLD_UNITS = 16_384;
const TILE_PIXELS = 256;
const OSM_CREDIT =
  '© <a href="https://www.openstreetmap.org/copyright" target="_blank">OpenStreetMap</a> contributors';
/** Layers from bottom to top. Water covers ZIP areas, which often extend into it. */
const PANES = ["homes", "outlines", "water", "labels"];

/** @type {Map<string, Promise<string | null>>} */
const paths = new Map();

/** @param {string} name */
function readPath(name) {
  const path =
    paths.get(name) ??
    fetch(withShare(`/api/map/land/${name}`))
      .then((response) => (response.ok ? response : Promise.reject(new Error(response.statusText))))
      .then((response) => (response.status === 200 ? response.text() : null))
      .catch(() => {
        paths.delete(name);
        return null;
      });
  paths.set(name, path);
  return path;
}

/**
 * @param {HTMLCanvasElement} canvas
 * @param {L.Coords} tile
 */
async function paint(canvas, { x, y, z }) {
  const depth = z - DETAIL_ZOOM;
  const detail = depth >= 0 ? await readPath(`${x >> depth}-${y >> depth}`) : null;
  // The world's outline is too coarse for a city: it would put coastal homes in the sea.
  const land = detail ?? (depth <= 1 ? await readPath("world") : null);
  const states = depth <= 1 ? await readPath("states") : null;
  const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  /** @type {(levels: number, units: number) => void} */
  const transform = (levels, units) => {
    const tiles = 2 ** levels;
    const scale = (canvas.width * tiles) / units;
    context.setTransform(
      scale,
      0,
      0,
      scale,
      -(x % tiles) * canvas.width,
      -(y % tiles) * canvas.width,
    );
    context.lineWidth = devicePixelRatio / scale;
  };
  if (land != null) {
    if (detail == null) transform(z, WORLD_UNITS);
    else transform(depth, TILE_UNITS);
    const water = new Path2D(land);
    water.rect(0, 0, WORLD_UNITS, WORLD_UNITS);
    context.fillStyle = colour("water");
    context.fill(water, "evenodd");
  }
  transform(z, WORLD_UNITS);
  context.strokeStyle = colour("boundary");
  context.stroke(new Path2D(states ?? ""));
}

function shorelines() {
  const attribution =
    '<a href="/vendor/basemap.LICENSE" target="_blank">GSHHG, U.S. Census Bureau</a>';
  return Object.assign(L.gridLayer({ pane: "water", attribution }), {
    /** @type {(tile: L.Coords, done: L.DoneCallback) => HTMLElement} */
    createTile(tile, done) {
      const size = TILE_PIXELS * Math.ceil(devicePixelRatio);
      const canvas = Object.assign(document.createElement("canvas"), { width: size, height: size });
      paint(canvas, tile).then(() => done(undefined, canvas));
      return canvas;
    },
  });
}

export const hasStreets = () => Boolean(rasterTiles()) || about.map.archive_zoom != null;

/** @param {Maybe<string>} text Leaflet treats an attribution as HTML. */
const escaped = (text) =>
  Object.assign(document.createElement("span"), { textContent: text ?? "" }).innerHTML;

async function ground() {
  const [tiles, maxDataZoom] = [rasterTiles(), about.map.archive_zoom];
  const attribution = tiles?.includes("openstreetmap.org/")
    ? OSM_CREDIT
    : escaped(about.map.tiles_attribution);
  if (tiles) return L.tileLayer(tiles, { referrerPolicy: "origin", attribution });
  if (maxDataZoom == null) return shorelines();
  await loadLibrary("protomaps");
  const flavor = darkMode.matches ? "dark" : "light";
  return protomapsL.leafletLayer({
    url: withShare("/api/map/tiles.pmtiles"),
    flavor,
    lang: "en",
    maxDataZoom,
  });
}

async function outlines() {
  /** @type {GeoJSON.GeoJSON | import("topojson-specification").Topology} */
  const file = await request("/api/map/outlines");
  await loadLibrary("topojson");
  const objects =
    file.type === "Topology"
      ? Object.entries(file.objects).map(([name, object]) => ({
          name,
          shapes: topojson.feature(file, object),
        }))
      : [{ name: "", shapes: file }];
  const water = { pane: "water", stroke: false, fillColor: colour("water"), fillOpacity: 1 };
  const boundary = { pane: "outlines", color: colour("boundary"), weight: 1, fill: false };
  const layers = objects.map(({ name, shapes }) =>
    L.geoJSON(shapes, {
      interactive: false,
      filter: (shape) => !shape.geometry?.type.endsWith("Point"),
      style(shape) {
        const { HYDROID, natural } = shape?.properties ?? {};
        return /water/i.test(name) || HYDROID || natural === "water" ? water : boundary;
      },
    }),
  );
  return L.layerGroup(layers);
}

/**
 * @param {L.Map} map
 * @param {AbortSignal} signal
 * @param {(error: Error) => void} onError
 */
export function addBasemap(map, signal, onError) {
  for (const [at, pane] of PANES.entries()) map.createPane(pane).style.zIndex = `${210 + at}`;
  map.attributionControl.setPrefix(false).addAttribution(escaped(about.map.attribution));
  const layers = L.layerGroup().addTo(map);
  const draw = () => {
    layers.clearLayers();
    for (const load of about.map.outlines ? [ground, outlines] : [ground]) {
      load()
        .then((layer) => signal.aborted || layers.addLayer(layer))
        .catch(onError);
    }
  };
  darkMode.addEventListener("change", draw, { signal });
  addEventListener("streetschange", draw, { signal });
  draw();
}
