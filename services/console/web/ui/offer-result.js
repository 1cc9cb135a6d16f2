// The outcome of a plan, as a sum that a reader can check line by line.
import { unavailableStatus } from "../core/doubts.js";
import { money, number, plural, share, shortMoney } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { headlines, offerWarnings, qualification, RENT_SOURCES } from "../core/offer.js";
import { FIELDS, HINTS, listed } from "../core/terms.js";
import { icon } from "./icons.js";

/**
 * @typedef {Outcome & {figures: Figures}} Computed
 * @typedef {(outcome: Computed, terms: URLSearchParams, valuation: Valuation) => unknown} View
 * @typedef {string[] | 0} Line A label, an amount and a note. Zero has no line.
 */

const OWNERSHIP = ["tax", "insurance", "fee", "land_rent"];

/** @param {Line[]} rows The last is the result. */
const sum = (rows) =>
  html`<dl class="sum">${rows
    .filter((row) => row !== 0)
    .map(
      ([label, amount, note]) =>
        html`<div><dt>${label} ${note && html`<small>${note}</small>`}</dt><dd>${amount}</dd></div>`,
    )}</dl>`;

/** @type {(label: string, amount: Maybe<number>, note?: string) => Line} */
const deduction = (label, amount, note = "") => (amount ? [label, `−${money(amount)}`, note] : 0);

/** @type {(outcome: Computed, name: string, sign?: string) => Line} */
const cost = ({ figures, unknown, estimated }, name, sign = "") => {
  const [label] = FIELDS[name];
  if (unknown.includes(name)) return [label, "Unknown"];
  const note = estimated.includes(name) ? "local estimate" : "";
  return figures[name] ? [label, sign + money(figures[name]), note] : 0;
};

/** @type {(terms: URLSearchParams, name: string) => string} */
const rate = (terms, name) => `${number(Number(terms.get(name)))}%`;

/** @param {URLSearchParams} terms */
const mortgage = (terms) =>
  `${plural(Number(terms.get("years") ?? HINTS.years), "year")} at ${rate(terms, "mortgage")}`;

/** @type {(most: Maybe<number>, asking: Maybe<number>) => string} */
const againstAsking = (most, asking) => {
  if (!most) return "The costs and your margin exceed the value.";
  if (!asking) return "";
  // The maximum is a limit. It is no advice to pay more than the seller asks.
  return most < asking
    ? `That is ${money(asking - most)} below the asking price.`
    : `The asking price of ${money(asking)} is within this limit.`;
};

/** @type {View} */
const resale = (outcome, terms, valuation) => {
  const { figures } = outcome;
  const { maximum_offer: most, cautious_value: low } = figures;
  const asking = unavailableStatus(valuation.card) ? null : valuation.asking_price;
  const isLikely = !terms.has("price") && figures.price !== valuation.inputs?.price;
  const basis = figures.after_repair ? "Value after repair" : "Market value";
  const months = plural(Number(terms.get("months")), "month");
  const monthly = Number(figures.holding) / Number(terms.get("months"));
  const margin = `The maximum leaves your margin of ${money(figures.wanted_profit)}.`;
  const risk = `If the home resells for ${money(low)}, the bottom of its 80% range, the profit is
    ${money(figures.cautious_profit)} and the limit is ${money(figures.cautious_offer)}.`;
  return html`${sum([
    [terms.has("resale") ? "Your resale price" : basis, money(figures.value)],
    deduction("Purchase", figures.price, isLikely ? "likely closing price" : ""),
    deduction("Repairs", figures.repairs),
    deduction("Closing costs", figures.closing),
    deduction("Holding", figures.holding, `${months} at ${money(monthly)}`),
    deduction("Financing", figures.financing, `${months} at ${rate(terms, "interest")} a year`),
    deduction("Selling", figures.selling, `${rate(terms, "selling")} of the value`),
    ...headlines(outcome),
  ])}<p class="note">${againstAsking(most, asking)} ${most ? margin : ""} ${low ? risk : ""}</p>`;
};

