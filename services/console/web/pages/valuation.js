// A valuation of one's own. Its URL holds every edit, or the token of a link that holds them.
import { about, isGuest } from "../core/account.js";
import { readCards } from "../core/api.js";
import { offerDefaults } from "../core/defaults.js";
import { unavailableStatus } from "../core/doubts.js";
import { entries, hasEntries, loadEntries, setEntry } from "../core/entries.js";
import {
  changeEdits,
  currentEdits,
  excluding,
  openSharedLink,
  readValuation,
  statedQuery,
  withEdits,
} from "../core/estimates.js";
import { joined, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath, query, reportPath } from "../core/navigation.js";
import { termsOf, withDefaults } from "../core/offer.js";
import { holdTerms, reportQuery, sectionsOf } from "../core/report.js";
import { sharedLinks } from "../core/shares.js";
import { TERMS } from "../core/terms.js";
import { facts, locality, price, status, title } from "../ui/card.js";
import { comparables } from "../ui/comparables.js";
import { chip, select } from "../ui/controls.js";
import { badge, panel } from "../ui/layout.js";
import { OfferForm } from "../ui/offer.js";
import { offerResult, verdict } from "../ui/offer-result.js";
import { renovationPanel } from "../ui/renovation.js";
import { linksPanel } from "../ui/shares.js";
import { fullPage, loaded, notEnabled, ownDataNotice, toast } from "../ui/states.js";
import { whenSignedIn } from "../ui/triage.js";
import { summary } from "../ui/valuation.js";
import { addComparables, correctFacts, editCaption, LIMITS } from "../ui/valuation-edits.js";

const NOT_COMPARABLE =
  "Only a sale of another home in this market, from before the valuation date, can be added.";

/** @param {Card} home */
function header(home) {
  const edits = withDefaults(currentEdits(home.id), offerDefaults());
  const isSaved = entries.valuations.get(home.id)?.text === `${edits}`;
  const save = whenSignedIn(() =>
    setEntry("valuations", home.id, { text: `${edits}` }).catch(toast),
  );
  const report = withEdits(reportPath(home.id), reportQuery(edits, sectionsOf(edits), null));
  const controls = html`<div class="row screen"><a class="button" href=${report} @click=${() => holdTerms(home.id, termsOf(edits))}>Make a report</a>
        ${about.alerts ? html`<button class="primary" ?disabled=${isSaved || !hasEntries("valuations")} @click=${save}>${isSaved ? "Saved" : "Save valuation"}</button>` : nothing}</div>`;
  return html`<div class="listing-header"><div class="stack"><h1>Valuation of ${title(home)}</h1>
      <p class="row muted"><span>${joined([locality(home), facts(home), home.listing.ListOfficeName])}</span>
        <a class="screen" href=${withEdits(listingPath(home.id), edits)}>View the listing</a></p>
      <p class="note paper">Prepared with Platbook on ${time(Date.now())}</p></div>
    <div class="stack"><p class="basis">${unavailableStatus(home) ? status(home) : nothing} ${price(home)} <small>${home.listing.Price?.label === "Asking price" ? "Asking price" : ""}</small></p>
      ${isGuest() ? nothing : controls}</div></div>`;
}

/**
 * @param {import("../core/page.js").Page} page
 * @param {string} id
 */
