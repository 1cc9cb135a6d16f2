// Live updates. Browsers limit the connections per host, so all tabs share one event stream, which
// the tab that holds a Web Lock reads. Without Web Locks, each tab opens its own stream.
import { redraw } from "./html.js";

/**
 * @typedef {{ids?: string[], zips?: string[]}} Topics
 * @typedef {{kind: "watch", tab: string, topics: Topics}
 *   | {kind: "changed", ids?: string[], tabs?: string[]}
 *   | {kind: "state", state: typeof connection, since?: number}
 *   | {kind: "elected"}} Message
 */

const RETRY_MS_MIN = 1000;
const RETRY_MS_MAX = 10_000;
/** The server sends a heartbeat every 15 seconds. */
const SILENCE_MS_MAX = 35_000;
/** Proxies limit the length of a URL. Listings that do not fit refresh with each heartbeat. */
const QUERY_LENGTH_MAX = 7000;
const TOPICS_MAX = 1000;

/** @type {"connecting" | "live" | "stale" | "disconnected"} */
export let connection = "connecting";
/** While the connection is stale, the time up to which the data is complete. */
export let staleSince = 0;

const channel = navigator.locks ? new BroadcastChannel("live-updates") : null;
const tab = Math.random().toString(36).slice(2);
/** @type {Topics} */
let topics = {};
/** @type {Map<string, Topics> | undefined} The topics of every tab, if this one reads the stream. */
let tabs;
/** @type {Set<string>} The tabs that may have missed a change, and refresh once the stream opens. */
const behind = new Set();
/** @type {EventSource[]} The newest stream is last. Older ones stay open until it connects. */
const streams = [];
let timer = 0;
let watchdog = 0;
let retryMs = RETRY_MS_MIN;

/**
 * Sets the listings whose changes dispatch `listingschange` in this tab.
 * @param {Topics} wanted
 */
export function watch({ ids = [], zips = [] }) {
  const isCovered = ids.every((id) => topics.ids?.includes(id)) && `${zips}` === `${topics.zips}`;
  if (isCovered) return;
  topics = { ids, zips };
  send({ kind: "watch", tab, topics });
}

/** @param {Message} message */
function send(message) {
  channel?.postMessage(message);
  receive(message);
}

/** @param {Message} message */
function receive(message) {
  if (message.kind === "changed") {
    const isWatched =
      topics.zips?.length || topics.ids?.some((id) => message.ids?.includes(id) ?? true);
    if (isWatched && (message.tabs?.includes(tab) ?? true))
      dispatchEvent(new Event("listingschange"));
  } else if (message.kind === "state") {
    if (message.state === "disconnected") dispatchEvent(new Event("disconnected"));
    if (connection === message.state) return;
    connection = message.state;
    staleSince = message.since ?? 0;
    redraw();
  } else if (message.kind === "elected") {
    send({ kind: "watch", tab, topics });
  } else if (tabs) {
    if (message.topics.ids) tabs.set(message.tab, message.topics);
    else tabs.delete(message.tab);
    behind.add(message.tab);
    schedule(20);
  }
}

/** @param {number} delayMs */
function schedule(delayMs) {
  clearTimeout(timer);
  timer = setTimeout(open, delayMs);
}

function disconnect() {
  for (const stream of streams.splice(0)) stream.close();
  for (const other of tabs?.keys() ?? []) behind.add(other);
  send({ kind: "state", state: "disconnected" });
  schedule(retryMs * (1 + Math.random()));
  retryMs = Math.min(retryMs * 2, RETRY_MS_MAX);
}

function expectEvent() {
  clearTimeout(watchdog);
  watchdog = setTimeout(disconnect, SILENCE_MS_MAX);
}

function open() {
  const all = [...(tabs?.values() ?? [])];
  const wanted = new Set([
    ...all.flatMap(({ zips = [] }) => zips.map((zip) => `zip=${encodeURIComponent(zip)}`)),
    ...all.flatMap(({ ids = [] }) => ids.map((id) => `id=${encodeURIComponent(id)}`)),
  ]);
  const pairs = [...wanted].slice(0, TOPICS_MAX);
  while (pairs.join("&").length > QUERY_LENGTH_MAX) pairs.pop();
  const isPartial = pairs.length < wanted.size;
  const waiting = [...behind];
  const openedBy = timer;
  const stream = new EventSource(`/api/live?${pairs.join("&")}`);
  for (const superseded of streams.splice(1, Infinity, stream)) superseded.close();
  expectEvent();
  stream.onerror = disconnect;
  stream.onopen = () => {
    for (const older of streams.splice(0, streams.indexOf(stream))) older.close();
    retryMs = RETRY_MS_MIN;
    if (timer === openedBy) behind.clear();
    send({ kind: "state", state: "live" });
    send({ kind: "changed", tabs: waiting });
  };
  stream.addEventListener("stale", (event) => {
    expectEvent();
    send({ kind: "state", state: "stale", since: Date.now() - JSON.parse(event.data).age_ms });
  });
  stream.addEventListener("fresh", () => {
    expectEvent();
    send({ kind: "state", state: "live" });
    send({ kind: "changed" });
  });
  for (const name of ["message", "everything", "heartbeat"]) {
    stream.addEventListener(name, (event) => {
      expectEvent();
      if (isPartial) send({ kind: "changed" });
      else if (name !== "heartbeat") send({ kind: "changed", ids: JSON.parse(event.data).ids });
    });
  }
}

function lead() {
  tabs = new Map();
  send({ kind: "elected" });
  // The lock is held until the tab closes.
  return new Promise(() => {});
}

/** Starts the stream, or joins the tab that has it. */
export function connect() {
  addEventListener("pagehide", () => channel?.postMessage({ kind: "watch", tab, topics: {} }));
  addEventListener("pageshow", (event) => event.persisted && send({ kind: "watch", tab, topics }));
  addEventListener("online", () => tabs && schedule(0));
  channel?.addEventListener("message", (event) => receive(event.data));
  if (channel) navigator.locks.request(channel.name, lead);
  else lead();
}
