// The arithmetic of an offer: the most to pay for a resale, the net yield of a rental, and the
// monthly payment of a buyer. It depends on no page, so the unit tests run it without a browser.
//
// The inputs are called terms, and are the parameters of a URL or a saved valuation. Assumptions
// are the terms that rarely differ between homes, and come from the user's defaults unless stated.
import { unavailableStatus } from "./doubts.js";

/** @type {Record<string, string>} */
export const PLANS = { resale: "Resell", rental: "Rent out", home: "Live in" };
const RESALE_ASSUMPTIONS = ["months", "holding", "interest", "selling", "margin"];
export const ASSUMPTIONS = [
  ...RESALE_ASSUMPTIONS,
  ...["closing", "vacancy", "upkeep", "insurance", "down", "mortgage", "years"],
];
export const TERMS = ["plan", "repairs", "resale", "price", "rent", "tax", ...ASSUMPTIONS];
const PERCENTAGES = ["interest", "selling", "margin", "vacancy", "upkeep", "down", "mortgage"];
/** The only terms in the links and saved valuations that have no `plan`. */
const PLANLESS_TERMS = ["repairs", "closing", "margin", "resale"];
export const LOAN_YEARS = 30;

/**
 * @typedef {Pick<Estimate, "estimate" | "p10" | "after_repair" | "rent" | "asking_price" | "card">
 *   & Partial<Pick<Estimate, "caveats">>} Subject
 */
/**
 * There are figures only if no term is missing or invalid.
 * @template T
 * @typedef {{missing: string[], invalid: string[], figures: T | null}} Outcome
 */

/** @param {URLSearchParams} edits */
const isPlanless = (edits) => !edits.has("plan") && PLANLESS_TERMS.some((name) => edits.has(name));

/**
 * Returns the terms that edits imply without stating them. Edits without a plan describe a resale
 * whose other costs are zero, so their offer does not depend on the reader's defaults.
 * @param {URLSearchParams} edits
 * @returns {Record<string, string>}
 */
export function impliedTerms(edits) {
  if (!isPlanless(edits)) return {};
  const absent = ["repairs", "closing", ...RESALE_ASSUMPTIONS].filter((name) => !edits.has(name));
  return { plan: "resale", ...Object.fromEntries(absent.map((name) => [name, "0"])) };
}

/** @type {(edits: URLSearchParams, defaults?: URLSearchParams) => URLSearchParams} */
export const termsOf = (edits, defaults = new URLSearchParams()) => {
  const all = {
    ...Object.fromEntries(defaults),
    ...impliedTerms(edits),
    ...Object.fromEntries(edits),
  };
  const terms = new URLSearchParams(Object.entries(all).filter(([name]) => TERMS.includes(name)));
  if (!Object.hasOwn(PLANS, all.plan ?? "")) terms.set("plan", "resale");
  return terms;
};

/**
 * Returns the edits to save or share. They include the defaults, so that the figures are the same
 * for another reader, and after the defaults change.
 * @type {(edits: URLSearchParams, defaults: URLSearchParams) => URLSearchParams}
 */
export const withDefaults = (edits, defaults) => {
  const complete = new URLSearchParams(edits);
  if (defaults.size && !isPlanless(edits))
    for (const [name, value] of termsOf(edits, defaults)) complete.set(name, value);
  complete.sort();
  return complete;
};

/** @type {(name: string, value: number) => boolean} */
export const isValidTerm = (name, value) =>
  Number.isFinite(value) &&
  (["price", "years"].includes(name) ? value >= 1 : value >= 0) &&
  (value <= 100 || !PERCENTAGES.includes(name));

/**
 * Checks the terms, and computes figures from their values.
 * @template T
 * @param {URLSearchParams} terms
 * @param {Record<string, Maybe<number>>} fallbacks The value of each term if it is not stated. A
 *   term without one is required.
 * @param {(values: Record<string, number>) => T} compute
 * @returns {Outcome<T>}
 */