export function show(page, id) {
  if (!about.comps) {
    page.view = () => notEnabled("Valuation", "--comps");
    return;
  }
  const edits = () => currentEdits(id);
  const own = page.load(() => loadEntries("valuations", "visits"));
  const link = page.load(async (signal) => {
    const isOpen = await openSharedLink(id, signal);
    // The link of a report opens only the report, so this page waits until it is replaced.
    if (isOpen && query().has("share") && statedQuery().has("sections"))
      await new Promise(() => location.replace(reportPath(id) + location.search));
    return isOpen;
  });
  const homes = page.load(
    async (signal) => {
      await link.available;
      const ids = [id, ...edits().getAll("include"), ...edits().getAll("exclude")];
      return new Map((await readCards(ids, signal)).map((home, at) => [ids[at], home]));
    },
    { live: true, after: own },
  );
  const valuation = page.load(
    async (signal) => {
      await link.available;
      const all = edits();
      for (const [name, value] of termsOf(all, offerDefaults())) all.set(name, value);
      return readValuation(id, signal, all);
    },
    { live: true, lags: true, after: own },
  );

  /** @type {import("../ui/valuation-edits.js").Apply} */
  const edit = async (changes) => {
    changeEdits(id, changes);
    await Promise.all([valuation.reload(), homes.reload()]);
  };
  const skipped = () =>
    valuation.value?.estimate == null ? 0 : (valuation.value.overrides?.unavailable ?? 0);
  /** @type {import("../ui/valuation-edits.js").Apply} A refused edit is undone, and its dialog shows why. */
  const tryEdit = async (changes) => {
    const before = location.href;
    const skippedBefore = skipped();
    await edit(changes);
    const error = valuation.error ?? (skipped() > skippedBefore && new Error(NOT_COMPARABLE));
    if (!error) return;
    history.replaceState(null, "", before);
    valuation.reload();
    homes.reload();
    throw error;
  };
  const offer = new OfferForm(edits, (changes) => {
    changeEdits(id, changes);
    valuation.reload();
  });

  /** @type {(found: Valuation, description: unknown) => unknown} */
  function view(found, description) {
    // A guest's only credential is the link, which an edit would remove from the URL.
    if (isGuest())
      return html`${panel("Market value", summary(found))}
        ${found.offer?.figures ? panel("Offer", offerResult(found, termsOf(edits(), offerDefaults()))) : nothing}
        ${found.estimate == null ? nothing : panel("Comparables", comparables(found, null))}`;
    const menus = Object.entries(LIMITS).map(([name, { label, values, text }]) => {
      const all = new Set([...values, ...edits().getAll(name).map(Number)]);
      const options = [
        ["", `Any ${label.toLowerCase()}`],
        ...[...all].map((value) => [`${value}`, text(value)]),
      ];
      return select(label, options, edits().get(name), (value) => edit({ [name]: value }));
    });
    const tools = html`<div class="row screen">${menus}
      <button @click=${() => addComparables(found, edits(), tryEdit)}>Add comparables</button></div>`;
    const correct = html`<button class="screen" @click=${() => correctFacts(found.facts, tryEdit)}>Correct the facts</button>`;
    if (found.estimate == null)
      return html`${panel("Market value", html`${summary(found)}${edits().size ? tools : nothing}`, correct)}
        ${found.inputs?.price ? offer.view(found) : nothing}${description}`;
    const decision = found.offer?.figures
      ? html`<div class="screen">${verdict(found.offer)}</div>`
      : nothing;
    return html`${panel("Market value", summary(found, { decision }), correct)}${offer.view(found)}
      ${renovationPanel(found)}${description}
      ${panel(
        "Comparables",
        comparables(found, (sale) => edit(excluding(id, sale))),
        tools,
      )}`;
  }

  /** @param {[string, string]} pair */
  const editChip = ([name, value]) =>
    chip(editCaption([name, value], homes.value), () =>
      edit({
        [name]: edits()
          .getAll(name)
          .filter((other) => other !== value),
      }),
    );

  /** @param {Map<string, Card | null>} found */
  function report(found) {
    const home = found.get(id);
    if (!home)
      return fullPage(
        "Home not available",
        "It is no longer listed, or you do not have access to it.",
      );
    const chips = [...edits()]
      .filter(([name]) => !TERMS.includes(name))
      .map((pair) => (isGuest() ? badge(editCaption(pair, found)) : editChip(pair)));
    const links = sharedLinks().filter(({ listing }) => listing === id);
    const { PublicRemarks: remarks } = home.listing;
    // No list of phrases finds every problem that the agent has disclosed.
    const description = remarks
      ? panel("Description", html`<p class="remarks muted">${remarks}</p>`)
      : nothing;
    const origin = query().has("share")
      ? html`<p class="notice screen">This shared valuation uses its author's edits and assumptions. Your changes do not alter the link.</p>`
      : nothing;
    return html`${header(home)}${origin}${ownDataNotice(own)}<div class="chips">${chips}</div>
      ${loaded(valuation, (found) => view(found, description))}${linksPanel(links, () => title(home))}`;
  }

  const revoked = () =>
    fullPage(
      "Link not available",
      "Its owner has revoked it, or you do not have access to the home.",
      html`<a class="button primary" href=${listingPath(id)}>View the listing</a>`,
    );
  page.topics = () => ({ ids: [id, ...edits().getAll("include")] });
  page.view = () => html`<div class="container stack" aria-busy=${valuation.isLoading}>
    ${loaded(link, (isOpen) => (isOpen ? loaded(homes, report) : revoked()))}</div>`;
}
