// Findings and quarantined messages, which the operations and sources pages both show.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { joined, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { openDialog } from "./dialog.js";
import { table } from "./layout.js";
import { toast } from "./states.js";

/** @param {string} text A sentence whose commands are enclosed in backticks. */
export const withCommands = (text) =>
  text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** @param {Finding[]} findings */
export const findingList = (findings) =>
  findings.length
    ? html`<ul class="findings">${findings.map(
        ({ cause, detail, remedy }) => html`<li><strong>${cause}.</strong> ${withCommands(remedy)}
          ${detail ? html`<small>${detail}</small>` : nothing}</li>`,
      )}</ul>`
    : nothing;

/** @param {string} id */
function retryButton(id) {
  if (!about.operate) return html`<code>platbook quarantine retry</code>`;
  const path = `/api/operations/quarantine/${encodeURIComponent(id)}/retry`;
  const confirm = () =>
    openDialog({
      title: "Retry this message?",
      body: html`<p>Message <code>${id}</code> will be applied if it is now valid.</p>`,
      action: "Retry",
      submit: () => request(path, { method: "POST" }).then(() => toast("Message retried.")),
    });
  return html`<button aria-label="Retry ${id}" @click=${confirm}>Retry</button>`;
}

/** @param {Quarantine} quarantine */
export function quarantineView({ items, more }) {
  if (!items.length && !more) return html`<p class="muted">No quarantined messages.</p>`;
  const rows = items.map(({ message_id: id, listing_id: listing, quarantined, code, detail }) => [
    html`${id}<p class="note">${code}: ${detail}</p>
      <p class="note">${joined([listing && `Listing ${listing}`, time(quarantined)])}</p>`,
    retryButton(id),
  ]);
  return html`${table(["Message", "Action"], rows)}
    ${more ? html`<p class="note">For the rest, run <code>platbook quarantine list</code>.</p>` : nothing}`;
}
