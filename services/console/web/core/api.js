// Requests to the console.
import { sentence } from "./format.js";
import { query } from "./navigation.js";

/** The most listings that one request may return. */
export const BATCH_MAX = 100;
const TIMEOUT_MS = 35_000;

export class RequestError extends Error {
  /**
   * @param {string} message
   * @param {number} status The HTTP status, or 0 if there was no response.
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/**
 * Fetches JSON, or throws a `RequestError` with the server's explanation.
 * @template T
 * @param {string} path
 * @param {RequestInit} options
 * @returns {Promise<T>}
 */
export async function request(path, options = {}) {
  return (await exchange(path, options)).body;
}

/**
 * @param {string} path
 * @param {RequestInit} options
 */
async function exchange(path, options) {
  const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), options.signal ?? []].flat());
  const disconnected = () => {
    const outcome = options.method ? " The change may not have been saved." : "";
    throw new RequestError(`Cannot reach the server.${outcome}`, 0);
  };
  const headers = new Headers(options.headers);
  // On a site for members, a shared link is its reader's only credential.
  const share = query().get("share");
  if (share && path !== "/api/about") headers.set("Platbook-Share", encodeURIComponent(share));
  const response = await fetch(path, { ...options, headers, signal }).catch(disconnected);
  const text = await response.text().catch(disconnected);
  const isJson = response.headers.get("content-type")?.includes("json");
  const body = text && isJson ? JSON.parse(text) : null;
  if (response.status === 304 || (response.ok && (isJson || !text))) return { response, body };
  const detail = body?.detail ?? `unexpected response from the server (${response.status})`;
  throw new RequestError(sentence(detail).replace(/`(.*?)`/g, "“$1”"), response.status);
}

/**
 * Follows cursors until `count` results are read or there are no more.
 * @template {{cursor?: string}} T
 * @param {string} path A path with a query.
 * @param {number} count
 * @param {AbortSignal} signal
 * @returns {Promise<T[]>}
 */
export async function readPages(path, count, signal) {
  const pages = [];
  let cursor = "";
  for (let left = count; left > 0; left -= BATCH_MAX) {
    /** @type {T} */
    const page = await request(`${path}&limit=${Math.min(left, BATCH_MAX)}${cursor}`, { signal });
    pages.push(page);
    if (!page.cursor) break;
    cursor = `&cursor=${encodeURIComponent(page.cursor)}`;
  }
  return pages;
}

/**
 * Returns the cards of `ids` in order, with `null` for a deleted or hidden listing.
 * @param {string[]} ids
 * @param {AbortSignal} signal
 */
export async function readCards(ids, signal) {
  const cards = [];
  for (let start = 0; start < ids.length; start += BATCH_MAX) {
    const batch = ids.slice(start, start + BATCH_MAX).map(encodeURIComponent);
    /** @type {{listings: (Card | null)[]}} */
    const page = await request(`/api/listings?ids=${batch}`, { signal });
    cards.push(...page.listings);
  }
  return cards;
}

/** @type {(id: string, signal: AbortSignal) => Promise<Timeline>} */
export const readTimeline = (id, signal) =>
  request(`/api/timeline/${encodeURIComponent(id)}`, { signal });

/**
 * Returns a function that fetches JSON, and returns the same object for as long as it is unchanged.
 * @template T
 * @returns {(path: string, signal: AbortSignal) => Promise<T>}
 */
export function conditionalReader() {
  /** @type {{tag: string, value: T} | undefined} */
  let last;
  return async (path, signal) => {
    const known = last;
    const headers = known && { "If-None-Match": known.tag };
    const { response, body } = await exchange(path, {
      signal,
      headers,
      referrerPolicy: "no-referrer",
    });
    if (known && response.status === 304) return known.value;
    last = { tag: response.headers.get("etag") ?? "", value: body };
    return body;
  };
}
