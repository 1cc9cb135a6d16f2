// The steps of an upload: choosing a file, reviewing it, and loading it.
import { joined, number, percent, plural } from "../core/format.js";
import { html, inputOf, nothing, repeat } from "../core/html.js";
import { panel } from "./layout.js";
import { failure } from "./states.js";
import { changesView } from "./upload-changes.js";
import { messagesView, reviewView } from "./upload-review.js";

/** @typedef {import("../core/uploader.js").Uploader} Uploader */

/** @param {LoadReport} report The counts of a resumed load omit what was superseded before. */
export const loadSummary = ({ lines, rejected, stale, resumed_behind: resumed }) =>
  joined([
    resumed
      ? `Finished ${plural(lines, "record")} after an interruption`
      : `Loaded ${number(lines - rejected - stale)} of ${plural(lines, "record")}`,
    rejected && `${number(rejected)} rejected`,
    stale && `${resumed ? "at least " : ""}${number(stale)} superseded`,
  ]);

/** @type {(text: string, share?: number) => unknown} */
const progress = (text, share) =>
  html`<progress aria-label="Progress" value=${share ?? nothing}></progress><p>${text}</p>`;

/** @type {(uploader: Uploader, unfinished: Upload | null) => unknown} */
const chooser = (uploader, unfinished) => {
  /** @param {Event} event */
  const onChange = (event) => {
    const input = inputOf(event);
    if (input.files?.length) uploader.send(input.files[0]);
    // Choosing the same file again must fire the event again.
    input.value = "";
  };
  return html`<p>Export listings from your MLS or a spreadsheet. Include past sales, because valuations
      are based on them. You will see how the file is read before anything is stored.</p>
    ${unfinished && html`<p class="notice warn">The upload of ${unfinished.name} has not finished. Choosing a file replaces it.</p>`}
    <label>Listings file<small>CSV, TSV, Excel (.xlsx), JSON, GeoJSON or RETS, also compressed with gzip or zstd.</small>
      <input type="file" @change=${onChange}></label>`;
};

/** @type {(uploader: Uploader, upload: Upload) => unknown} */
const ending = (uploader, upload) => {
  const { result, error } = upload;
  const summary = result
    ? loadSummary(result)
    : "The load has stopped. The records that it has stored so far remain";
  return html`<p class="notice ${result && !error ? "good" : "warn"}" role="status">${summary}.</p>
    ${changesView(result, true)}
    ${messagesView(result?.rejected ? { ...upload, error: null } : upload)}<div class="row">
    ${result ? html`<a class="button primary" href="/">Search homes</a>` : html`<button class="primary" @click=${() => uploader.act("load")}>Resume</button>`}
    ${result?.rejected ? html`<a class="button" href="/api/operations/upload/rejects" target="_self">Download the rejections</a>` : nothing}
    <button @click=${() => uploader.review((text) => text)}>Correct the mapping</button>
    <button @click=${() => uploader.act("discard")}>${result ? "Done" : "Discard"}</button></div>`;
};

/** @type {(uploader: Uploader, uploads: Uploads | null) => unknown} */
export const uploadView = (uploader, uploads) => {
  /** @type {(title: string, body: unknown, actions?: unknown) => unknown} */
  const step = (title, body, actions) =>
    panel(title, html`${failure(uploader.error)}${body}`, actions);
  if (!uploads)
    return step(
      "Load a file",
      html`<p>Run <code>platbook load FILE</code>, or start the console with <code>--uploads DIR</code> to upload files here.</p>`,
    );
  const { upload, records } = uploads;
  if (upload && uploader.sent !== undefined) {
    const share = uploader.sent / upload.bytes;
    return step(
      `Uploading ${upload.name}`,
      progress(`${percent(share)} sent. Leaving this page cancels the upload.`, share),
    );
  }
  switch (upload?.stage) {
    case undefined:
    case "receiving":
      return step("Upload a file", chooser(uploader, upload));
    case "suggesting": {
      const discard = html`<button @click=${() => uploader.act("discard")}>Discard</button>`;
      return step(
        `Reading ${upload.name}`,
        progress(`${plural(records, "record")} so far.`),
        discard,
      );
    }
    case "checking":
    case "review":
      // After a failed edit, new controls show the mapping again instead of the lost choice.
      return repeat([uploader.failures], String, () => reviewView(uploader, uploads, upload));
    case "loading": {
      const total = upload.check?.lines || 1;
      const text = `${number(records)} of ${plural(total, "record")}. The load continues if you leave this page.`;
      const stop = html`<button @click=${() => uploader.act("stop")}>Stop</button>`;
      return step(`Loading ${upload.name}`, progress(text, records / total), stop);
    }
    case "stopped":
    case "loaded":
      return step(upload.name, ending(uploader, upload));
  }
};
