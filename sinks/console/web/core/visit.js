// Decides which opportunities are new since the user's last visit.
//
// The user's record is the newest flag that a visit displayed, so no two clocks are compared. A tab
// keeps the record that it started with, so that opening a home does not clear the marks.
import { about } from "./account.js";
import { entries, setEntry } from "./entries.js";

const PAGE = "opportunities";
/** After this long away from the list, a tab starts a new visit. */
const PAUSE_MS = 30 * 60_000;

/** @type {{seen: number, active: number} | null | undefined} */
let visit;
let recorded = 0;

/**
 * Records that the list shows flags up to the time `newest`, and returns the last visit's record.
 * On a first visit, only later arrivals are new.
 * @param {number} newest
 */
export function recordVisit(newest) {
  const hasAccount = about.alerts && about.user;
  const key = `visit-${about.user}`;
  let stored = Number(entries.visits.get(PAGE)?.text ?? 0);
  try {
    if (!hasAccount) stored = Number(localStorage.getItem(key));
    visit ??= JSON.parse(sessionStorage.getItem(key) ?? "null");
    const seen = visit && Date.now() - visit.active < PAUSE_MS ? visit.seen : stored;
    visit = { seen: seen || newest, active: Date.now() };
    sessionStorage.setItem(key, JSON.stringify(visit));
    if (!hasAccount && newest > stored) localStorage.setItem(key, `${newest}`);
  } catch {
    // If the browser blocks storage, the visit lasts until the page is reloaded.
    visit ??= { seen: stored || newest, active: Date.now() };
  }
  if (hasAccount && newest > Math.max(stored, recorded)) {
    recorded = newest;
    // A lost record only marks the same homes as new again.
    setEntry("visits", PAGE, { text: `${newest}` }).catch(() => {});
  }
  return visit.seen;
}
