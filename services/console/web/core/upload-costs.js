// What a dry run shows about the costs of ownership, on which payments and cash flows depend.

const COSTS = [
  {
    label: "Property tax",
    fields: ["TaxAnnualAmount"],
    name: /^(annual|yearly|total|property|realestate|re)*tax(es)?(annual|amount|amt|total|\d{4})*$/,
  },
  {
    label: "HOA fee",
    fields: ["AssociationFee", "AssociationFeeMonthly"],
    name: /(hoa|assoc|association|condo|maintenance)(fees?|dues|amount|amt)(amount|amt|monthly)?$/,
  },
];

/** @type {(columns: DryRun["columns"], fields: string[]) => number} */
const filled = (columns, fields) => {
  const sources = columns.filter((one) => one.fields.some((field) => fields.includes(field)));
  // One column may restate another, so their counts cannot be added.
  return Math.max(0, ...sources.map((one) => one.values - one.unreadable));
};

/** @param {DryRun["columns"]} columns */
export const costCoverage = (columns) =>
  COSTS.map(({ label, fields }) => ({ label, count: filled(columns, fields) }));

/** @param {DryRun["columns"]} columns Returns a warning for each that sounds like a missing cost. */
export const ignoredCosts = (columns) =>
  COSTS.filter(({ fields }) => !filled(columns, fields)).flatMap(({ label, name }) =>
    columns
      .filter((one) => one.values && !one.fields.length && !one.mapped_to)
      .filter((one) => name.test(one.column.toLowerCase().replace(/[\W_]/g, "")))
      .map(
        ({ column }) =>
          `${label}: no listing has one. If the column “${column}” holds it, choose it under Fields.`,
      ),
  );
