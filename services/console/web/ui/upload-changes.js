// What a load changes in the stored listings, in its review and in its result.
import { MISSING, number, plural, sentence } from "../core/format.js";
import { html, inputOf, nothing, redraw } from "../core/html.js";
import { statistics } from "./layout.js";

/** @typedef {import("../core/uploader.js").Uploader} Uploader */

/** The command's own sentences about the figures that are shown here. */
export const CHANGE_MESSAGES =
  /^changes: |^warning: (the input (looks older|reopens|does not cover)|\d+ stored offers? \w+ absent)/;

/** @param {string} clause The command speaks of its input. */
const aboutFile = (clause) => clause.replace("the input", "the file");

/** @type {(changes: LoadChanges, isLoaded: boolean) => unknown} */
const ageNotice = ({ is_older: isOlder, erased_sales: sales }, isLoaded) => {
  if (!isOlder && !sales) return nothing;
  const verdict = isOlder ? "looks" : "may be";
  const undone = sales ? `reopen ${plural(sales, "sold home")}` : "undo later changes";
  const text = isLoaded
    ? `This file ${verdict} older than the listings that it replaced. To undo that, load the latest export again.`
    : `This file ${verdict} older than the stored listings. Loading it would ${undone}, and alerts may email homes as back on the market.`;
  return html`<p class="notice warn">${text}</p>`;
};

/** @type {(changes: LoadChanges, isLoaded: boolean) => string} */
const absentOutcome = ({ absent_obstacle: obstacle, marked_absent: marked }, isLoaded) => {
  if (marked)
    return `${plural(marked, "home")} ${marked === 1 ? "was" : "were"} taken off the market.`;
  if (obstacle) return `Such homes stay on the market, as ${aboutFile(obstacle)}.`;
  return `Such homes stay on the market${isLoaded ? "" : ", unless you choose otherwise"}.`;
};

/** @type {(changes: LoadChanges, isLoaded: boolean) => unknown} */
const absentNotice = (changes, isLoaded) => {
  const { absent, absent_examples: examples, absent_unknown: reason } = changes;
  if (reason)
    return html`<p class="muted">Offers that have left the export are not counted, as ${aboutFile(reason)}.</p>`;
  if (!absent) return nothing;
  const links = examples.map(
    (id, at) =>
      html`${at ? ", " : ""}<a href="/listing/${encodeURIComponent(id)}" target="_blank">${id}</a>`,
  );
  return html`<p class="notice ${changes.marked_absent ? "" : "warn"}"><span>${plural(absent, "stored offer")} ${absent === 1 ? "is" : "are"} absent from
    this file (${links}${absent > examples.length ? ", …" : ""}). ${absentOutcome(changes, isLoaded)}</span></p>`;
};

/** @type {(report: LoadReport | null, isLoaded: boolean) => unknown} */
export const changesView = (report, isLoaded) => {
  if (report?.not_compared)
    return html`<p class="notice">The file was not compared with the stored listings, as ${aboutFile(report.not_compared)}.</p>`;
  const changes = report?.changes;
  if (!changes) return nothing;
  /** @type {[string, string, string][]} */
  const rises = changes.price_rises
    ? [["Price rises", number(changes.price_rises), "A higher asking price"]]
    : [];
  const figures = statistics([
    ["New", number(changes.new), "Not stored before"],
    ["Cheaper", number(changes.cheaper), "A lower asking price"],
    ["Sold", number(changes.sold), "Newly closed"],
    ["Reopened", number(changes.reopened), "Had left the market"],
    ...rises,
    [
      "Absent",
      changes.absent === null ? MISSING : number(changes.absent),
      "Offers that the file lacks",
    ],
  ]);
  return html`<div class="stack upload-changes">${figures}
    ${report.resumed_behind ? html`<p class="muted">These counts omit the records before the interruption.</p>` : nothing}
    ${ageNotice(changes, isLoaded)}${absentNotice(changes, isLoaded)}
    ${changes.not_covered ? html`<p class="muted">${sentence(aboutFile(changes.not_covered))}</p>` : nothing}</div>`;
};

/**
 * Asks for the confirmation of an older file. It holds only for the revision that was reviewed.
 * @type {(uploader: Uploader, revision: number) => unknown}
 */
export const olderConfirmation = (uploader, revision) => {
  /** @param {Event} event */
  const onChange = (event) => {
    uploader.confirmed = inputOf(event).checked ? revision : undefined;
    redraw();
  };
  return html`<label class="check"><input type="checkbox" .checked=${uploader.confirmed === revision} @change=${onChange}>
    <span>Load this older file anyway</span></label>`;
};

/**
 * Offers to take the absent homes off the market. Suspiciously many need a second confirmation.
 * @type {(uploader: Uploader, revision: number, changes: LoadChanges | undefined) => unknown}
 */
export const absentControls = (uploader, revision, changes) => {
  if (!changes?.absent || changes.absent_obstacle) return nothing;
  const choice = uploader.absentChoice();
  /** @type {(label: string, own: "mark" | "mark_confirmed", fallback?: "mark") => unknown} */
  const box = (label, own, fallback) => {
    /** @param {Event} event */
    const onChange = (event) => {
      const next = inputOf(event).checked ? own : fallback;
      uploader.absent = next && { revision, choice: next };
      redraw();
    };
    return html`<label class="check"><input type="checkbox" .checked=${choice === own || choice === "mark_confirmed"} @change=${onChange}>
      <span>${label}</span></label>`;
  };
  const excess = choice && changes.absent_excess && sentence(aboutFile(changes.absent_excess));
  return html`${box(`Take ${plural(changes.absent, "absent home")} off the market`, "mark")}
    <p class="note">They keep their pages and price histories, their followers are told, and they return with the next file that has them.</p>
    ${excess ? html`<p class="notice warn">${excess}</p>${box("This export is complete", "mark_confirmed", "mark")}` : nothing}`;
};
