// The entry point and the client-side router. Each module in pages/ exports `show`.
import { about, isGuest, loadAccount } from "./core/account.js";
import { RequestError } from "./core/api.js";
import { html } from "./core/html.js";
import { navigate, query, remember, signInPath } from "./core/navigation.js";
import { Page } from "./core/page.js";
import { drawHeader } from "./ui/header.js";
import { fullPage } from "./ui/states.js";

/** @type {[RegExp, () => Promise<{show(page: Page, id: string): void}>][]} */
const ROUTES = [
  [/^\/$/, () => import("./pages/search.js")],
  [/^\/opportunities$/, () => import("./pages/opportunities.js")],
  [/^\/strategy$/, () => import("./pages/strategy.js")],
  [/^\/report\/([^/]+)$/, () => import("./pages/report.js")],
  [/^\/listing\/([^/]+)$/, () => import("./pages/listing.js")],
  [/^\/valuation\/([^/]+)$/, () => import("./pages/valuation.js")],
  [/^\/compare$/, () => import("./pages/compare.js")],
  [/^\/zip$/, () => import("./pages/markets.js")],
  [/^\/zip\/([^/]+)$/, () => import("./pages/market.js")],
  [/^\/home$/, () => import("./pages/home.js")],
  [/^\/saved$/, () => import("./pages/saved.js")],
  [/^\/sources$/, () => import("./pages/sources.js")],
  [/^\/members$/, () => import("./pages/members.js")],
  [/^\/settings$/, () => import("./pages/settings.js")],
  [/^\/sign-in$/, () => import("./pages/sign-in.js")],
  [/^\/cluster$/, () => import("./pages/operations.js")],
];

const main = /** @type {HTMLElement} */ (document.getElementById("page"));
const account = loadAccount();
/** @type {Page | undefined} */
let current;
let scrollTimer = 0;

/** @param {unknown} error */
function failure(error) {
  const reload = html`<button class="primary" @click=${() => location.reload()}>Reload</button>`;
  if (error instanceof RequestError && error.status === 401) {
    const remedy = html`Open this console through its authenticating proxy, or ask an administrator
      to start it with <code>--sign-in</code>.`;
    return fullPage("Credentials required", remedy, reload);
  }
  return fullPage("Cannot load this page", error instanceof Error ? error.message : "", reload);
}

/** Shows the texts that the operator has set for every page. */
function drawNotices() {
  for (const name of /** @type {const} */ (["notice", "disclaimer"])) {
    const element = /** @type {HTMLElement} */ (document.getElementById(name));
    element.textContent = about[name]?.trim() ?? "";
    element.hidden = !about[name];
  }
}

async function route() {
  const isFirst = !current;
  const scroll = history.state?.scroll ?? 0;
  clearTimeout(scrollTimer);
  current?.close();
  const page = new Page();
  current = page;
  drawHeader();
  try {
    const [pattern, load] = ROUTES.find(([pattern]) => pattern.test(location.pathname)) ?? [];
    const [module] = await Promise.all([load?.(), account]);
    if (page !== current) return;
    if (isGuest() && location.pathname !== "/sign-in" && !query().has("share"))
      return location.replace(signInPath());
    drawNotices();
    const home = html`<a class="button primary" href="/">Search homes</a>`;
    page.view = () => fullPage("Page not found", "Check the address, or start a new search.", home);
    module?.show(page, decodeURIComponent(pattern?.exec(location.pathname)?.[1] ?? ""));
  } catch (error) {
    if (page !== current) return;
    page.view = () => failure(error);
  }
  main.replaceChildren(page.root);
  page.draw();
  scrollTo(0, 0);
  if (!isFirst) main.focus({ preventScroll: true });
  await page.loaded();
  if (page === current && scroll && !scrollY) scrollTo(0, scroll);
}

document.addEventListener("click", (event) => {
  const link = event.target instanceof Element && event.target.closest("a");
  const hasModifier = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
  if (!link || hasModifier || event.defaultPrevented) return;
  if (link.origin !== location.origin || link.target) return;
  event.preventDefault();
  if (link.hash) document.getElementById(link.hash.slice(1))?.focus();
  else navigate(link.href);
});
addEventListener("scroll", () => {
  clearTimeout(scrollTimer);
  scrollTimer = setTimeout(() => remember({ scroll: scrollY }), 300);
});
addEventListener("popstate", route);
// A map fills the rest of the window, and the notice's height depends on how its text wraps.
new ResizeObserver(([{ target }]) => {
  const height = `${target.getBoundingClientRect().height}px`;
  document.documentElement.style.setProperty("--notice", height);
}).observe(/** @type {HTMLElement} */ (document.getElementById("notice")));
history.scrollRestoration = "manual";
route();