function evaluate(terms, fallbacks, compute) {
  const names = Object.keys(fallbacks);
  /** @param {string} name */
  const read = (name) => Number(terms.get(name) ?? fallbacks[name]);
  const missing = names.filter((name) => !terms.has(name) && fallbacks[name] == null);
  const invalid = names.filter((name) => terms.has(name) && !isValidTerm(name, read(name)));
  const values = Object.fromEntries(names.map((name) => [name, read(name)]));
  return { missing, invalid, figures: missing.length || invalid.length ? null : compute(values) };
}

/** @type {(subject: Subject) => number | null} A renovation has no figures without its cost. */
const repairsFallback = (subject) => (subject.after_repair ? null : 0);

/** @type {(subject: Subject) => boolean} The estimates are for a whole home, not for a share. */
export const isShare = (subject) => subject.caveats?.includes("fractional") ?? false;

/** @type {(subject: Subject, value: Maybe<number>) => Maybe<number>} */
export const unlessShare = (subject, value) => (isShare(subject) ? null : value);

/** @type {(subject: Subject) => Maybe<number>} */
export const purchasePrice = (subject) =>
  subject.asking_price ?? unlessShare(subject, subject.estimate);

/**
 * Returns the estimate from which a resale starts. A home on which nothing is spent stays as it is.
 * @type {(subject: Subject, terms: URLSearchParams) => {estimate: number, p10: number}}
 */
export const resaleBasis = (subject, terms) =>
  subject.after_repair && Number(terms.get("repairs") ?? 1) > 0 ? subject.after_repair : subject;

/** @type {(value: number, values: Record<string, number>) => Record<string, number>} */
const deductions = (value, { repairs, closing, months, holding, interest, selling, margin }) => {
  const costs = {
    repairs: Math.round(repairs),
    closing: Math.round(closing),
    holding: Math.round(months * holding),
    selling: Math.round((value * selling) / 100),
    profit: Math.round((value * margin) / 100),
  };
  const rest = Object.values(costs).reduce((left, cost) => left - cost, value);
  // Interest is due on the price and the repairs, so the price is on both sides of the equation.
  const rate = ((interest / 100) * months) / 12;
  const most = Math.max(0, Math.round((rest - costs.repairs * rate) / (1 + rate)));
  return { ...costs, financing: most ? rest - most : Math.round(costs.repairs * rate), most };
};

/**
 * Computes the highest price that leaves the wanted profit after all costs. `most` is 0 if none
 * does, and `cautious` is the same figure for a resale at the bottom of the 80% range.
 * @type {(subject: Subject, terms: URLSearchParams) => Outcome<Record<string, number>>}
 */
export const maximumOffer = (subject, terms) => {
  const basis = resaleBasis(subject, terms);
  const required = Object.fromEntries(RESALE_ASSUMPTIONS.map((name) => [name, null]));
  const resale = unlessShare(subject, basis.estimate);
  const own = { repairs: repairsFallback(subject), resale, closing: 0 };
  return evaluate(terms, { ...own, ...required }, (values) => {
    const value = Math.round(values.resale);
    const cautious = isShare(subject) ? 0 : deductions(basis.p10, values).most;
    return { value, ...deductions(value, values), cautious };
  });
};

/**
 * Computes a year's income after vacancies and operating costs, and divides it by the whole
 * investment. Like a capitalization rate, it ignores financing and income tax.
 * @type {(subject: Subject, terms: URLSearchParams) => Outcome<Record<string, number>>}
 */
