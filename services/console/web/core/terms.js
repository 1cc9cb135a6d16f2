// The numbers that a user can state for a plan. The server computes every figure from them.

/** @type {Record<string, string>} */
export const PLANS = { resale: "Resell", rental: "Rent out", home: "Live in" };

/** @type {Record<string, [label: string, unit: string]>} */
export const FIELDS = {
  price: ["Purchase price", "$"],
  repairs: ["Repair costs", "$"],
  resale: ["Resale price", "$"],
  rent: ["Monthly rent", "$"],
  tax: ["Property tax", "$/yr"],
  fee: ["HOA fee", "$/mo"],
  land_rent: ["Rent of leased land", "$/mo"],
  repairs_per_sqft: ["Repairs if needed", "$/sq ft"],
  rent_per_sqft: ["Rent by size", "$/sq ft/mo"],
  tax_rate: ["Tax rate", "% of price"],
  closing: ["Closing costs", "$"],
  months: ["Holding period", "months"],
  holding: ["Holding costs with tax and fees", "$/mo"],
  interest: ["Financing rate", "%/yr"],
  selling: ["Selling costs", "%"],
  margin: ["Profit margin", "%"],
  vacancy: ["Vacancy", "% of rent"],
  upkeep: ["Upkeep and management", "% of rent"],
  insurance: ["Home insurance", "$/yr"],
  down: ["Down payment", "%"],
  mortgage: ["Mortgage rate", "%/yr"],
  years: ["Loan term", "years"],
  mortgage_insurance: ["Mortgage insurance", "%/yr"],
  closing_rate: ["Closing rate", "% of price"],
  holding_rate: ["Holding rate", "% of price/yr"],
  insurance_rate: ["Insurance rate", "% of price/yr"],
};
export const LOCAL_ESTIMATES = "local_estimates";
export const RENT_TABLE = "rent_table";
/** The value of that term which chooses the firm's table, as its absence does. */
export const FIRMS_RENTS = "firm";
/** Each is added to the amount for the same cost. */
export const RATES = ["closing_rate", "holding_rate", "insurance_rate"];
export const TERMS = ["plan", LOCAL_ESTIMATES, RENT_TABLE, ...Object.keys(FIELDS)];

const OWNERSHIP = [
  "down",
  "mortgage",
  "years",
  "insurance",
  "insurance_rate",
  "mortgage_insurance",
  "tax_rate",
];
const PURCHASE = ["closing", "closing_rate", "repairs_per_sqft"];
export const RESALE_COSTS = ["months", "holding", "interest", "selling", "margin"];

/** @type {Record<string, string[]>} The terms of each plan that rarely differ between homes. */
export const ASSUMPTIONS = {
  resale: [...RESALE_COSTS, "holding_rate", ...PURCHASE],
  rental: ["vacancy", "upkeep", ...OWNERSHIP, ...PURCHASE, "rent_per_sqft"],
  home: OWNERSHIP,
};

/** @type {Record<string, string>} What an empty field means. */
export const HINTS = {
  closing: "0",
  closing_rate: "Added to costs",
  holding_rate: "Added to costs",
  insurance_rate: "Added to amount",
  years: "30",
  tax_rate: "As listed",
  rent_per_sqft: "Estimated",
  mortgage_insurance: "If <20% down",
};

/** @type {(name: string) => {min: number, max: number}} */
export const rangeOf = (name) => ({
  min: name === "price" || name === "years" ? 1 : 0,
  max: name === "months" ? 1200 : /^(%|years)/.test(FIELDS[name][1]) ? 100 : 1e9,
});

/** @type {(terms: Iterable<string[]>) => string[]} The names that the server would refuse. */
export const invalidTerms = (terms) =>
  [...terms].flatMap(([name, text]) => {
    if (!Object.hasOwn(FIELDS, name)) return [];
    const { min, max } = rangeOf(name);
    return Number(text) >= min && Number(text) <= max ? [] : [name];
  });

/** @param {string[]} names */
export const listed = (names) =>
  new Intl.ListFormat("en-GB").format(
    names.map((name) => FIELDS[name][0].replace(/^[A-Z](?=[a-z])/, (first) => first.toLowerCase())),
  );
