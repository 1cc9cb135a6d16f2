// What a load would do with an uploaded file, next to the controls that change it.
import { number, plural, sentence, time } from "../core/format.js";
import { html, inputOf, nothing, redraw } from "../core/html.js";
import { withoutFlags } from "../core/load-advice.js";
import { storedKeys } from "../core/mapping.js";
import { costCoverage, ignoredCosts } from "../core/upload-costs.js";
import { select } from "./controls.js";
import { withCommands } from "./findings.js";
import { panel, statistics } from "./layout.js";
import { fieldsPanel, meaningsPanel, share } from "./mapping-form.js";
import { failure } from "./states.js";
import {
  absentControls,
  CHANGE_MESSAGES,
  changesView,
  olderConfirmation,
} from "./upload-changes.js";

/** @typedef {import("../core/uploader.js").Uploader} Uploader */

const CORE_FIELDS = Object.entries({
  zip: "ZIP",
  price: "Price",
  status: "Status",
  type: "Property type",
  beds: "Bedrooms",
  baths: "Bathrooms",
  area: "Living area",
  year: "Year built",
  address: "Address",
  coordinates: "Coordinates",
  photos: "Photos",
  modified: "Last modified",
});
const ENCODINGS = Object.entries({
  "": "Default",
  "utf-8": "UTF-8",
  "windows-1252": "Windows-1252",
  "utf-16le": "UTF-16 LE",
  "utf-16be": "UTF-16 BE",
});

/** The coverage has a panel of its own, and unknown statuses have a fuller warning. */
const REDUNDANT = /^listings with |^warning: cannot interpret "(Standard)?Status"/;

/** @param {string} message */
const reworded = (message) => withCommands(withoutFlags(message));

/** @param {Upload} upload */
export function messagesView({ messages, error, check }) {
  const columns = check?.columns ?? [];
  const aboutStatuses = columns
    .filter((one) => one.mapped_to?.includes("StandardStatus"))
    .map((one) => `warning: cannot interpret ${JSON.stringify(one.column)} `);
  const items = [...messages, ...ignoredCosts(columns)]
    .filter((text) => !aboutStatuses.some((start) => text.startsWith(start)))
    .filter((text) => !REDUNDANT.test(text) && !CHANGE_MESSAGES.test(text))
    .map((text) => text.replace(/^warning: (.*)/, (_, rest) => sentence(rest)))
    .map((text) => html`<li>${reworded(text)}</li>`);
  return html`${failure(error && reworded(sentence(error)))}
    ${items.length ? html`<ul class="load-messages warn" aria-label="Warnings">${items}</ul>` : nothing}`;
}

/** @param {DryRun} check */
const census = (check) =>
  statistics([
    ["Records", number(check.lines), check.deletes && `${number(check.deletes)} delete a listing`],
    ["On offer", number(check.offers), "Alerts may email these"],
    ["Past sales", number(check.sales), "Valuations need these"],
    ["Hidden", number(check.hidden_listings), "Stored, but not shown"],
    ["Superseded", number(check.stale), "A later version exists"],
    ["Rejected", number(check.rejected)],
  ]);

/** @param {DryRun} check */
function coveragePanel({ coverage, listings, columns }) {
  const core = CORE_FIELDS.map(([name, label]) => ({ label, count: coverage[name] }));
  const rows = [...core, ...costCoverage(columns)].map(
    ({ label, count }) =>
      html`<li>${label}<progress aria-hidden="true" value=${count / (listings || 1)}></progress><b>${share(count, listings)}</b></li>`,
  );
  return panel(
    "Coverage of core fields",
    html`<p class="muted">The share of ${plural(listings, "listing")} with a usable value. For the tax and the fee, an entry such as 0 counts too.</p><ul class="field-coverage">${rows}</ul>`,
  );
}

/** @type {(uploader: Uploader, upload: Upload) => unknown} */
const optionsPanel = (uploader, { options }) => {
  /** @param {Partial<Upload["options"]>} changes Another sheet or encoding has other columns. */
  const set = (changes) =>
    uploader.review((text) => ("sheet" in changes || "encoding" in changes ? null : text), changes);
  /** @type {(label: string, name: "sheet" | "time_zone" | "as_of", note: string) => unknown} */
  const input = (
    label,
    name,
    note,
  ) => html`<label>${label}<small>${note}</small><input .value=${options[name]}
    @change=${(/** @type {Event} */ event) => set({ [name]: inputOf(event).value.trim() })}></label>`;
  return panel(
    "File options",
    html`<div class="mapping-controls">
      <label>Encoding<small>A change suggests a new mapping.</small>
        ${select("Encoding", ENCODINGS, options.encoding, (encoding) => set({ encoding }))}</label>
      ${input("Excel sheet", "sheet", "A change suggests a new mapping.")}
      ${input("Time zone", "time_zone", "Such as America/Chicago.")}
      ${input("Exported at", "as_of", "Such as 2026-12-01T02:00:00Z.")}</div>
      <label class="check"><input type="checkbox" .checked=${options.overwrite}
        @change=${(/** @type {Event} */ event) => set({ overwrite: inputOf(event).checked })}>
        <span>Overwrite stored listings even with partial records or other homes</span></label>`,
  );
};

