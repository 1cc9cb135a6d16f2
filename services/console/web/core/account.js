// The console's features, the current user, and the user's favourites.
import { request } from "./api.js";
import { byHome } from "./homes.js";
import { redraw } from "./html.js";
import { connect } from "./live.js";
import { navigate, signInPath } from "./navigation.js";

const PENDING_KEY = "pending-favourite";
const PENDING_MS = 30 * 60_000;

/** @type {About} Set before any page is shown. */
export let about;
/** @type {string[]} The current listing of each home, newest first. */
export let favourites = [];
/** @type {Map<string, import("./homes.js").Home<{id: string}>>} */
let homes = new Map();
let hasLoadedFavourites = false;
let requested = 0;
let applied = 0;
/** @type {Promise<unknown>} */
let firstLoad = Promise.resolve();

/** Whether the visitor of a site for members can only sign in or read a shared link. */
export const isGuest = () => Boolean(about.members) && !about.user;

/** @type {(id: string) => boolean} Whether any listing of the home is a favourite. */
export const isFavourite = (id) => homes.has(id);

/** Until they are loaded, an empty list of favourites means nothing. */
export const hasFavourites = () => hasLoadedFavourites || !about.alerts || !about.user;

/** Waits for the favourites, and requests them again if the first attempt failed. */
export async function requireFavourites() {
  await firstLoad;
  if (hasFavourites()) return;
  await loadFavourites().catch((error) => {
    // Credentials that may only read have no favourites.
    if (error.status !== 403) throw error;
    hasLoadedFavourites = true;
  });
}

/** The stream ends when its member is removed or signed out, and would never reconnect. */
async function leaveIfSignedOut() {
  /** @type {About} */
  const now = await request("/api/about").catch(() => about);
  if (about.user && !now.user) location.replace(signInPath());
}

/** Asks again how old the listings are. After a failure, the known time still holds. */
export async function refreshUpdated() {
  /** @type {About} */
  const now = await request("/api/about").catch(() => about);
  about.updated = now.updated ?? about.updated;
  // Streets that were turned off end at once. New ones need a reload, for the security policy.
  if (now.map.tiles !== about.map.tiles) setStreets(undefined);
}

/** @param {Streets | undefined} streets */
export function setStreets(streets) {
  if (streets?.tiles === about.map.tiles) return;
  Object.assign(about.map, { tiles: streets?.tiles, tiles_attribution: streets?.attribution });
  dispatchEvent(new Event("streetschange"));
}

export async function loadAccount() {
  about = await request("/api/about");
  if (!isGuest()) connect();
  if (about.members) addEventListener("disconnected", leaveIfSignedOut);
  redraw();
  // Browsing works without favourites. The saved page reports the error.
  if (about.alerts && about.user)
    firstLoad = addPendingFavourite()
      .finally(loadFavourites)
      .catch(() => {});
}

/** Adds the home that the visitor chose before signing in, possibly in another tab. */
async function addPendingFavourite() {
  const pending = JSON.parse(localStorage.getItem(PENDING_KEY) ?? "null");
  if (pending?.until > Date.now()) await request(favouritePath(pending.id), { method: "PUT" });
  localStorage.removeItem(PENDING_KEY);
}

/** @param {string} id */
const favouritePath = (id) => `/api/account/favourites/${encodeURIComponent(id)}`;

export async function loadFavourites() {
  const number = ++requested;
  /** @type {{favourites: import("./homes.js").Item[]}} */
  const page = await request("/api/account/favourites");
  // A slow response must not undo a later one.
  if (number < applied) return favourites;
  applied = number;
  homes = byHome(page.favourites);
  favourites = [...new Set(homes.values())].map(({ ids }) => ids[0]);
  hasLoadedFavourites = true;
  redraw();
  return favourites;
}

/** @param {string} id */
export async function toggleFavourite(id) {
  if (!about.user) {
    try {
      // A URL parameter would let a link from another site add a favourite.
      localStorage.setItem(PENDING_KEY, JSON.stringify({ id, until: Date.now() + PENDING_MS }));
    } catch {
      // Signing in works even if the browser blocks storage.
    }
    return navigate(signInPath());
  }
  const home = homes.get(id);
  for (const item of home?.items ?? [{ id }])
    await request(favouritePath(item.id), { method: home ? "DELETE" : "PUT" });
  await loadFavourites();
}
