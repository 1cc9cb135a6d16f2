// A strategy: a plan with assumptions that suit every home, and targets for the result.
import { ASSUMPTIONS, LOCAL_ESTIMATES, PLANS, RENT_TABLE, RESALE_COSTS } from "./terms.js";

/** @type {Record<string, Record<string, string>>} */
export const TARGETS = {
  resale: { min_profit: "Minimum profit ($)", min_return_on_cost: "Minimum return on cost (%)" },
  rental: {
    min_cash_flow: "Minimum cash flow ($/mo)",
    min_cash_on_cash: "Minimum cash-on-cash return (%)",
  },
  home: { max_payment: "Maximum payment ($/mo)" },
};
export const TARGET_NAMES = Object.values(TARGETS).flatMap(Object.keys);

/** @type {Record<string, string[]>} */
export const REQUIRED = {
  resale: RESALE_COSTS,
  rental: ["vacancy", "upkeep", "insurance", "down", "mortgage"],
  home: ["down", "mortgage", "insurance"],
};

const PURCHASE = "closing_rate=2&repairs_per_sqft=50";
const RESALE = `${PURCHASE}&months=6&holding=300&holding_rate=2&selling=6`;
const OWNERSHIP = "insurance=0&insurance_rate=0.5&local_estimates=true";
const RENTAL = `${PURCHASE}&${OWNERSHIP}&vacancy=5&upkeep=18`;

/** @type {Record<string, Record<string, string>>} Round numbers to start from, not market rates. */
export const PRESETS = {
  resale: {
    "Flip with a loan": `${RESALE}&interest=11&margin=15`,
    "Flip with cash": `${RESALE}&interest=0&margin=15`,
  },
  rental: {
    "Rental with a mortgage": `${RENTAL}&down=25&mortgage=7`,
    "Rental with cash": `${RENTAL}&down=100&mortgage=0`,
  },
  home: {
    "20% down": `${OWNERSHIP}&down=20&mortgage=6.5`,
    "5% down": `${OWNERSHIP}&down=5&mortgage=6.5&mortgage_insurance=0.6`,
  },
};

/** @param {string} plan */
export const strategyFields = (plan) =>
  plan === "resale" ? ASSUMPTIONS.resale : [...ASSUMPTIONS[plan], "land_rent"];

/**
 * Returns the terms in a URL, or else the user's defaults. The two are never mixed, so that a saved
 * strategy shows the same figures as its emails.
 * @type {(stated: URLSearchParams, defaults: URLSearchParams) =>
 *   {plan: string, terms: URLSearchParams, isReady: boolean}}
 */
export const strategyOf = (stated, defaults) => {
  const chosen = stated.get("plan") ?? defaults.get("plan") ?? "";
  const plan = Object.hasOwn(PLANS, chosen) ? chosen : "resale";
  const isStated = strategyFields(plan).some((name) => stated.get(name));
  const terms = new URLSearchParams({ plan });
  const tables = plan === "rental" ? [RENT_TABLE] : [];
  for (const name of [...strategyFields(plan), LOCAL_ESTIMATES, ...tables]) {
    const value = (isStated ? stated : defaults).get(name);
    if (value) terms.set(name, value);
  }
  return { plan, terms, isReady: isStated || REQUIRED[plan].every((name) => terms.has(name)) };
};