/** @type {(uploader: Uploader, mapping: string, isOpen: boolean) => unknown} */
const editor = (uploader, mapping, isOpen) => {
  /** @param {Event} event */
  const onInput = (event) => {
    uploader.draft = inputOf(event).value;
    redraw();
  };
  return panel(
    "Mapping file",
    html`<p class="muted">The choices above are lines of this file.</p>
      <details ?open=${isOpen}><summary>Edit the text</summary>
        <textarea class="mapping-text" aria-label="Mapping text" rows="18" wrap="off" spellcheck="false"
          .value=${uploader.draft ?? mapping} @input=${onInput}></textarea>
        <div class="row"><button @click=${() => uploader.review((text) => text)}>Apply and check</button>
          <button @click=${() => uploader.review(() => null)}>Suggest again</button></div></details>`,
  );
};

/** @type {(uploader: Uploader, upload: Upload) => unknown} */
const storedKeysButton = (uploader, { error }) => {
  const edit = storedKeys(error);
  if (!edit) return nothing;
  return html`<div class="row"><button @click=${() => uploader.review((text) => edit(text ?? ""))}>Use the stored IDs</button></div>`;
};

/** @type {(uploader: Uploader, uploads: Uploads, upload: Upload) => unknown} */
const earlierMappings = (uploader, { history, entries }, { id, mapping }) => {
  if (history[0]?.id === id)
    return html`<p class="notice">Records of this file are already stored. Changing the ID or its prefix adds new listings beside them.</p>`;
  if (!history.length) return nothing;
  const choices = history.map((load, at) => [
    `${at}`,
    `${load.name}, ${time(load.started * 1000)}`,
  ]);
  const used = history.findIndex((load) => load.mapping === mapping);
  const label = "Reuse an earlier mapping";
  // Files of offers and of sales can have the same columns, and differ only in such a constant.
  const constants = Object.entries(Object(entries?.constants)).map((pair) => pair.join(": "));
  const reuse = html`<p class="notice ${constants.length ? "warn" : ""}">This is the mapping of ${history[used]?.name}.
    ${constants.length ? `Check that what it assumes holds for this file too (${constants.join(", ")}).` : nothing}
    For another source, choose None and set an ID prefix.</p>`;
  return html`${used < 0 ? nothing : reuse}<label>${label}<small>Do so for a newer export of the same source, so that its listings keep their IDs.</small>
    ${select(label, [["-1", "None"], ...choices], `${used}`, (at) => uploader.review(() => history[+at]?.mapping ?? null))}</label>`;
};

/** @type {(uploader: Uploader, uploads: Uploads, upload: Upload) => unknown} */
const actions = (uploader, { records, revision }, { stage, check }) => {
  const count = check && !check.failed_check ? check.lines - check.rejected - check.stale : 0;
  let obstacle = count ? "" : "Nothing can be loaded: see the reason at the top.";
  if (check?.changes?.absent_excess && uploader.absentChoice() === "mark")
    obstacle = "Confirm that the export is complete.";
  if (uploader.draft !== undefined) obstacle = "Apply the edited text first.";
  if (stage === "checking" || uploader.pending)
    obstacle = `Checking… ${records ? plural(records, "record") : ""}`;
  const checked = check?.rejected
    ? `${plural(check.rejected, "record")} will be rejected.`
    : "The whole file has been checked.";
  const isOlder = !obstacle && check?.changes?.is_older;
  const isUnconfirmed = isOlder && uploader.confirmed !== revision;
  return html`<div class="upload-actions">${failure(uploader.error)}<p role="status">${obstacle || checked}</p>
    ${isOlder ? olderConfirmation(uploader, revision) : nothing}
    <button @click=${() => uploader.act("discard")}>Discard</button>
    <button class="primary" ?disabled=${!!(obstacle || isUnconfirmed)} @click=${() => uploader.act(isOlder ? "load_older" : "load")}>${obstacle ? "Load" : `Load ${plural(count, "record")}`}</button></div>`;
};

/** @type {(uploader: Uploader, uploads: Uploads, upload: Upload) => unknown} */
export const reviewView = (uploader, uploads, upload) => {
  const { name, check, mapping } = upload;
  const form = uploads.entries && { uploader, upload, entries: uploads.entries };
  // While another check runs, the count of absent offers is that of the previous one.
  const isChecked = upload.stage === "review" && !uploader.pending;
  const changes = html`${changesView(check, false)}
    ${isChecked ? absentControls(uploader, uploads.revision, check?.changes) : nothing}`;
  return html`<div class="stack">
    ${panel(
      `Review ${name}`,
      html`<p class="muted">Nothing changes until you choose Load.</p>
      ${messagesView(upload)}${storedKeysButton(uploader, upload)}${earlierMappings(uploader, uploads, upload)}`,
    )}
    ${check?.changes || check?.not_compared ? panel("What the load would change", changes) : nothing}
    ${check && census(check)}
    ${
      form &&
      html`<div class="upload-review">${fieldsPanel(form)}
      <div class="stack">${check && coveragePanel(check)}${meaningsPanel(form)}</div></div>`
    }
    ${optionsPanel(uploader, upload)}${mapping === null ? nothing : editor(uploader, mapping, !form)}
    ${actions(uploader, uploads, upload)}</div>`;
};
