// The form in which a user states a plan for a home, and its costs.
import { changeDefaults, offerDefaults } from "../core/defaults.js";
import { hasEntries } from "../core/entries.js";
import { html, inputOf, nothing, repeat } from "../core/html.js";
import {
  ASSUMPTIONS,
  impliedTerms,
  isValidTerm,
  LOAN_YEARS,
  offerWarnings,
  PLANS,
  purchasePrice,
  resaleBasis,
  termsOf,
  unlessShare,
} from "../core/offer.js";
import { segments } from "./controls.js";
import { icon } from "./icons.js";
import { panel } from "./layout.js";
import { likelyClose, RESULTS } from "./offer-result.js";
import { toast } from "./states.js";

/** @type {Record<string, [label: string, unit: string]>} */
const FIELDS = {
  price: ["Purchase price", "$"],
  repairs: ["Repair costs", "$"],
  resale: ["Value after repair", "$"],
  rent: ["Monthly rent", "$"],
  tax: ["Property tax", "$/yr"],
  closing: ["Closing costs", "$"],
  months: ["Holding period", "months"],
  holding: ["Holding costs", "$/mo"],
  interest: ["Financing rate", "%/yr"],
  selling: ["Selling costs", "%"],
  margin: ["Profit margin", "%"],
  vacancy: ["Vacancy", "% of rent"],
  upkeep: ["Upkeep and management", "% of rent"],
  insurance: ["Insurance", "$/yr"],
  down: ["Down payment", "%"],
  mortgage: ["Mortgage rate", "%/yr"],
  years: ["Loan term", "years"],
};
/** @type {Record<string, string[]>} */
const PLAN_FIELDS = {
  resale: ["repairs", "resale", "closing", "months", "holding", "interest", "selling", "margin"],
  rental: ["price", "repairs", "rent", "tax", "closing", "vacancy", "upkeep", "insurance"],
  home: ["price", "tax", "down", "mortgage", "years", "insurance"],
};

/** @param {string[]} names */
const listed = (names) =>
  new Intl.ListFormat("en-GB").format(names.map((name) => FIELDS[name][0].toLowerCase()));

/** @type {(valuation: Estimate, terms: URLSearchParams) => Record<string, Maybe<number>>} */
const placeholders = (valuation, terms) => ({
  price: purchasePrice(valuation),
  repairs: valuation.after_repair ? null : 0,
  resale: unlessShare(valuation, resaleBasis(valuation, terms).estimate),
  rent: unlessShare(valuation, valuation.rent?.estimate),
  tax: valuation.card.listing.TaxAnnualAmount,
  closing: 0,
  years: LOAN_YEARS,
});

export class OfferForm {
  /** @type {Set<string>} The assumptions that had no default, and get the one that is typed. */
  #learning = new Set();
  #edits;
  #update;

  /**
   * @param {() => URLSearchParams} edits
   * @param {import("./controls.js").Update} update
   */
  constructor(edits, update) {
    this.#edits = edits;
    this.#update = update;
  }

  #terms() {
    return termsOf(this.#edits(), offerDefaults());
  }

  /** @param {import("../core/navigation.js").Changes} changes */
  #change(changes) {
    this.#update({ ...impliedTerms(this.#edits()), plan: this.#terms().get("plan"), ...changes });
  }

  /** @param {Record<string, Maybe<string>>} changes */
  #remember(changes) {
    // Until the stored defaults are known, a write would replace them all.
    if (hasEntries("visits")) changeDefaults(changes).catch(toast);
  }

  /** @param {Event} event */
  #onInput(event) {
    const { name, value } = inputOf(event);
    this.#change({ [name]: value });
    if (!ASSUMPTIONS.includes(name) || !hasEntries("visits")) return;
    if (!offerDefaults().has(name)) this.#learning.add(name);
    if (this.#learning.has(name))
      this.#remember({ [name]: isValidTerm(name, Number(value)) ? value : null });
  }

  /** @type {(names: string[], valuation: Estimate, invalid: string[]) => unknown} */
  #fields = (names, valuation, invalid) => {
    const terms = this.#terms();
    const fallbacks = placeholders(valuation, terms);
    // The attribute does not replace what the user has typed, as the property would.
    /** @param {string} name */
    const field = (name) => html`<label>${FIELDS[name][0]} (${FIELDS[name][1]})<input name=${name}
      type="number" min="0" step="any" inputmode="decimal" value=${terms.get(name) ?? ""}
      placeholder=${offerDefaults().get(name) ?? fallbacks[name] ?? ""} aria-invalid=${invalid.includes(name)}
      @input=${(/** @type {Event} */ event) => this.#onInput(event)}></label>`;
    return html`<div class="costs">${repeat(names, (name) => name, field)}</div>`;
  };

  /** @param {string[]} names The assumptions of the current plan. */
  #defaultButtons(names) {
    const [terms, defaults] = [this.#terms(), offerDefaults()];
    const differing = names.filter((name) => terms.get(name) !== defaults.get(name));
    if (!differing.length || !hasEntries("visits"))
      return html`<p class="note">What you first enter here becomes your default for every home.</p>`;
    const keep = () =>
      this.#remember(Object.fromEntries(differing.map((name) => [name, terms.get(name)])));
    /** @param {Event} event */
    const restore = (event) => {
      const { form } = inputOf(event);
      this.#change(Object.fromEntries(differing.map((name) => [name, null])));
      form?.reset();
    };
    const isValid = differing.every((name) => isValidTerm(name, Number(terms.get(name))));
    return html`<div class="row"><button type="button" ?disabled=${!isValid} @click=${keep}>Save as my defaults</button>
      ${names.some((name) => defaults.has(name)) ? html`<button type="button" @click=${restore}>Use my defaults</button>` : nothing}</div>`;
  }

  /** @param {Estimate} valuation */
  view(valuation) {
    const terms = this.#terms();
    const plan = `${terms.get("plan")}`;
    const { goal, compute, view } = RESULTS[plan];
    const { missing, invalid, figures } = compute(valuation, terms);
    const assumed = PLAN_FIELDS[plan].filter((name) => ASSUMPTIONS.includes(name));
    const own = PLAN_FIELDS[plan].filter((name) => !assumed.includes(name));
    /** @param {string} plan */
    const choose = (plan) => {
      this.#change({ plan });
      this.#remember({ plan });
    };
    const problem = invalid.length
      ? html`<p class="notice bad">Correct the ${listed(invalid)}. No amount can be negative, and no percentage over 100.</p>`
      : html`<p class="muted paper">No figures were entered.</p><p class="notice screen">To see ${goal}, enter the ${listed(missing)}. Enter 0 for a cost that you do not have.</p>`;
    const form = html`<form class="stack screen" @submit=${(/** @type {Event} */ event) => event.preventDefault()}>
      ${this.#fields(own, valuation, invalid)}
      <fieldset class="stack"><legend>Assumptions</legend>
        ${this.#fields(assumed, valuation, invalid)}${this.#defaultButtons(assumed)}</fieldset></form>`;
    const warnings = offerWarnings(valuation, plan).map(
      (text) => html`<p class="notice warn">${icon("alert")}<span>${text}</span></p>`,
    );
    const body = html`<div class="halves offer">${form}
      <div class="stack">${warnings}${figures ? view(figures, terms, valuation) : problem}${likelyClose(valuation)}</div></div>`;
    const plans = segments("Plan", Object.entries(PLANS), plan, choose);
    return panel("Offer", body, html`<div class="screen">${plans}</div>`);
  }
}
