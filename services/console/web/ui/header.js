// The site header: navigation, the state of the live connection, and the account.
import { about, isGuest, refreshUpdated } from "../core/account.js";
import { compared, comparePath } from "../core/comparison.js";
import { ago, duration, time } from "../core/format.js";
import { html, nothing, render } from "../core/html.js";
import { connection, staleSince } from "../core/live.js";
import { signInPath } from "../core/navigation.js";
import { icon } from "./icons.js";

const REFRESH_MS = 60_000;
/** A weekly export is overdue after this time. */
const OVERDUE_MS = 8 * 86_400_000;

/** @type {(href: string, label: string, name: import("./icons.js").Icon, count?: number) => unknown} */
const link = (href, label, name, count) => {
  const isCurrent = href.split(/[/?]/)[1] === location.pathname.split("/")[1];
  return html`<a href=${href} aria-current=${isCurrent ? "page" : nothing}>
    ${icon(name)}<span>${label}</span>${count ? html`<b class="count">${count}</b>` : nothing}</a>`;
};

function account() {
  if (!about.sign_in) return nothing;
  if (about.user) {
    const initial = (about.email ?? "A").charAt(0).toUpperCase();
    return html`<a class="avatar" href="/saved" aria-label="Account ${about.email}">${initial}</a>`;
  }
  // The query may have changed since the header was drawn.
  /** @param {Event} event */
  const update = (event) =>
    /** @type {Element} */ (event.target).setAttribute("href", signInPath());
  return html`<a class="button" href=${signInPath()} @click=${update}>Sign in</a>`;
}

/** A live connection does not make the listings current, so this shows their age. */
function age() {
  const { updated } = about;
  if (!updated) return html`<span class="live unknown">Connected</span>`;
  const tone = Date.now() - updated > OVERDUE_MS ? "overdue" : "";
  return html`<span class="live ${tone}" title="The listings were last updated on ${time(updated)}"><span>Updated </span>${ago(updated)}</span>`;
}

const guestControls = () => html`<div class="header-end">${account()}</div>`;

const controls = () => html`
  <nav aria-label="Main">
    ${link("/", "Search", "search")}
    ${about.comps ? link("/opportunities", "Opportunities", "tag") : nothing}
    ${about.comps ? link("/strategy", "Strategy", "percent") : nothing}
    ${link("/zip", "Markets", "chart")}
    ${link(comparePath(), "Compare", "compare", compared.length)}
    ${about.alerts ? link("/saved", "Saved", "heart") : nothing}
  </nav>
  <div class="header-end">
    ${connection === "live" ? age() : nothing}
    ${connection === "stale" ? html`<span class="badge warn">Stale: ${duration((Date.now() - staleSince) / 1000)} old</span>` : nothing}
    ${about.administrator ? link("/cluster", "Operations", "pulse") : nothing}
    ${account()}
  </div>
  ${connection === "stale" ? html`<p class="offline" role="alert">Listings are not being updated, and some pages may not load.</p>` : nothing}
  ${
    connection === "disconnected"
      ? html`<p class="offline" role="alert">Disconnected. Data may be out of date. Reconnecting…</p>`
      : nothing
  }`;

export function drawHeader() {
  const view = html`<a class="brand" href="/"><img src="/icon.svg" alt="">Platbook</a>
    ${about ? (isGuest() ? guestControls : controls)() : nothing}`;
  render(view, /** @type {HTMLElement} */ (document.getElementById("header")));
}

const refresh = () =>
  connection === "live" && !document.hidden && refreshUpdated().then(drawHeader);

addEventListener("redraw", drawHeader);
addEventListener("listingsloaded", refresh);
document.addEventListener("visibilitychange", refresh);
setInterval(refresh, REFRESH_MS);
setInterval(() => connection === "stale" && drawHeader(), 1000);
