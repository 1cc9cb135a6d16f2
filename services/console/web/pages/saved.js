// The user's favourites, saved searches, emails and account.
import { about, favourites, loadFavourites, toggleFavourite } from "../core/account.js";
import { readCards, request } from "../core/api.js";
import { entries, homeEntries, loadEntries, setEntry } from "../core/entries.js";
import { readEstimates } from "../core/estimates.js";
import { ACTIVITY, caption, isFilter, MINIMUMS } from "../core/filters.js";
import { joined, money, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath, valuationPath } from "../core/navigation.js";
import { sharedLinks } from "../core/shares.js";
import { PLANS } from "../core/terms.js";
import { followValues } from "../core/values.js";
import { card, title } from "../ui/card.js";
import { openDialog } from "../ui/dialog.js";
import { editFavouritesAlert } from "../ui/favourites-alert.js";
import { badge, panel } from "../ui/layout.js";
import { verdict } from "../ui/offer-result.js";
import { EVENTS, FREQUENCIES, searchPath } from "../ui/save-search.js";
import { linksPanel } from "../ui/shares.js";
import { empty, fullPage, loaded, notEnabled, signInButton, toast } from "../ui/states.js";

const POLL_MS = 5000;
const AREAS = ["bounds", "polygon", "near"];
/** @type {[EntryKind, string][]} */
const OWN = [
  ["valuations", "Valuations"],
  ["notes", "Notes"],
  ["dismissals", "Dismissed"],
];

/** @param {SavedSearch} search */
function filtersOf(search) {
  const filters = new URLSearchParams();
  for (const [name, value] of Object.entries(search).filter(([name]) => isFilter(name))) {
    for (const one of AREAS.includes(name) ? [value] : [value].flat())
      filters.append(name, `${one}`);
  }
  const strategy = new URLSearchParams(search.strategy);
  for (const [name, value] of strategy) if (isFilter(name)) filters.append(name, value);
  if (ACTIVITY.some((name) => strategy.has(name))) filters.set("history", "home");
  return filters;
}

/** @param {SavedSearch} search */
function delivery({ ended, undeliverable, confirmed, paused, when }) {
  if (paused) return badge("Paused");
  if (ended) return badge("Unsubscribed");
  if (undeliverable) return badge(`Undeliverable: ${undeliverable}`, "bad");
  return confirmed ? badge(FREQUENCIES[when], "good") : badge("Awaiting confirmation", "warn");
}

/** @type {(search: SavedSearch) => string} The page that shows what a search matches. */
const pageOf = (search) => {
  const linked = filtersOf(search);
  if (search.strategy) {
    for (const [name, value] of new URLSearchParams(search.strategy)) linked.set(name, value);
    if (!linked.has("plan")) return `/opportunities?${linked}`;
    for (const name of ["level", "confidence", "kind", "min_discount"]) linked.delete(name);
    return `/strategy?${linked}`;
  }
  if (`${search.events}` === "opportunity" && !linked.has("market") && !search.keywords)
    return `/opportunities?${linked}`;
  for (const name of MINIMUMS) linked.delete(name);
  /** @param {string} keyword */
  const typed = (keyword) => {
    const phrases = keyword
      .replace(/^-/, "")
      .split("|")
      .map((phrase) => `"${phrase}"`);
    return keyword[0] === "-" ? `-${phrases.join(" -")}` : phrases.join(" or ");
  };
  if (search.keywords) linked.set("q", search.keywords.map(typed).join(" "));
  return `/?${linked}`;
};

