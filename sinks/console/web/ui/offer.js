// The most that a buyer can pay and still keep a margin after all costs.
import { COSTS, offerOf } from "../core/estimates.js";
import { money, number } from "../core/format.js";
import { html, inputOf } from "../core/html.js";

const LABELS = [
  "Repair costs ($)",
  "Closing costs ($)",
  "Margin (% of value)",
  "Value after repair ($)",
];

/** @type {(valuation: Estimate, edits: URLSearchParams, change: import("./controls.js").Update) => unknown} */
export const offer = (
  { estimate, after_repair: repaired, asking_price: asking },
  edits,
  change,
) => {
  const inputs = COSTS.map(
    (
      name,
      at,
    ) => html`<label>${LABELS[at]}<input type="number" min="0" step="any" placeholder=${name === "resale" ? estimate : 0}
      value=${edits.get(name) ?? ""} @input=${(/** @type {Event} */ event) => change({ [name]: inputOf(event).value })}></label>`,
  );
  const { value, repairs, closing, margin, kept, most, isValid } = offerOf(estimate, edits);
  const rows = [
    [edits.has("resale") ? "Your value after repair" : "Estimated value", money(value)],
    ["Repair costs", `−${money(repairs)}`],
    ["Closing costs", `−${money(closing)}`],
    [`Margin of ${number(margin)}%`, `−${money(kept)}`],
    ["Maximum offer", most ? money(most) : "None"],
  ];
  const gap =
    asking && most
      ? `That is ${money(Math.abs(most - asking))} ${most < asking ? "below" : "above"} the asking price.`
      : "";
  const result = html`<dl class="sum">${rows.map(([label, amount]) => html`<div><dt>${label}</dt><dd>${amount}</dd></div>`)}</dl>
    <p class="note">${gap} ${repaired ? `Fully repaired, the home is estimated at ${money(repaired.estimate)}.` : ""}</p>`;
  const invalid = html`<p class="notice bad">Enter amounts of zero or more.</p>`;
  return html`<div class="costs screen">${inputs}</div>${isValid ? result : invalid}`;
};
