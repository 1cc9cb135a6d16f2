// Today's value of any home, from its facts and its position, and an offer. The URL holds them all.
import { about } from "../core/account.js";
import { request } from "../core/api.js";
import { offerDefaults } from "../core/defaults.js";
import { loadEntries } from "../core/entries.js";
import { html, inputOf, nothing, submitted } from "../core/html.js";
import { query, setQuery } from "../core/navigation.js";
import { termsOf } from "../core/offer.js";
import { invalidTerms, TERMS } from "../core/terms.js";
import { HomeMap } from "../map/map.js";
import { pinOf } from "../ui/card.js";
import { comparablePin, comparables } from "../ui/comparables.js";
import { FIELDS, homeFields } from "../ui/home-form.js";
import { panel } from "../ui/layout.js";
import { OfferForm } from "../ui/offer.js";
import { verdict } from "../ui/offer-result.js";
import { loaded, notEnabled } from "../ui/states.js";
import { repairedLine, summary } from "../ui/valuation.js";

/** @type {(signal: AbortSignal) => Promise<Valuation | null>} */
const readValue = async (signal) => {
  const params = [...query()].filter(([name]) => name === "exclude" || FIELDS.includes(name));
  if (!query().has("set_area")) return null;
  const terms = termsOf(query(), offerDefaults());
  if (!invalidTerms(terms).length) params.push(...terms);
  /** @type {Valuation} */
  const found = await request(`/api/home?${new URLSearchParams(params)}`, { signal });
  // The facts travel as corrections, but there is no listing that they would correct.
  return found.estimate == null ? found : { ...found, overrides: null };
};

/** @type {(zip: string, signal: AbortSignal) => Promise<Point[]>} Some points that frame a ZIP. */
const readExtent = async (zip, signal) => {
  if (!/^\d{5}$/.test(zip)) return [];
  /** @type {{hits: Card[]}} */
  const { hits } = await request(
    about.search ? `/api/search?zip=${zip}&limit=30` : `/api/zips/${zip}`,
    { signal },
  );
  return hits.flatMap((home) => pinOf(home)).map((pin) => pin.at);
};

/** @type {(text: string) => import("../map/pins.js").Pin[]} */
const homePin = (text) => {
  const [lat, lon] = text.split(",").map(Number.parseFloat);
  if (!(Math.abs(lat) < 85 && Math.abs(lon) < 180)) return [];
  return [
    {
      id: "",
      at: [lat, lon],
      kind: "accent",
      label: "Home",
      name: text,
      keepsLabel: true,
      popup: () => text,
    },
  ];
};

function hideTermsUntilPrinted() {
  const { href, pathname } = location;
  const facts = new URLSearchParams([...query()].filter(([name]) => !TERMS.includes(name)));
  history.replaceState(history.state, "", `${pathname}?${facts}`);
  addEventListener("afterprint", () => history.replaceState(history.state, "", href), {
    once: true,
  });
}

/** @param {import("../core/page.js").Page} page */
export function show(page) {
  if (!about.comps) {
    page.view = () => notEnabled("Value a home", "--comps");
    return;
  }
  /** @param {string} name */
  const input = (name) =>
    /** @type {HTMLInputElement | null} */ (page.root.querySelector(`[name=${name}]`));
  /** @param {string} name */
  const typed = (name) => input(name)?.value.trim() ?? query().get(name) ?? "";
  const own = page.load(() => loadEntries("visits"));
  const valuation = page.load(readValue, { after: own });
  const offer = new OfferForm(query, (changes) => {
    setQuery(changes, true);
    valuation.reload();
  });
  const extent = page.load((signal) => readExtent(typed("zip"), signal));
  const map = new HomeMap(page.signal);
  /** Whether the form has changed since the displayed value was requested. */
  let isChanged = false;

  // Browsers print the page's URL, which has the buyer's costs.
  addEventListener("beforeprint", hideTermsUntilPrinted, { signal: page.signal });
  map.onSelect = (point) => {
    const field = input("at");
    if (field) field.value = point.map((degrees) => degrees.toFixed(5)).join(", ");
    isChanged = true;
    page.draw();
  };
  /** @param {Event} event */
  const onInput = (event) => {
    isChanged = true;
    if (inputOf(event).name === "zip") extent.reload();
    page.draw();
  };
  /** @param {string[]} exclude */
  const setExcluded = (exclude) => {
    setQuery({ exclude }, true);
    valuation.reload();
  };
  /** @param {Event} event */
  const onSubmit = async (event) => {
    const form = submitted(event);
    setQuery(Object.fromEntries(FIELDS.map((name) => [name, `${form.get(name) ?? ""}`.trim()])));
    await valuation.reload();
    isChanged = false;
    page.draw();
    scrollTo(0, 0);
  };

  /** @param {Valuation | null} found */
  function result(found) {
    if (!found) return nothing;
    // The printout is for the owner, so what a buyer expects stays on the screen.
    const own = [
      found.estimate != null && found.after_repair ? repairedLine(found) : nothing,
      found.offer?.figures ? verdict(found.offer) : nothing,
    ].filter((part) => part !== nothing);
    const decision = own.length ? html`<div class="screen stack">${own}</div>` : nothing;
    return panel(
      isChanged ? "Value before your changes" : "Market value today",
      summary(found, { decision, isNeutral: true }),
    );
  }

  /** @param {Estimate} estimate */
  function evidence(estimate) {
    const excluded = query().getAll("exclude");
    const restore = html`<button @click=${() => setExcluded([])}>Restore ${excluded.length} excluded</button>`;
    return panel(
      "Comparables",
      comparables(estimate, (sale) => setExcluded([...excluded, sale])),
      excluded.length ? restore : nothing,
    );
  }

  page.view = () => {
    const estimate = valuation.value?.estimate == null ? null : valuation.value;
    const sales = estimate?.comparables.flatMap(comparablePin) ?? [];
    const pins = [...homePin(typed("at")), ...sales];
    const isLocated = sales.length && typed("zip") === query().get("zip");
    const frame = isLocated ? sales.map((pin) => pin.at) : (extent.value ?? []);
    const form = html`<form class="stack" @submit=${onSubmit} @input=${onInput}>${homeFields(query())}
      <p class="note">The address finds the home's earlier sales, but does not place it: select its position on the map.</p>
      <div class="row"><button class="primary">Value this home</button></div></form>`;
    return html`<div class="container stack" aria-busy=${valuation.isLoading}>
      <h1>${query().has("address") ? `Value of ${query().get("address")}` : "Value a home"}</h1>
      <div aria-live="polite">${loaded(valuation, result)}</div>
      <div class="columns">${panel("The home", form)}${map.show(pins, `${frame}`, frame)}</div>
      ${estimate ? offer.view(estimate) : nothing}
      ${estimate?.comparables.length ? evidence(estimate) : nothing}</div>`;
  };
}
