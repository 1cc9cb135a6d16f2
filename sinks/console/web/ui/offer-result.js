// The result of an offer's terms, as a sum that a reader can check line by line.
import { unavailableStatus } from "../core/doubts.js";
import { money, number, plural, share } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { maximumOffer, monthlyPayment, netYield, resaleBasis } from "../core/offer.js";

/**
 * @typedef {Record<string, number>} Figures
 * @typedef {(figures: Figures, terms: URLSearchParams, valuation: Estimate) => unknown} View
 */

/** @param {(string[] | 0)[]} rows Each is a label, an amount and a note. The last is the result. */
const sum = (rows) =>
  html`<dl class="sum">${rows
    .filter((row) => row !== 0)
    .map(
      ([label, amount, note]) =>
        html`<div><dt>${label} ${note && html`<small>${note}</small>`}</dt><dd>${amount}</dd></div>`,
    )}</dl>`;

/** @type {(label: string, amount: number, note?: string) => string[] | 0} Zero has no row. */
const deduction = (label, amount, note = "") => (amount ? [label, `−${money(amount)}`, note] : 0);

/** @type {(terms: URLSearchParams, name: string) => string} */
const rate = (terms, name) => `${number(Number(terms.get(name)))}%`;

/** @type {(most: number, asking: Maybe<number>) => string} */
const againstAsking = (most, asking) => {
  if (!most) return "The costs and the profit exceed the value.";
  if (!asking) return "";
  // The maximum is a limit. It is no advice to pay more than the seller asks.
  return most < asking
    ? `That is ${money(asking - most)} below the asking price.`
    : `The asking price of ${money(asking)} is within this limit.`;
};

/** @type {View} */
const resale = (figures, terms, valuation) => {
  const { value, most, cautious } = figures;
  const basis = resaleBasis(valuation, terms);
  const asking = unavailableStatus(valuation.card) ? null : valuation.asking_price;
  const isOwn = terms.has("resale");
  const estimated = basis === valuation ? "Estimated value" : "Estimated value after repair";
  const months = plural(Number(terms.get("months")), "month");
  const risk = `If the home resells for ${money(basis.p10)}, the bottom of its 80% range, the limit is ${money(cautious)}.`;
  return html`${sum([
    [isOwn ? "Your value after repair" : estimated, money(value)],
    deduction("Repairs", figures.repairs),
    deduction("Closing costs", figures.closing),
    deduction("Holding", figures.holding, `${months} at ${money(Number(terms.get("holding")))}`),
    deduction("Financing", figures.financing, `${months} at ${rate(terms, "interest")} a year`),
    deduction("Selling", figures.selling, `${rate(terms, "selling")} of the value`),
    deduction("Profit", figures.profit, `${rate(terms, "margin")} of the value`),
    ["Maximum offer", most ? money(most) : "None"],
  ])}<p class="note">${againstAsking(most, asking)} ${cautious && cautious < most ? risk : ""}</p>`;
};

/** @param {Estimate} valuation */
const rentBasis = ({ after_repair: repaired }) =>
  repaired ? "estimated before repairs" : "estimated";

/** @type {View} */
const rental = (figures, terms, valuation) =>
  html`${sum([
    ["A year's rent", money(figures.rent), terms.has("rent") ? "" : rentBasis(valuation)],
    deduction("Vacancy", figures.vacancy, rate(terms, "vacancy")),
    deduction("Upkeep and management", figures.upkeep, rate(terms, "upkeep")),
    deduction("Property tax", figures.tax),
    deduction("Insurance", figures.insurance),
    deduction("HOA fees", figures.fees),
    ["Net income", money(figures.income)],
    ["Net yield", share(figures.net)],
  ])}<p class="note">The yield is on ${money(figures.invested)} for the price, repairs and closing costs,
    before financing and income tax.</p>`;

/** @type {View} */
const home = ({ deposit, loan, years, instalment, tax, insurance, fees, total }, terms) => {
  const omitted = [
    ...(tax || terms.has("tax") ? [] : ["property tax"]),
    ...(terms.has("insurance") ? [] : ["home insurance"]),
    "mortgage insurance",
  ];
  const mortgage = `${plural(years, "year")} at ${rate(terms, "mortgage")}`;
  return html`${sum([
    ["Principal and interest", money(instalment), mortgage],
    tax ? ["Property tax", money(tax)] : 0,
    insurance ? ["Insurance", money(insurance)] : 0,
    fees ? ["HOA fee", money(fees)] : 0,
    ["Monthly payment", money(total)],
  ])}<p class="note">For a loan of ${money(loan)} after a down payment of ${money(deposit)}.
    Not included: ${omitted.join(", ")}.</p>`;
};

/** @type {Record<string, {goal: string, compute: typeof maximumOffer, view: View}>} */
export const RESULTS = {
  resale: { goal: "your maximum offer", compute: maximumOffer, view: resale },
  rental: { goal: "the net yield", compute: netYield, view: rental },
  home: { goal: "the monthly payment", compute: monthlyPayment, view: home },
};

/** @param {Estimate} valuation */
export function likelyClose({ likely_close: close }) {
  if (!close) return nothing;
  return html`<p class="likely-close">Likely closing price <b>${money(close.price)}</b>
    <small>80% range ${money(close.p10)}–${money(close.p90)}. ${plural(close.sales, "recent sale")}
      in this market closed at a typical ${share(close.ratio)} of the asking price.</small></p>`;
}
