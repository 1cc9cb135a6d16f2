// The terms of an offer, and the words for the outcome that the server computes from them.
//
// Terms are the parameters of a URL or a saved valuation. Assumptions come from the user's defaults
// unless they are stated.
import { unavailableStatus } from "./doubts.js";
import { money, percent, share } from "./format.js";
import { listed, PLANS, RESALE_COSTS, TERMS } from "./terms.js";

/** The only terms in the links and saved valuations that have no `plan`. */
const PLANLESS_TERMS = ["repairs", "closing", "margin", "resale"];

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
  const absent = ["repairs", "closing", ...RESALE_COSTS].filter((name) => !edits.has(name));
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

/** @type {(outcome: Outcome) => string[][]} The label and text of each figure to decide on. */
export const headlines = ({ plan, figures, unknown }) => {
  if (!figures) return [];
  if (plan === "resale")
    return [
      [`Profit at ${money(figures.price)}`, money(figures.profit)],
      ["Maximum offer", figures.maximum_offer ? money(figures.maximum_offer) : "None"],
    ];
  if (plan === "home")
    return [["Monthly payment", (unknown.length ? "at least " : "") + money(figures.payment)]];
  const bound = unknown.length ? "at most " : "";
  const { cash_flow: flow, cash_on_cash: gain } = figures;
  return [
    ["Cash flow", `${bound}${money(flow)}/mo`],
    ["Cash-on-cash return", gain == null ? "No cash invested" : bound + share(gain)],
  ];
};

/** @type {(outcome: Outcome) => string} What a resale needs of the asking price. */
export const neededDiscount = ({ figures }) => {
  const discount = figures?.needed_discount;
  if (!figures || discount == null) return "";
  if (Number(figures.profit) >= Number(figures.wanted_profit)) return "Meets your margin.";
  if (!figures.maximum_offer) return "No price meets your margin.";
  if (!discount) return "Meets your margin at the asking price, but is likely to sell for more.";
  return `Needs ${percent(Math.ceil(discount * 100 - 1e-9) / 100)} off the asking price to meet your margin.`;
};

/** @type {(outcome: Outcome) => string} The repair budget at which a resale has no profit. */
export const breakEven = ({ figures }) => {
  const budget = figures?.break_even_repairs;
  if (budget == null) return "";
  const resale = `Renovated and resold for ${money(figures?.renovated_value)}, it`;
  return budget > 0
    ? `${resale} breaks even if the work costs ${money(budget)}.`
    : `${resale} loses money even if the work is free.`;
};

/** @type {Record<string, string>} */
export const RENT_SOURCES = {
  stated: "as listed",
  table: "from the rent table",
  size: "by size",
  estimate: "estimated",
};

/** @type {(outcome: Outcome) => string} What must be said wherever the figures appear. */
export const qualification = ({ missing, unknown, estimated }) => {
  if (missing.length) return `No figures without the ${listed(missing)}.`;
  const parts = [
    unknown.length && `Not included: ${listed(unknown)}.`,
    estimated.length && `Local estimate: ${listed(estimated)}.`,
  ];
  return parts.filter(Boolean).join(" ");
};

/** @type {Record<string, string>} What each caveat means for the estimate in an offer. */
const WARNINGS = {
  fractional: "Only a share of this home is for sale. Enter the value or rent of that share.",
  restricted: "Its resale or its residents are restricted, so it may be worth less than estimated.",
  land_lease: "Its land is leased. Check the rent and the remaining term of the lease.",
  teardown: "It is offered for its land, but the estimate is that of a house.",
};

/** @type {Record<string, string>} What each plan assumes of a home that needs work. */
const REPAIR_WARNINGS = {
  resale: "It needs work. The value after repair assumes that your repair costs cover all of it.",
  rental: "It needs work, and may not be lettable at any rent until it is repaired.",
  home: "It needs work. The payment excludes repairs, and a lender may require them first.",
};

/** @type {(doubt: string, inputs: Inputs) => string} */
const costWarning = (doubt, { fee, tax }) =>
  ({
    fee_exceeds_holding: `Its HOA fee of ${money(fee.stated)} a month exceeds your holding costs, which must include it.`,
    tax_exceeds_holding: `Your holding costs do not cover its tax of ${money(tax.stated)} a year.`,
    implausible_tax: `Its listed tax of ${money(tax.stated)} a year may be wrong. At this price, ${money(tax.local)} is usual nearby.`,
  })[doubt] ?? "One of its costs may be wrong.";

/**
 * Returns the reasons why the figures of an offer may not apply to the home.
 * @type {(subject: Valuation, plan?: string) => string[]}
 */
export const offerWarnings = (subject, plan = "resale") => {
  const { inputs, offer } = subject;
  const status = unavailableStatus(subject.card);
  const caveats = (subject.caveats ?? []).flatMap((name) => WARNINGS[name] ?? []);
  if (inputs?.needs_repair) caveats.push(REPAIR_WARNINGS[plan]);
  if (inputs) caveats.push(...(offer?.doubts ?? []).map((doubt) => costWarning(doubt, inputs)));
  return status ? [`This home is not on offer: its status is ${status}.`, ...caveats] : caveats;
};

const RECURRING = ["tax", "insurance", "fee", "land_rent", "mortgage_insurance"];
/** @type {Record<string, Record<string, string[]>>} The figures of each plan that cover a period. */
const PERIODS = {
  resale: { total: ["holding", "financing"] },
  rental: {
    per_month: ["cash_flow"],
    per_year: [...RECURRING, "rent", "vacancy", "upkeep", "income", "debt_service"],
  },
  home: { per_month: [...RECURRING, "instalment", "payment"] },
};

/** @type {(plan: string, figure: string) => string} The header of a figure in a spreadsheet. */
export const columnOf = (plan, figure) => {
  const period = Object.entries(PERIODS[plan]).find(([, names]) => names.includes(figure));
  return period ? `${figure}_${period[0]}` : figure;
};
