// What a load changes in the stored listings, in its review and in its result.
import { MISSING, number, plural } from "../core/format.js";
import { html, inputOf, nothing, redraw } from "../core/html.js";
import { statistics } from "./layout.js";

/** @typedef {import("../core/uploader.js").Uploader} Uploader */

/** The command's own sentences about the figures that are shown here. */
export const CHANGE_MESSAGES =
  /^changes: |^warning: (the input (looks older|reopens)|\d+ stored offers? \w+ absent)/;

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

/** @param {LoadChanges} changes */
const absentNotice = ({ absent, absent_examples: examples, absent_unknown: reason }) => {
  if (reason)
    return html`<p class="muted">Offers that have left the export are not counted, as ${aboutFile(reason)}.</p>`;
  if (!absent) return nothing;
  const links = examples.map(
    (id, at) =>
      html`${at ? ", " : ""}<a href="/listing/${encodeURIComponent(id)}" target="_blank">${id}</a>`,
  );
  return html`<p class="notice warn">${plural(absent, "stored offer")} ${absent === 1 ? "is" : "are"} absent from
    this file (${links}${absent > examples.length ? ", …" : ""}). A load leaves such homes on the market.</p>`;
};

/** @type {(report: LoadReport | null, isLoaded: boolean) => unknown} */
export const changesView = (report, isLoaded) => {
  if (report?.not_compared)
    return html`<p class="notice">The file was not compared with the stored listings, as ${aboutFile(report.not_compared)}.</p>`;
  const changes = report?.changes;
  if (!changes) return nothing;
  const figures = statistics([
    ["New", number(changes.new), "Not stored before"],
    ["Cheaper", number(changes.cheaper), "A lower asking price"],
    ["Sold", number(changes.sold), "Newly closed"],
    ["Reopened", number(changes.reopened), "Had left the market"],
    [
      "Absent",
      changes.absent === null ? MISSING : number(changes.absent),
      "Offers that the file lacks",
    ],
  ]);
  return html`<div class="stack upload-changes">${figures}
    ${report.resumed_behind ? html`<p class="muted">These counts omit the records before the interruption.</p>` : nothing}
    ${ageNotice(changes, isLoaded)}${absentNotice(changes)}</div>`;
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