/** @type {View} */
const rental = (outcome, terms, { inputs }) => {
  const { figures } = outcome;
  const source = `${figures.rent_source}`;
  const state = source === "estimate" && inputs?.after_repair ? " before repairs" : "";
  const bound = outcome.unknown.length ? "at most " : "";
  const coverage = `The income covers the loan's cost ${bound}${number(figures.debt_coverage)} times.`;
  return html`${sum([
    ["A year's rent", money(figures.rent), (RENT_SOURCES[source] ?? "") + state],
    deduction("Vacancy", figures.vacancy, rate(terms, "vacancy")),
    deduction("Upkeep and management", figures.upkeep, rate(terms, "upkeep")),
    ...OWNERSHIP.map((name) => cost(outcome, name, "−")),
    ["Net income", bound + money(figures.income)],
    deduction("Principal and interest", figures.debt_service, mortgage(terms)),
    cost(outcome, "mortgage_insurance", "−"),
    ...headlines(outcome).reverse(),
  ])}<p class="note">You invest ${money(figures.cash)} in cash. Before financing and income tax, the net
    yield is ${bound}${share(figures.net_yield)} of ${money(figures.invested)} for the price, repairs and
    closing costs. ${figures.loan ? coverage : ""}</p>`;
};

/** @type {View} */
const home = (outcome, terms) => {
  const { instalment, loan, down_payment: down } = outcome.figures;
  return html`${sum([
    loan ? ["Principal and interest", money(instalment), mortgage(terms)] : 0,
    ...[...OWNERSHIP, "mortgage_insurance"].map((name) => cost(outcome, name)),
    ...headlines(outcome),
  ])}<p class="note">For a loan of ${money(loan)} after a down payment of ${money(down)}.</p>`;
};

const RESULTS = {
  resale: { goal: "your maximum offer", view: resale },
  rental: { goal: "the cash flow", view: rental },
  home: { goal: "the monthly payment", view: home },
};

/** @param {string} text */
const warning = (text) => html`<p class="notice warn">${icon("alert")}<span>${text}</span></p>`;

/** @type {(valuation: Valuation, terms: URLSearchParams) => unknown} */
export const offerResult = (valuation, terms) => {
  const { offer } = valuation;
  if (!offer) return html`<p class="notice">The figures are unavailable right now.</p>`;
  const { plan, figures, missing, unknown } = offer;
  const { goal, view } = RESULTS[plan];
  const warnings = offerWarnings(valuation, plan).map(warning);
  if (!figures)
    return html`${warnings}<p class="notice">To see ${goal}, enter the ${listed(missing)}. Enter 0 for a cost that you do not have.</p>`;
  return html`${warnings}${view({ ...offer, figures }, terms, valuation)}
    ${unknown.length ? warning(`Not included, because unknown: ${listed(unknown)}.`) : nothing}`;
};

/** @param {Outcome} outcome The figures to decide on, and what they lack. */
export function verdict(outcome) {
  const items = headlines(outcome).map(
    ([label, text]) => html`<div><dt>${label}</dt><dd>${text}</dd></div>`,
  );
  const note = qualification(outcome);
  return html`<div class="outcome">${items.length ? html`<dl>${items}</dl>` : nothing}
    ${note ? html`<p class="note">${note}</p>` : nothing}</div>`;
}

/** @param {Estimate} valuation */
export function likelyClose({ likely_close: close }) {
  if (!close) return nothing;
  return html`<p class="likely-close">Likely closing price <b>${shortMoney(close.price)}</b>
    <small>80% range ${shortMoney(close.p10)}–${shortMoney(close.p90)}. That is ${share(close.ratio)}
      of the asking price, from ${plural(close.sales, "recent sale")} and from how far homes with this discount were bid up.</small></p>`;
}
