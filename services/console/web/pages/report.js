// A valuation to send to a seller or a partner. Its URL or its link holds every choice.
import { about, isGuest, setStreets } from "../core/account.js";
import { offerDefaults } from "../core/defaults.js";
import { loadEntries } from "../core/entries.js";
import {
  currentEdits,
  openSharedLink,
  readEdited,
  savedEdits,
  statedQuery,
} from "../core/estimates.js";
import { joined, MISSING, money, number, time } from "../core/format.js";
import { html, inputOf, nothing } from "../core/html.js";
import { query } from "../core/navigation.js";
import { termsOf } from "../core/offer.js";
import {
  AUTHOR_CHARS_MAX,
  heldTerms,
  holdTerms,
  reportQuery,
  SECTIONS,
  sectionsOf,
} from "../core/report.js";
import { sharedLinks } from "../core/shares.js";
import { PLANS, TERMS } from "../core/terms.js";
import { HomeMap } from "../map/map.js";
import { facts, listingLink, locality, picture, pinOf, price, status, title } from "../ui/card.js";
import { comparablePin, comparables } from "../ui/comparables.js";
import { checkbox } from "../ui/controls.js";
import { badge, panel, table } from "../ui/layout.js";
import { offerResult } from "../ui/offer-result.js";
import { linksPanel, shareReport } from "../ui/shares.js";
import { fullPage, loaded, notEnabled, toast } from "../ui/states.js";
import { summary } from "../ui/valuation.js";
import { editCaption } from "../ui/valuation-edits.js";

/** @typedef {{home: Card, valuation: Valuation, sales: Card[], competitors: Card[] | null, streets?: Streets}} Content */

const PHOTOS_MAX = 3;
const LETTERS = "ABCDEF";

/** @param {string} section */
const has = (section) => sectionsOf(statedQuery()).includes(section);

/** @param {Valuation} valuation Only a home that needs work has a value after repair. */
const sectionsFor = (valuation) =>
  Object.entries(SECTIONS).filter(
    ([name]) => name !== "repair" || (valuation.estimate != null && valuation.after_repair),
  );

/** @param {Card} home */
const thumbnail = (home) =>
  has("photos") ? picture(home.listing.Pictures[0], "", "eager") : nothing;

/** @param {Card[] | null} homes */
function competing(homes) {
  if (!homes)
    return html`<p class="notice warn">Competing homes cannot be looked up right now.</p>`;
  if (!homes.length)
    return html`<p class="muted">No home of this type and size is on the market nearby.</p>`;
  const rows = homes.map((home, at) => [
    html`<div class="numbered pictured"><span class="rank">${LETTERS[at]}</span>
      <div>${listingLink(home.id, title(home))}
        <p class="note">${joined([facts(home), home.listing.ListOfficeName])}</p></div>${thumbnail(home)}</div>`,
    status(home),
    home.listing.Price?.text ?? MISSING,
    money(home.price_per_sqft),
    money(home.price_cut),
    number(home.days_on_market),
  ]);
  const columns = ["Home", "Status", "Asking", "Per sq ft", "Price cut", "Days listed"];
  return html`${table(
    columns,
    rows,
    homes.map(({ id }) => id),
  )}
    <p class="note">Nearby homes of the same type whose living area is within 25%. Their prices are not adjusted.</p>`;
}

/** @type {(content: Content) => import("../map/pins.js").Pin[]} */
const pinsOf = ({ home, valuation, competitors }) => {
  const sales = valuation.estimate != null && has("comparables") ? valuation.comparables : [];
  const others = (has("competitors") && competitors) || [];
  // A wider label would cover the nearest comparables on a phone.
  const pins = pinOf(home).map((pin) => ({ ...pin, label: "★", name: `This home, ${pin.name}` }));
  if (pins[0]) pins[0].kind = "accent";
  return [
    ...pins,
    ...sales.flatMap(comparablePin),
    ...others.flatMap((other, at) =>
      pinOf(other).map((pin) => ({ ...pin, label: LETTERS[at], keepsLabel: true })),
    ),
  ];
};

/** @type {(home: Card, controls: unknown) => unknown} */
const header = (home, controls) => {
  const author = statedQuery().get("by")?.slice(0, AUTHOR_CHARS_MAX);
  const { ListOfficeName: office, Price: stated } = home.listing;
  return html`<div class="listing-header"><div class="stack"><h1>Report on ${title(home)}</h1>
      <p class="muted">${joined([locality(home), facts(home), office && `Listed by ${office}`])}</p>
      <p class="note own-note">Prepared ${author ? `by ${author} ` : ""}with Platbook. Figures as of ${time(Date.now())}.</p></div>
    <div class="stack"><p class="basis">${status(home)} ${stated?.label === "Asking price" ? "Asking" : ""} ${price(home)}</p>
      <div class="row screen"><button @click=${() => print()}>Print</button>${controls}</div></div></div>`;
};

