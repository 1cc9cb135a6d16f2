// The warning about the periods in which the warehouse has missed changes.
import { date } from "../core/format.js";
import { html, nothing } from "../core/html.js";

const PERIODS_MAX = 3;

/** @param {HistoryGap} gap */
function period({ from, until }) {
  if (from == null) return until == null ? "at an unknown time" : `before ${date(until)}`;
  if (until == null) return `after ${date(from)}`;
  return date(from) === date(until) ? `on ${date(from)}` : `from ${date(from)} to ${date(until)}`;
}

/** @param {(HistoryGap[] | undefined)[]} lists The gaps of each ZIP or home that is shown. */
export function gapNotice(lists) {
  const periods = [...new Set(lists.flatMap((gaps) => gaps ?? []).map(period))];
  if (!periods.length) return nothing;
  const named = periods.slice(-PERIODS_MAX).join(" and ");
  const more = periods.length > PERIODS_MAX ? ", and at other times" : "";
  return html`<p class="notice warn">The history has a gap ${named}${more}, so some changes may be missing.</p>`;
}