/** @type {(search: SavedSearch, onChanged: () => unknown) => unknown} */
const searchView = (search, onChanged) => {
  const { user, name, created, confirmed, ended, undeliverable, next_digest, ...fields } = search;
  const filters = filtersOf(search);
  for (const keyword of search.keywords ?? []) filters.append("keywords", keyword);
  const plan = new URLSearchParams(search.strategy).get("plan");
  const remove = () =>
    openDialog({
      title: "Delete this search?",
      body: html`<p>You will no longer get emails for “${name}”.</p>`,
      action: "Delete",
      isDestructive: true,
      submit: () => request(searchPath(name), { method: "DELETE" }).then(onChanged),
    });
  const change = html`<button aria-label="Edit ${name}" @click=${() => editFavouritesAlert(onChanged, name, { ...fields, paused: search.paused || ended })}>Edit</button>`;
  const label = search.paused || ended ? "Resume" : "Pause";
  const body = JSON.stringify({ ...fields, paused: label === "Pause" });
  const toggle = () => request(searchPath(name), { method: "PUT", body }).then(onChanged, toast);
  const edit = html`<a class="button" aria-label="Edit ${name}" href="${pageOf(search)}&${new URLSearchParams({ edit: name })}">Edit</a>
    <button aria-label="Delete ${name}" @click=${remove}>Delete</button>`;
  return html`<div class="entry"><div class="stack">
      <p class="row">${search.favourites ? html`<b>${name}</b>` : html`<a href=${pageOf(search)}><b>${name}</b></a>`}${delivery(search)}</p>
      <div class="badges">${plan ? badge(PLANS[plan]) : nothing}${[...filters].map((filter) => badge(caption(filter)))}</div>
      <p class="note">${joined([...search.events.map((event) => EVENTS[event]), search.email])}</p></div>
    <div class="row"><button aria-label="${label} ${name}" @click=${toggle}>${label}</button>${search.favourites ? change : edit}</div></div>`;
};

/** @param {Maybe<Estimate>} valuation */
function figures(valuation) {
  if (!valuation) return nothing;
  const { edited, offer } = valuation;
  return html`<p>${edited ? "Edited value" : "Market value"} <b>${money((edited ?? valuation).value?.price)}</b></p>
    ${offer?.figures ? verdict(offer) : nothing}`;
}

/** @type {(id: string, homes: Map<string, Card | null>) => string} */
const nameOf = (id, homes) => {
  const home = homes.get(id);
  return home ? title(home) : `Listing ${id}`;
};

/** @type {(kind: EntryKind, homes: Map<string, Card | null>) => unknown} */
const entriesView = (kind, homes) => {
  const all = homeEntries(kind).sort((a, b) => b.updated - a.updated);
  return all.map(({ id, text, updated }) => {
    const home = homes.get(id);
    const name = nameOf(id, homes);
    return html`<div class="entry"><div class="stack"><a href=${(kind === "valuations" ? valuationPath : listingPath)(id)}>${name}</a>
        ${kind === "valuations" ? figures(home?.valuation) : html`<p class="remarks">${text}</p>`}<p class="note">${time(updated)}</p></div>
      <button aria-label="Remove ${name} from ${kind}" @click=${() => setEntry(kind, id, null).catch(toast)}>Remove</button></div>`;
  });
};

/** @param {Map<string, Card | null>} homes */
function ownWork(homes) {
  const panels = OWN.filter(([kind]) => entries[kind].size).map(([kind, label]) =>
    panel(label, entriesView(kind, homes)),
  );
  const none = empty(
    "No valuations, notes or dismissals yet",
    "They appear here as you work through homes.",
  );
  return html`${panels.length ? html`<div class="own-work">${panels}</div>` : none}
    ${linksPanel(sharedLinks(), (id) => nameOf(id, homes))}`;
}

/** @param {Email} email */
const emailView = ({ subject, at, to, result, text, withheld }) => html`<details class="email">
  <summary>${subject} <small>${joined([time(at), to, result !== "sent" && result])}</small></summary>
  ${text ? html`<p class="remarks">${text}</p>` : html`<p class="note">${withheld ? "This email showed a home or an address that is no longer public." : "The text of this email is not shown here."}</p>`}</details>`;

/**
 * @param {{id: string, home: Card | null}[]} all
 * @param {(homes: Card[]) => Card[]} addValues
 */
function favouritesView(all, addValues) {
  const valued = addValues(all.flatMap(({ home }) => home ?? []));
  const items = all
    .filter(({ id }) => favourites.includes(id))
    .map(({ id, home }) =>
      home
        ? card(valued.find((one) => one.id === home.id) ?? home)
        : html`<div class="card"><b>No longer listed</b><p class="note">Listing ${id}</p>
        <button @click=${() => toggleFavourite(id).catch(toast)}>Remove</button></div>`,
    );
  return items.length
    ? html`<div class="cards">${items}</div>`
    : empty("No favourites yet", "Select the heart on a home to follow its price and status here.");
}

