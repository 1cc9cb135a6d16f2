// What a page may say in favour of a home.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import {
  bestFirst,
  evidence,
  gapLabel,
  gapText,
  repairBasis,
  verdicts,
} from "../../web/core/leads.js";

/** A home far below its comparables, with a market value of $720,000. */
const lead = (asking, fields) => ({
  kind: "bargain",
  level: "strong",
  basis: "sales",
  asking_price: asking,
  value: { price: 720_000, discount: 1 - asking / 720_000 },
  reasons: [],
  ...fields,
});
const said = (valuation) => verdicts(valuation).map(({ text }) => text);
const sides = (valuation) => evidence(valuation).map(({ side }) => side);

describe("a lead", () => {
  it("says when its value after repair is only a default", () => {
    assert.match(repairBasis({ price: 565_000, resales: 0 }), /is a default/);
    assert.deepEqual([repairBasis({ price: 565_000, resales: 40 }), repairBasis(null)], ["", ""]);
  });

  it("is a bargain only with a gap to its market value", () => {
    assert.deepEqual(said(lead(725_000)), ["Fully priced"]);
    assert.deepEqual(said(lead(713_000)), ["Fully priced"]);
    assert.deepEqual(said(lead(700_000)), ["Bargain"]);
    assert.deepEqual(said(lead(660_000)), ["Bargain", "Strong opportunity"]);
    const comparables = [{ price: 650_000, adjusted_price: 650_000 }];
    assert.deepEqual(said(lead(660_000, { comparables })), ["Bargain"]);
    assert.deepEqual(said(lead(660_000, { value: undefined })), []);
    assert.deepEqual(said(lead(660_000, { kind: "renovation" })), ["Renovation"]);
  });

  it("is never praised without its doubt", () => {
    for (const [fields, text] of [
      [{ caveats: ["as_is"] }, "Bargain, but see caveats"],
      [{ reasons: [{ kind: "suspect_words" }] }, "Bargain, but check the remarks"],
      [{ reasons: [{ kind: "unbuilt" }] }, "Bargain, but may not be built yet"],
      [{ likely_close: { price: 718_000 } }, "Bargain, but expect bidding"],
      [{ level: "suspect" }, "May be an error"],
    ])
      assert.deepEqual(said(lead(660_000, fields)), [text]);
  });

  it("gets a tick only for a comparable above its asking price", () => {
    const comparables = (adjusted) => [{ price: 800_000, adjusted_price: adjusted }];
    assert.deepEqual(sides(lead(660_000, { comparables: comparables(750_000) })), ["for"]);
    assert.deepEqual(sides(lead(660_000, { comparables: comparables(650_000) })), ["against"]);
    assert.deepEqual(sides(lead(725_000, { comparables: comparables(790_000) })), ["neutral"]);
    const weak = [{ ...comparables(750_000)[0], weak: true }];
    assert.deepEqual(sides(lead(660_000, { comparables: weak })), ["neutral"]);
    const ordinary = { kind: null, comparables: comparables(750_000) };
    assert.deepEqual(sides(lead(660_000, ordinary)), ["neutral"]);
    const reasons = [
      "price_cut",
      "days_on_market",
      "stale_price",
      "unknown_condition",
      "not_yet_invented",
    ];
    const after = (days) =>
      sides(lead(660_000, { days_on_market: days, reasons: reasons.map((kind) => ({ kind })) }));
    assert.deepEqual(after(5), ["neutral", "neutral", "against", "against", "against"]);
    assert.deepEqual(after(230), ["neutral", "against", "against", "against", "against"]);
  });

  it("has the same gap in words and on its pin", () => {
    const both = (gap) => `${gapText(gap)}, ${gapLabel(gap)}`;
    assert.deepEqual([0.083, -0.004, -0.03].map(both), [
      "8% below market value, −8%",
      "At market value, 0%",
      "3% above market value, +3%",
    ]);
  });

  it("ranks by its gap, after which come doubtful homes, unknown gaps and no gaps", () => {
    const best = [
      { gap: 0.09 },
      { gap: 0.03 },
      { gap: 0.2, doubtful: true },
      { gap: null },
      { gap: 0.01 },
      { gap: -0.01 },
    ];
    assert.deepEqual(bestFirst(best.toReversed()), best);
  });
});
