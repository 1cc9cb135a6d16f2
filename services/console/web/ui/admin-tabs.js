// The links between the administrator's pages.
import { about } from "../core/account.js";
import { html, nothing } from "../core/html.js";

const ADMIN_PAGES = { "/cluster": "Health", "/sources": "Sources" };
const FIRM_PAGES = { "/members": "Members", "/settings": "Settings" };

export const adminTabs =
  () => html`<div class="admin-tabs" role="navigation" aria-label="Administration">
  ${Object.entries(about.members ? { ...ADMIN_PAGES, ...FIRM_PAGES } : ADMIN_PAGES).map(
    ([path, label]) =>
      html`<a href=${path} aria-current=${path === location.pathname ? "page" : nothing}>${label}</a>`,
  )}</div>`;