/** @param {string} [path] The resource to delete first. */
async function signOut(path) {
  if (path) await request(path, { method: "DELETE" });
  try {
    await request("/auth/session", { method: "DELETE" });
    location.assign("/");
  } catch (error) {
    // The console removes the cookie even if it cannot revoke the session.
    /** @type {About} */
    const now = await request("/api/about").catch(() => about);
    if (now.user) throw error;
    location.assign("/sign-in?unrevoked");
  }
}

function accountView() {
  const remove = () =>
    openDialog({
      title: "Delete your account?",
      body: html`<p>This permanently deletes your saved searches, favourites, notes, dismissals, valuations, shared links and email history.</p>`,
      action: "Delete permanently",
      isDestructive: true,
      submit: () => signOut("/api/account"),
    });
  return html`<p>${about.email ? `Signed in as ${about.email}` : "Signed in without a verified email address"}</p>
    <div class="row"><button @click=${() => signOut().catch(toast)}>Sign out</button>
      <button @click=${() => signOut("/api/account/sessions").catch(toast)}>Sign out everywhere</button>
      <button class="danger" @click=${remove}>Delete account</button></div>`;
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.alerts || !about.user) {
    const invitation =
      "Sign in to keep favourites and get emails about new listings and price cuts.";
    page.view = () =>
      about.alerts
        ? fullPage("Saved", invitation, signInButton())
        : notEnabled("Saved", "--alerts");
    return;
  }
  /** @type {import("../core/page.js").Resource<{searches: SavedSearch[]}>} */
  const saved = page.load((signal) => request("/api/account/searches", { signal }), {
    pollMs: POLL_MS,
  });
  /** @type {import("../core/page.js").Resource<{mails: Email[]}>} */
  const emails = page.load((signal) => request("/api/account/mails", { signal }), {
    pollMs: POLL_MS,
  });
  const homes = page.load(
    async (signal) => {
      const ids = await loadFavourites();
      return (await readCards(ids, signal)).map((home, at) => ({ id: ids[at], home }));
    },
    { live: true },
  );

  const annotated = page.load(async (signal) => {
    await loadEntries("visits", ...OWN.map(([kind]) => kind));
    const shared = sharedLinks().map(({ listing }) => listing);
    const ids = [
      ...new Set([...OWN.flatMap(([kind]) => homeEntries(kind).map(({ id }) => id)), ...shared]),
    ];
    const valued = about.comps ? homeEntries("valuations").map(({ id }) => id) : [];
    // The notes stay readable while valuations are unavailable.
    const estimates = await readEstimates(valued, signal).catch(() => null);
    const cards = await readCards(ids, signal);
    return new Map(
      cards.map((home, at) => [ids[at], home && { ...home, valuation: estimates?.get(home.id) }]),
    );
  });

  const addValues = followValues(page);
  page.topics = () => ({ ids: favourites });
  page.view = () => {
    const searchList = loaded(saved, ({ searches }) =>
      searches.length
        ? searches.map((search) => searchView(search, () => saved.reload()))
        : empty("No saved searches", "Run a search, then select “Save search”."),
    );
    const emailList = loaded(emails, ({ mails }) =>
      mails.length
        ? mails.map(emailView)
        : empty("No emails yet", "Alerts from the last 30 days appear here."),
    );
    const isFollowed = saved.value?.searches.some((search) => search.favourites) ?? true;
    const follow = html`<button @click=${() => editFavouritesAlert(() => saved.reload())}>Email me changes</button>`;
    return html`<div class="container stack">
      <div class="heading"><h1>Saved</h1>${about.comps ? html`<a class="button" href="/home">Value a home</a>` : nothing}</div>
      <div class="columns">${panel("Searches", searchList)}${panel("Recent emails", emailList)}</div>
      <div class="heading"><h2>Favourites <small>(your shortlist)</small></h2>${isFollowed ? nothing : follow}</div>
      ${loaded(homes, (all) => favouritesView(all, addValues))}
      ${loaded(annotated, ownWork)}
      ${about.sign_in ? panel("Account", accountView()) : nothing}</div>`;
  };
}