/**
 * @param {import("../core/page.js").Page} page
 * @param {string} id
 */
export function show(page, id) {
  if (!about.comps) {
    page.view = () => notEnabled("Report", "--comps");
    return;
  }
  const isAuthor = !query().has("share");
  const choices = () =>
    reportQuery(currentEdits(id), sectionsOf(statedQuery()), statedQuery().get("by"));
  const own = page.load(() => loadEntries("valuations", "visits"));
  const link = page.load((signal) => openSharedLink(id, signal));
  /** @type {import("../core/page.js").Resource<Content>} */
  const content = page.load(
    (signal) =>
      link.available
        .then(() => readEdited(`/api/report/${encodeURIComponent(id)}`, signal, choices()))
        .then((/** @type {Content} */ found) => {
          if (isGuest()) setStreets(found.streets);
          return found;
        }),
    { live: true, lags: true, after: own },
  );
  const map = new HomeMap(page.signal);
  map.fitTightly();

  /** @param {Event} event */
  function choose(event) {
    const fields = new FormData(inputOf(event).form ?? undefined);
    const edits = currentEdits(id);
    const hadOffer = has("offer");
    if (hadOffer) holdTerms(id, termsOf(edits));
    const terms = heldTerms(id) ?? termsOf(savedEdits(id), offerDefaults());
    for (const [name, value] of new URLSearchParams(terms)) edits.set(name, value);
    const chosen = reportQuery(edits, fields.getAll("section").map(String), `${fields.get("by")}`);
    history.replaceState(null, "", `${location.pathname}?${chosen}`);
    if (hadOffer === has("offer")) page.draw();
    else content.reload();
  }

  /** @param {Valuation} valuation */
  const options = (
    valuation,
  ) => html`<details class="screen contents"><summary>Choose what the report includes</summary>
    <form class="stack" @input=${choose} @submit=${(/** @type {Event} */ event) => event.preventDefault()}>
      <div class="row">${sectionsFor(valuation).map(([name, label]) => checkbox("section", name, label, has(name)))}</div>
      <label>Prepared by <input name="by" maxlength=${AUTHOR_CHARS_MAX} value=${query().get("by") ?? ""}></label></form></details>`;

  /** @param {Content} found */
  function view(found) {
    const { home, valuation, sales, competitors } = found;
    const cards = new Map(sales.map((sale) => [sale.id, sale]));
    const photos = home.listing.Pictures.slice(0, has("photos") ? PHOTOS_MAX : 0);
    const pins = has("map") ? pinsOf(found) : [];
    const edits = [...currentEdits(id)].filter(([name]) => !TERMS.includes(name));
    // The summary quotes the top comparable, which a link without that section does not receive.
    const quoted = has("comparables") ? valuation : { ...valuation, comparables: [] };
    const value = html`${summary(quoted, { isNeutral: true, withRepair: has("repair") })}
      ${edits.length ? html`<div class="badges">${edits.map((edit) => badge(editCaption(edit, cards)))}</div>` : nothing}`;
    const share = html`<button class="primary" @click=${() => shareReport(id, choices()).catch(toast)}>Share</button>`;
    const links = sharedLinks().filter(({ listing }) => isAuthor && listing === id);
    const { offer } = valuation;
    return html`${header(home, isAuthor ? share : nothing)}${isAuthor ? options(valuation) : nothing}
      ${panel("Market value", value)}
      ${has("offer") && offer ? panel(`Plan: ${PLANS[offer.plan].toLowerCase()}`, offerResult(valuation, termsOf(choices()))) : nothing}
      <div class="views">${photos.length ? html`<div class="photos">${photos.map((url, at) => picture(url, `Photo ${at + 1}`, "eager"))}</div>` : nothing}
        ${pins.length ? map.show(pins, `${pins.length}`) : nothing}</div>
      ${pins.length ? html`<p class="note">${pins[0].kind ? "★ is this home." : nothing} Where pins would overlap, a line leads from each to its true position.</p>` : nothing}
      ${has("comparables") && valuation.estimate != null ? panel("Comparables", comparables(valuation, null, { cards, thumbnail })) : nothing}
      ${has("competitors") && about.search ? panel("Competing homes", competing(competitors)) : nothing}
      ${linksPanel(links, () => title(home))}`;
  }

  const revoked = () =>
    fullPage(
      "Link not available",
      "Its owner has revoked it, or you do not have access to the home.",
    );
  page.topics = () => ({ ids: [id, ...currentEdits(id).getAll("include")] });
  page.view = () => html`<div class="container stack report" aria-busy=${content.isLoading}>
    ${link.value && content.error && !content.value ? html`<h1>This report cannot be shown</h1>` : nothing}
    ${loaded(link, (isOpen) => (isOpen ? loaded(content, view) : revoked()))}</div>`;
}
