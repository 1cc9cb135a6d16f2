// Decides which opportunities are new: those that were flagged after the user's first visit, and
// that have not been on their screen.
//
// The first visit records the newest flag at that time, so no two clocks are compared. A home stays
// marked for the rest of the visit that displays it, so that the list does not change under the user.
import { about } from "./account.js";
import { entries, hasAccount, hasEntries, setEntry } from "./entries.js";
import { HOMES_MAX, hashesIn, hashOf, planAddition } from "./seen.js";
import { browserStorage, tabStorage } from "./storage.js";

const BASELINE_ID = "opportunities";
const RECORD_PREFIX = "seen-";
/** After this long away from the list, a tab starts a new visit. */
const PAUSE_MS = 30 * 60_000;
/** Homes that scroll into view within this time are stored together. */
const BATCH_MS = 500;

/** @type {number | undefined} Flags up to this time are not new. */
let baseline;
/** @type {Set<string>} The hashes of the homes that have been displayed. */
let seen = new Set();
/** @type {Set<string>} Those that this visit displayed first. */
let recent = new Set();
/** @type {Set<string>} Those that are not stored yet. */
const unsaved = new Set();
let saving = Promise.resolve();

/** @param {string} name */
const key = (name) => `${name}-${about.user}`;
const records = () => [...entries.visits.values()].filter(({ id }) => id.startsWith(RECORD_PREFIX));
const localHashes = () => hashesIn(browserStorage.get(key("seen")) ?? "");
const keepVisit = () => tabStorage.set(key("recent"), `${Date.now()} ${[...recent].join("")}`);

export const isVisitKnown = () => baseline !== undefined;

/** @type {(id: string, flaggedAt: Maybe<number>) => boolean} */
export const isUnseen = (id, flaggedAt) =>
  (flaggedAt ?? 0) > (baseline ?? Infinity) && (recent.has(hashOf(id)) || !seen.has(hashOf(id)));

/**
 * Starts or continues a visit to a list whose newest flag has the time `newest`.
 * @param {number} newest
 */
export function continueVisit(newest) {
  if (!hasEntries("visits")) return;
  const stored = hasAccount()
    ? entries.visits.get(BASELINE_ID)?.text
    : browserStorage.get(key("visit"));
  baseline = stored == null ? (baseline ?? newest) : Number(stored);
  if (stored == null && !hasAccount()) browserStorage.set(key("visit"), `${baseline}`);
  // After a failure, the next poll tries again.
  else if (stored == null) setEntry("visits", BASELINE_ID, { text: `${baseline}` }).catch(() => {});
  const hashes = hasAccount() ? records().flatMap(({ text }) => hashesIn(text)) : localHashes();
  seen = new Set([...hashes, ...unsaved]);
  const [active, displayed = ""] = tabStorage.get(key("recent"))?.split(" ") ?? [];
  recent = new Set(Date.now() - Number(active) < PAUSE_MS ? hashesIn(displayed) : []);
  if (!document.hidden) keepVisit();
}

async function save() {
  const hashes = [...unsaved];
  if (!hashes.length) return;
  if (hasAccount()) {
    const { write, remove } = planAddition(records(), hashes);
    for (const text of write)
      await setEntry("visits", RECORD_PREFIX + Math.random().toString(36).slice(2), { text });
    for (const id of remove) await setEntry("visits", id, null);
  } else {
    browserStorage.set(key("seen"), [...localHashes(), ...hashes].slice(-HOMES_MAX).join(""));
  }
  for (const hash of hashes) unsaved.delete(hash);
}

function flush() {
  // A failed write is repeated with the next batch. If none follows, its homes are new once more.
  saving = saving.then(save).catch(() => {});
}

/**
 * Records the homes that come into view. Returns the function to call with the list's rows whenever
 * it has been drawn.
 * @param {AbortSignal} signal
 * @returns {(rows: Iterable<Element>) => void}
 */
export function recordDisplayed(signal) {
  /** @type {Set<string>} These wait here while it is unknown whether they were seen before. */
  const displayed = new Set();
  let timer = 0;
  /** @param {IntersectionObserverEntry[]} changes */
  const onChange = (changes) => {
    for (const { target, intersectionRatio } of changes)
      if (intersectionRatio >= 0.5) displayed.add(hashOf(`${target.getAttribute("data-home")}`));
    if (!isVisitKnown()) return;
    const first = [...displayed].filter((hash) => !seen.has(hash));
    displayed.clear();
    if (!first.length) return;
    for (const hash of first) for (const set of [seen, recent, unsaved]) set.add(hash);
    keepVisit();
    clearTimeout(timer);
    timer = setTimeout(flush, BATCH_MS);
  };
  const observer = new IntersectionObserver(onChange, { threshold: 0.5 });
  document.addEventListener("visibilitychange", flush, { signal });
  signal.addEventListener("abort", () => observer.disconnect());
  return (rows) => {
    // A table reuses its rows for other homes, which causes no change of intersection.
    observer.disconnect();
    if (!signal.aborted) for (const row of rows) observer.observe(row);
  };
}