export const netYield = (subject, terms) => {
  const fallbacks = {
    price: purchasePrice(subject),
    repairs: repairsFallback(subject),
    rent: unlessShare(subject, subject.rent?.estimate),
    tax: subject.card.listing.TaxAnnualAmount,
    closing: 0,
    vacancy: null,
    upkeep: null,
    insurance: null,
  };
  return evaluate(terms, fallbacks, (values) => {
    const rent = Math.round(12 * values.rent);
    const costs = {
      vacancy: Math.round((rent * values.vacancy) / 100),
      upkeep: Math.round((rent * values.upkeep) / 100),
      tax: Math.round(values.tax),
      insurance: Math.round(values.insurance),
      fees: Math.round(12 * (subject.card.monthly_fee ?? 0)),
    };
    const income = Object.values(costs).reduce((left, cost) => left - cost, rent);
    const invested = Math.round(values.price + values.repairs + values.closing);
    return { rent, ...costs, income, invested, net: income / invested };
  });
};

/**
 * Computes the monthly cost of a fixed-rate mortgage, with the tax, insurance and fees that are
 * known.
 * @type {(subject: Subject, terms: URLSearchParams) => Outcome<Record<string, number>>}
 */
export const monthlyPayment = (subject, terms) => {
  const fallbacks = {
    price: purchasePrice(subject),
    tax: subject.card.listing.TaxAnnualAmount ?? 0,
    down: null,
    mortgage: null,
    years: LOAN_YEARS,
    insurance: 0,
  };
  return evaluate(terms, fallbacks, ({ price, tax, down, mortgage, years, insurance }) => {
    const deposit = Math.round((price * down) / 100);
    const loan = Math.round(price) - deposit;
    const rate = mortgage / 100 / 12;
    const count = 12 * years;
    const repaid = 1 - (1 + rate) ** -count;
    const costs = {
      instalment: Math.round(repaid ? (loan * rate) / repaid : loan / count),
      tax: Math.round(tax / 12),
      insurance: Math.round(insurance / 12),
      fees: Math.round(subject.card.monthly_fee ?? 0),
    };
    const total = Object.values(costs).reduce((sum, cost) => sum + cost);
    return { deposit, loan, years, ...costs, total };
  });
};

/**
 * Returns the result of the edits' plan, if they state its terms completely. Saved edits also have
 * the defaults of the other plans, whose results their owner has never looked at.
 * @type {(subject: Subject, edits: URLSearchParams) => OwnFigures}
 */
export const ownFigures = (subject, edits) => {
  const terms = termsOf(edits);
  /** @type {(plan: string, compute: typeof maximumOffer) => Maybe<Record<string, number>>} */
  const result = (plan, compute) =>
    terms.get("plan") === plan ? compute(subject, terms).figures : null;
  return {
    offer: result("resale", maximumOffer)?.most || null,
    netYield: result("rental", netYield)?.net ?? null,
    payment: result("home", monthlyPayment)?.total ?? null,
  };
};

/** @type {Record<string, string>} What each caveat means for the estimate in an offer. */
const WARNINGS = {
  fractional: "Only a share of this home is for sale. Enter the value or rent of that share.",
  restricted: "Its resale or its residents are restricted, so it may be worth less than estimated.",
  land_lease: "Its land is leased. The estimate and these costs do not allow for that.",
  teardown: "It is offered for its land, but the estimate is that of a house.",
};

/** @type {Record<string, string>} What each plan assumes of a home that needs work. */
const REPAIR_WARNINGS = {
  resale: "It needs work. The value after repair assumes that your repair costs cover all of it.",
  rental: "It needs work, and may not be lettable at any rent until it is repaired.",
  home: "It needs work. The payment excludes repairs, and a lender may require them first.",
};

/**
 * Returns the reasons why the figures of an offer may not apply to the home.
 * @type {(subject: Subject, plan?: string) => string[]}
 */
export const offerWarnings = (subject, plan = "resale") => {
  const status = unavailableStatus(subject.card);
  const caveats = (subject.caveats ?? []).flatMap((name) => WARNINGS[name] ?? []);
  if (subject.after_repair) caveats.push(REPAIR_WARNINGS[plan]);
  return status ? [`This home is not on offer: its status is ${status}.`, ...caveats] : caveats;
};
