// A valuation of one's own. Its URL holds every edit, so a link shares it and nothing else.
import { about } from "../core/account.js";
import { readCards } from "../core/api.js";
import { entries, loadEntries, setEntry } from "../core/entries.js";
import {
  COSTS,
  changeEdits,
  currentEdits,
  excluding,
  readValuation,
  withEdits,
} from "../core/estimates.js";
import { joined, time } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { listingPath, valuationPath } from "../core/navigation.js";
import { facts, locality, price, title } from "../ui/card.js";
import { comparables } from "../ui/comparables.js";
import { chip, select } from "../ui/controls.js";
import { openDialog } from "../ui/dialog.js";
import { panel } from "../ui/layout.js";
import { offer } from "../ui/offer.js";
import { fullPage, loaded, notEnabled, toast } from "../ui/states.js";
import { whenSignedIn } from "../ui/triage.js";
import { summary } from "../ui/valuation.js";
import { addComparables, correctFacts, editCaption, LIMITS } from "../ui/valuation-edits.js";

/** @param {string} id */
function share(id) {
  const link = location.origin + withEdits(valuationPath(id), currentEdits(id));
  const byHand = () => Promise.reject(new Error("Select the link and copy it."));
  openDialog({
    title: "Share this valuation",
    action: "Copy link",
    body: html`<label>Link <input readonly value=${link}></label>
      <p class="note">The link has your edits and costs, but not your notes. Its figures follow the latest sales,
        and a reader sees only the listings that they are allowed to see.</p>`,
    submit: () =>
      navigator.clipboard?.writeText(link).then(() => toast("Link copied."), byHand) ?? byHand(),
  });
}

/** @param {Card} home */
function header(home) {
  const edits = currentEdits(home.id);
  const isSaved = entries.valuations.get(home.id)?.text === `${edits}`;
  const save = whenSignedIn(() =>
    setEntry("valuations", home.id, { text: `${edits}` }).catch(toast),
  );
  return html`<div class="listing-header"><div class="stack"><h1>Valuation of ${title(home)}</h1>
      <p class="row muted"><span>${joined([locality(home), facts(home), home.listing.ListOfficeName])}</span>
        <a class="screen" href=${withEdits(listingPath(home.id), edits)}>View the listing</a></p>
      <p class="note paper">Prepared with Platbook on ${time(Date.now())}</p></div>
    <div class="stack"><p>${price(home)} <small>${home.listing.Price?.label === "Asking price" ? "Asking price" : ""}</small></p>
      <div class="row screen"><button @click=${() => print()}>Print</button><button @click=${() => share(home.id)}>Share</button>
        ${about.alerts ? html`<button class="primary" ?disabled=${isSaved} @click=${save}>${isSaved ? "Saved" : "Save valuation"}</button>` : nothing}
      </div></div></div>`;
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
  const own = page.load(() => loadEntries("valuations"));
  const homes = page.load(
    async (signal) => {
      await own.loaded;
      const ids = [id, ...edits().getAll("include"), ...edits().getAll("exclude")];
      return new Map((await readCards(ids, signal)).map((home, at) => [ids[at], home]));
    },
    { live: true },
  );
  const valuation = page.load(
    (signal) => own.loaded.then(() => readValuation(id, signal, edits())),
    { live: true, lags: true },
  );

  /** @type {import("../ui/valuation-edits.js").Apply} */
  const edit = async (changes) => {
    changeEdits(id, changes);
    await Promise.all([valuation.reload(), homes.reload()]);
  };
  /** @type {import("../ui/valuation-edits.js").Apply} A refused edit is undone, and its dialog shows why. */
  const tryEdit = async (changes) => {
    const before = location.href;
    await edit(changes);
    const { error } = valuation;
    if (!error) return;
    history.replaceState(null, "", before);
    valuation.reload();
    throw error;
  };
  /** @type {import("../ui/controls.js").Update} */
  const changeCosts = (changes) => {
    changeEdits(id, changes);
    page.draw();
  };

  /** @param {Valuation} found */
  function view(found) {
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
      return panel("Estimate", html`${summary(found)}${edits().size ? tools : nothing}`, correct);
    return html`<div class="columns">${panel("Estimate", summary(found), correct)}${panel("Offer", offer(found, edits(), changeCosts))}</div>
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

  page.topics = () => ({ ids: [id] });
  page.view = () =>
    html`<div class="container stack" aria-busy=${valuation.isLoading}>${loaded(homes, (found) => {
      const home = found.get(id);
      if (!home)
        return fullPage(
          "Home not available",
          "It is no longer listed, or you do not have access to it.",
        );
      const chips = [...edits()].filter(([name]) => !COSTS.includes(name)).map(editChip);
      return html`${header(home)}${loaded(own, () => nothing)}<div class="chips">${chips}</div>${loaded(valuation, view)}`;
    })}</div>`;
}
