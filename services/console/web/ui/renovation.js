// The value of a home after repairs or a renovation, and the evidence for it.
import { money, plural, shortMoney } from "../core/format.js";
import { html, nothing } from "../core/html.js";
import { breakEven } from "../core/offer.js";
import { comparables } from "./comparables.js";
import { badge, panel } from "./layout.js";

/** @param {Estimate} valuation */
export function renovationPanel(valuation) {
  const { after_repair: repaired, renovated, facts, offer } = valuation;
  const value = repaired?.value ?? renovated;
  if (!value) return nothing;
  const homes = repaired ? "homes that needed work" : "other cheap homes";
  const source = value.resales
    ? `what ${homes} fetched in ${plural(value.resales, "quick resale")} in this market`
    : "a default, because this market has too few quick resales";
  const change = value.price - (repaired?.estimate ?? valuation.estimate ?? value.price);
  const correction = `${change < 0 ? "lowered" : "raised"} by ${shortMoney(Math.abs(change))}`;
  const start = repaired
    ? `Comparables in good condition suggest ${shortMoney(repaired.estimate)}.`
    : `The listing states no need of work. Its comparables, below, suggest ${shortMoney(valuation.estimate)}.`;
  const { comparables: sales, others } = repaired ?? {};
  const restored = { ...facts, condition: "good", condition_inferred: false };
  const grid =
    repaired && sales?.length && others
      ? html`<details><summary>Comparables after repair</summary><div class="stack">
          ${comparables({ ...valuation, ...repaired, comparables: sales, others, facts: restored }, null)}</div></details>`
      : nothing;
  const budget = offer ? breakEven(offer) : "";
  const body = html`<p><b>${money(value.price)}</b>
      <small>(80% range ${shortMoney(value.p10)}–${shortMoney(value.p90)}, before the cost of the work)</small>
      ${repaired?.confidence === "low" ? badge("Low confidence", "warn") : nothing}</p>
    ${budget ? html`<p>${budget}</p>` : nothing}
    <p class="note">${start} That is ${correction}, according to ${source}. A lower asking price
      lowers the result, because it usually means faults that the listing omits. It assumes a
      renovation for resale, such as investors make. Light work adds less.</p>${grid}`;
  // A printed valuation may be read by the seller.
  return html`<div class="screen">${panel(repaired ? "After repair" : "If renovated", body)}</div>`;
}
