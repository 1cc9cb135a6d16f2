// The dialog that turns the current filters into an email alert.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { ACTIVITY, caption, MINIMUMS } from "../core/filters.js";
import { html, nothing, redraw } from "../core/html.js";
import { navigate, query, setQuery, signInPath } from "../core/navigation.js";
import { TARGET_NAMES } from "../core/strategy.js";
import { PLANS } from "../core/terms.js";
import { checkbox } from "./controls.js";
import { openDialog } from "./dialog.js";
import { badge } from "./layout.js";
import { toast } from "./states.js";

const LOCATIONS = ["zip", "city", "bounds", "polygon", "near"];
/** @type {Record<string, string>} */
export const EVENTS = {
  new: "New listings",
  price: "Price cuts",
  status: "Status changes",
  opportunity: "Opportunities",
};
/** @type {Record<string, string>} */
export const FREQUENCIES = { instant: "Immediately", daily: "Daily", weekly: "Weekly" };

/** @param {string} name */
export const searchPath = (name) => `/api/account/searches/${encodeURIComponent(name)}`;

/** The `edit` parameter names the saved search that a page is changing. */
export const saveLabel = () => (query().has("edit") ? "Update search" : "Save search");

/**
 * @param {URLSearchParams} filters
 * @param {FormData} fields
 * @param {SavedSearch} [old]
 * @param {URLSearchParams} [terms]
 */
async function save(filters, fields, old, terms) {
  const name = `${fields.get("name")}`.trim();
  if (!fields.has("events")) throw new Error("Choose at least one kind of update.");
  // Only the comps service knows a home's earlier listings, and it judges the strategy.
  const isOfHome = filters.get("history") === "home";
  const conditions = [...filters].filter(([filter]) =>
    [...(isOfHome ? ACTIVITY : []), ...TARGET_NAMES].includes(filter),
  );
  const strategy = new URLSearchParams([...(terms ?? []), ...conditions]);
  const isValued = terms || fields.getAll("events").includes("opportunity");
  const names = [...filters.keys()].filter(
    (filter) =>
      filter !== "history" && !strategy.has(filter) && (isValued || !MINIMUMS.includes(filter)),
  );
  const body = JSON.stringify({
    ...Object.fromEntries(names.map((filter) => [filter, filters.getAll(filter)])),
    strategy: `${strategy}` || undefined,
    email: fields.get("email") ?? undefined,
    when: fields.get("when"),
    events: fields.getAll("events"),
    time_zone: old?.time_zone ?? Intl.DateTimeFormat().resolvedOptions().timeZone,
    hour: old?.hour,
    quiet: old?.quiet,
    paused: old?.paused,
  });
  const headers = name === old?.name ? undefined : { "If-None-Match": "*" };
  await request(searchPath(name), { method: "PUT", headers, body }).catch((error) => {
    throw error.status === 412 ? new Error(`You already have a search named “${name}”.`) : error;
  });
  if (old && name !== old.name) await request(searchPath(old.name), { method: "DELETE" });
  setQuery({ edit: null }, true);
  redraw();
  toast(html`Search saved. <a href="/saved">View saved searches</a>`);
}

/**
 * @param {URLSearchParams} filters
 * @param {{events: string[], omitted: string[], mapArea: Maybe<string>, terms?: URLSearchParams}} options
 *   `omitted` names the conditions that an alert cannot apply. `mapArea` is the location if `filters`
 *   has none. `terms` are those of a strategy.
 */
export async function saveSearch(filters, { events, omitted, mapArea, terms }) {
  if (!LOCATIONS.some((name) => filters.has(name))) {
    if (!mapArea)
      return toast("Add a city or ZIP, or choose an area on the map, to save this search.");
    filters.set("bounds", mapArea);
  }
  if (!about.user) {
    setQuery({ save: "1", bounds: filters.get("bounds") }, true);
    return navigate(signInPath());
  }
  /** @type {Maybe<{searches: SavedSearch[]}>} */
  const saved = query().has("edit")
    ? await request("/api/account/searches").catch(toast)
    : { searches: [] };
  if (!saved) return;
  const old = saved.searches.find(({ name }) => name === query().get("edit"));
  // The search page has no controls for the conditions of opportunities, so they stay as they are.
  if (old && !terms && !events.includes("opportunity"))
    for (const name of MINIMUMS)
      for (const value of [old[name] ?? []].flat()) filters.append(name, `${value}`);
  const captions = [...filters].map(caption);
  const nameParts = [...filters].filter(([name]) => !MINIMUMS.includes(name)).map(caption);
  if (terms) for (const list of [captions, nameParts]) list.unshift(PLANS[`${terms.get("plan")}`]);
  const kinds = Object.entries(EVENTS).filter(([event]) => event !== "opportunity" || about.comps);
  const recipient = about.sign_in
    ? html`<p class="note">Emails go to ${about.email ?? "your verified address"}.</p>`
    : html`<label>Email <input name="email" type="email" autocomplete="email" value=${old?.email ?? ""} required></label>`;
  const lacksTarget = terms && !TARGET_NAMES.some((name) => filters.has(name));
  openDialog({
    title: saveLabel(),
    action: "Save",
    submit: (fields) => save(filters, fields, old, terms),
    body: html`<div class="badges">${captions.map((text) => badge(text))}</div>
      ${omitted.length ? html`<p class="notice warn">Emails will not be filtered by: ${omitted.join(", ")}.</p>` : nothing}
      ${lacksTarget ? html`<p class="notice warn">This strategy has no target, so emails cover every home, whatever it earns or costs. Set one under “Your numbers”, such as a minimum profit.</p>` : nothing}
      <label>Name <input name="name" required maxlength="60" pattern=".*[^ .].*"
        value=${old?.name ?? nameParts.slice(0, 3).join(", ").slice(0, 60)}></label>
      <fieldset><legend>Email me about</legend><div class="checks">
        ${kinds.map(([event, label]) => checkbox("events", event, label, (old?.events ?? events).includes(event)))}
      </div></fieldset>
      <label>Frequency <select name="when">
        ${Object.entries(FREQUENCIES).map(([key, text]) => html`<option value=${key} ?selected=${key === old?.when}>${text}</option>`)}
      </select></label>${recipient}`,
  });
}

/**
 * Reopens the dialog if the visitor had to sign in first.
 * @param {import("../core/page.js").Page} page
 * @param {() => void} open
 */
export async function resumeSaving(page, open) {
  if (!query().has("save")) return;
  setQuery({ save: null }, true);
  await page.loaded();
  if (about.user && !page.signal.aborted) open();
}
