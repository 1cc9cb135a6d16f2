// Where the listings come from: uploads, the freshness of each source, and what is held back.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { duration, joined, number, plural, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { Uploader } from "../core/uploader.js";
import { adminTabs } from "../ui/admin-tabs.js";
import { findingList, quarantineView } from "../ui/findings.js";
import { badge, panel, table } from "../ui/layout.js";
import { failure, fullPage, loaded, signInButton } from "../ui/states.js";
import { loadSummary, uploadView } from "../ui/upload.js";

const POLL_MS = 3000;
const TIMEOUT_MS = 6000;
/** @type {Record<Feed["activity"], [label: string, tone: string]>} */
const ACTIVITIES = {
  unknown: ["Not responding", "bad"],
  failing: ["Needs attention", "bad"],
  standby: ["Standing by", ""],
  copying: ["Making the first copy", "warn"],
  running: ["Running", "good"],
};

/** @type {(feed: Feed, now: number) => string} */
const freshness = ({ activity, is_queue: isQueue, updated }, now) => {
  if (updated) return `Last ${isQueue ? "message" : "poll"} ${duration(now - updated)} ago`;
  if (activity === "unknown" || activity === "standby") return "Unknown";
  return isQueue ? "No message since it started" : "No complete poll yet";
};

/** @param {Sources} sources */
function feedsView({ feeds, at }) {
  if (!feeds) return html`<p class="muted">Checking…</p>`;
  if (!feeds.length)
    return html`<p>No feed is monitored. A feed keeps the listings current without further uploads:</p>
      <ul class="findings"><li><strong>From your MLS.</strong> Ask it for access to its RESO Web API, and start
        <code>platbook serve</code> with <code>--pull URL</code>.</li>
      <li><strong>From an SQS queue.</strong> Start it with <code>--queue URL</code>.</li></ul>
      <p class="note">If you run the services separately, name each feed in the console’s <code>--monitor</code>.</p>`;
  const rows = feeds.map((feed) => [
    html`${feed.name}<p class="note">${feed.is_queue ? "Queue" : "RESO Web API"}</p>`,
    badge(...ACTIVITIES[feed.activity]),
    joined([freshness(feed, at), feed.waiting && `${number(feed.waiting)} waiting`]),
    joined([
      feed.rejected === null ? "Unknown" : `${plural(feed.rejected, "message")} since it started`,
      feed.withheld_deletes && `${plural(feed.withheld_deletes, "delete")} awaiting consent`,
    ]),
  ]);
  return html`${table(["Source", "State", "Freshness", "Held back"], rows)}
    ${findingList(feeds.flatMap((feed) => feed.findings))}`;
}

/** @param {Sources} sources */
const heldBackView = ({ quarantine }) =>
  quarantine &&
  html`<p>A message that cannot be applied waits in the quarantine, and its listing may be out of date.</p>
    ${"error" in quarantine ? failure(`Cannot read the quarantine: ${quarantine.error}`) : quarantineView(quarantine)}`;

/** @param {Maybe<Uploads>} uploads */
function filesPanel(uploads) {
  const rows = uploads?.history.map(({ name, started, result }) => [
    html`${name}<p class="note">${time(started * 1000)}</p>`,
    result ? loadSummary(result) : badge("Not finished", "warn"),
  ]);
  return rows?.length ? panel("Uploaded files", table(["File", "Result"], rows)) : nothing;
}

const welcome = () => html`<div class="notice"><span><strong>There are no listings yet.</strong>
  Start with a file, or connect a feed. If this server replaces a lost one, restore its backup instead.</span></div>`;

const photosNote = () =>
  about.members && !about.photos
    ? html`<p class="note">The photos that listings link to are not shown. Turn them on under <a href="/settings">Settings</a>.</p>`
    : nothing;

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.administrator) {
    const reason = "Only administrators can add listings.";
    page.view = () => fullPage("Sources", reason, about.user ? nothing : signInButton());
    return;
  }
  /** @type {(signal: AbortSignal) => Promise<Sources>} */
  const read = (signal) =>
    request("/api/operations/sources", {
      signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]),
    });
  const sources = page.load(read, { pollMs: POLL_MS });
  const uploader = new Uploader(page);
  /** @param {Sources} found An earlier "Running" must not stay on the screen. */
  const view = (found) =>
    sources.error
      ? nothing
      : html`${panel("Feeds", feedsView(found))}${panel("Held-back messages", heldBackView(found))}`;
  page.view = () => html`<div class="container stack sources-page"><h1>Sources</h1>${adminTabs()}
    ${sources.value?.has_listings === false && !uploader.state.value?.upload ? welcome() : nothing}
    ${loaded(uploader.state, (uploads) => uploadView(uploader, uploads))}${photosNote()}
    ${loaded(sources, view)}${filesPanel(uploader.state.value)}</div>`;
}
