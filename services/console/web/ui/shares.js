// Sharing a report, and the list of links that can be revoked.
import { about } from "../core/account.js";
import { hasAccount, hasEntries } from "../core/entries.js";
import { withEdits } from "../core/estimates.js";
import { time } from "../core/format.js";
import { html, nothing, redraw } from "../core/html.js";
import { reportPath } from "../core/navigation.js";
import { createLink, linkUrl, revokeLink } from "../core/shares.js";
import { TERMS } from "../core/terms.js";
import { openDialog } from "./dialog.js";
import { badge, panel } from "./layout.js";
import { toast } from "./states.js";

/** @typedef {import("../core/shares.js").StoredLink} StoredLink */

/** @param {string} edits */
const includesCosts = (edits) => TERMS.some((name) => new URLSearchParams(edits).has(name));

/** @param {string} edits A link without sections opens the whole valuation. */
const includesRepair = (edits) => {
  const sections = new URLSearchParams(edits).get("sections")?.split(",") ?? ["repair"];
  return sections.includes("repair") || sections.includes("offer");
};

/** @type {(url: string, edits: string, lifetime: string) => void} */
const showLink = (url, edits, lifetime) => {
  const hasCosts = includesCosts(edits);
  const byHand = () => Promise.reject(new Error("Select the link and copy it."));
  openDialog({
    title: "Share this report",
    action: "Copy link",
    body: html`<label>Link <input readonly value=${url}></label><p>${lifetime}</p>
      <p class="notice ${hasCosts ? "warn" : ""}">It ${hasCosts ? "includes" : "leaves out"} your costs, profit and maximum offer.</p>
      ${includesRepair(edits) ? html`<p class="notice warn">It reveals the value after repair, if the home has one.</p>` : nothing}
      <p class="note">The link has your edits, but not your account or notes. Its figures follow the latest
        sales, and a reader sees only the listings that they are allowed to see.</p>`,
    submit: () =>
      navigator.clipboard?.writeText(url).then(() => toast("Link copied."), byHand) ?? byHand(),
  });
};

/** @param {import("../core/shares.js").Link} link */
const showRevocable = (link) =>
  showLink(
    linkUrl(link),
    link.edits,
    `${about.members ? "Anyone with this link can read the valuation without being a member. " : ""}It works until you revoke it, on this page or under Saved.`,
  );

/** @type {(id: string, edits: URLSearchParams) => Promise<void>} */
export const shareReport = async (id, edits) => {
  if (hasAccount() && hasEntries("visits")) {
    showRevocable(await createLink(id, edits));
    redraw();
    return;
  }
  const cause = hasAccount() ? "your account is unavailable" : "you have no account here";
  const url = location.origin + withEdits(reportPath(id), edits);
  showLink(url, `${edits}`, `This link cannot be revoked, because ${cause}.`);
};

/** @type {(links: StoredLink[], nameOf: (listing: string) => string) => unknown} */
export const linksPanel = (links, nameOf) => {
  /** @param {StoredLink} link */
  const entry = (link) => {
    const name = nameOf(link.listing);
    const hasCosts = includesCosts(link.edits);
    const content = `${hasCosts ? "With" : "Without"} your costs and profit`;
    const label = hasCosts ? `${name}, ${content.toLowerCase()}` : name;
    const revoke = () => revokeLink(link).then(() => toast("The link no longer works."), toast);
    return html`<div class="entry"><div class="stack"><a href=${linkUrl(link)}>${name}</a>
        <p class="note">${badge(content, hasCosts ? "warn" : "")}
          ${!hasCosts && includesRepair(link.edits) ? badge("With the value after repair", "warn") : nothing} Shared on ${time(link.created)}</p></div>
      <div class="row"><button aria-label="Copy ${label}" @click=${() => showRevocable(link)}>Copy</button>
        <button aria-label="Revoke ${label}" @click=${revoke}>Revoke</button></div></div>`;
  };
  return links.length
    ? html`<div class="screen">${panel("Shared links", links.map(entry))}</div>`
    : nothing;
};
