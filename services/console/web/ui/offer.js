// The form in which a user states a plan for a home, and its costs.
import { changeDefaults, offerDefaults } from "../core/defaults.js";
import { hasEntries } from "../core/entries.js";
import { money } from "../core/format.js";
import { html, inputOf, nothing, repeat } from "../core/html.js";
import { impliedTerms, termsOf } from "../core/offer.js";
import {
  ASSUMPTIONS,
  FIELDS,
  HINTS,
  invalidTerms,
  LOCAL_ESTIMATES,
  listed,
  PLANS,
} from "../core/terms.js";
import { segments } from "./controls.js";
import { panel } from "./layout.js";
import { likelyClose, offerResult } from "./offer-result.js";
import { toast } from "./states.js";

/** @type {Record<string, string[]>} The terms of each plan that belong to one home. */
const OWN_FIELDS = {
  resale: ["price", "repairs", "resale"],
  rental: ["price", "repairs", "rent", "tax", "fee", "land_rent"],
  home: ["price", "tax", "fee", "land_rent"],
};

/** @type {(valuation: Valuation, terms: URLSearchParams) => Record<string, Maybe<number | string>>} */
const placeholders = ({ inputs, offer }, terms) => ({
  ...HINTS,
  price: offer?.figures?.price ?? inputs?.price,
  repairs: inputs?.needs_repair ? (terms.has("repairs_per_sqft") ? "By size" : null) : 0,
  resale: offer?.figures?.value ?? (inputs?.after_repair ?? inputs?.value)?.price,
  rent: offer?.figures?.rent ? Math.round(offer.figures.rent / 12) : inputs?.rent,
  tax: terms.has("tax_rate") ? "By rate" : (inputs?.tax.stated ?? "Unknown"),
  fee: inputs?.fee.stated ?? "Unknown",
  land_rent: "Unknown",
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
    if (!Object.values(ASSUMPTIONS).flat().includes(name) || !hasEntries("visits")) return;
    if (!offerDefaults().has(name)) this.#learning.add(name);
    if (this.#learning.has(name))
      this.#remember({ [name]: invalidTerms([[name, value]]).length ? null : value });
  }

  /** @type {(names: string[], valuation: Valuation, invalid: string[]) => unknown} */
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
    const isValid = !invalidTerms(terms).some((name) => differing.includes(name));
    return html`<div class="row"><button type="button" ?disabled=${!isValid} @click=${keep}>Save as my defaults</button>
      ${names.some((name) => defaults.has(name)) ? html`<button type="button" @click=${restore}>Use my defaults</button>` : nothing}</div>`;
  }

  /** @param {Valuation} valuation */
  #localEstimates({ inputs, offer }) {
    const open = offer ? [...offer.unknown, ...offer.estimated] : [];
    const typical = [
      open.includes("tax") && inputs?.tax.local && `tax ${money(inputs.tax.local)}/yr`,
      open.includes("fee") && inputs?.fee.local && `HOA ${money(inputs.fee.local)}/mo`,
    ].filter(Boolean);
    if (!typical.length) return nothing;
    /** @param {Event} event */
    const toggle = (event) => this.#change({ [LOCAL_ESTIMATES]: `${inputOf(event).checked}` });
    return html`<label class="check"><input type="checkbox" @change=${toggle}
      ?checked=${this.#terms().get(LOCAL_ESTIMATES) === "true"}>Use local estimates: ${typical.join(", ")}</label>`;
  }

  /** @param {Valuation} valuation */
  view(valuation) {
    const terms = this.#terms();
    const plan = `${terms.get("plan")}`;
    const invalid = invalidTerms(terms);
    const assumed = ASSUMPTIONS[plan];
    const usual = OWN_FIELDS[plan].filter(
      (name) => name !== "land_rent" || valuation.inputs?.land_lease,
    );
    // An invalid term of another plan needs a field in which it can be corrected.
    const own = [...new Set([...usual, ...invalid])].filter((name) => !assumed.includes(name));
    /** @param {string} plan */
    const choose = (plan) => {
      this.#change({ plan });
      this.#remember({ plan });
    };
    const result = invalid.length
      ? html`<p class="notice bad">Correct the ${listed(invalid)}. No amount can be negative or over a billion, and no percentage over 100.</p>`
      : offerResult(valuation, terms);
    const form = html`<form class="stack" @submit=${(/** @type {Event} */ event) => event.preventDefault()}>
      ${this.#fields(own, valuation, invalid)}${this.#localEstimates(valuation)}
      <fieldset class="stack"><legend>Assumptions</legend>
        ${this.#fields(assumed, valuation, invalid)}${this.#defaultButtons(assumed)}</fieldset></form>`;
    const body = html`<div class="halves offer">${form}
      <div class="stack">${result}${valuation.estimate == null ? nothing : likelyClose(valuation)}</div></div>`;
    // Only a report prints the offer, and only if its author chooses to.
    return html`<div class="screen">${panel("Offer", body, segments("Plan", Object.entries(PLANS), plan, choose))}</div>`;
  }
}
