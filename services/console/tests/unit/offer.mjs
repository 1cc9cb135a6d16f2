// The terms that pages send, and their words for an outcome. The arithmetic is tested in Rust.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import {
  breakEven,
  columnOf,
  headlines,
  neededDiscount,
  offerWarnings,
  qualification,
  termsOf,
  withDefaults,
} from "../../web/core/offer.js";
import { rentLines, rentTerm } from "../../web/core/rent-table.js";
import { reportQuery, sectionsOf } from "../../web/core/report.js";
import { PRESETS, strategyOf } from "../../web/core/strategy.js";
import { invalidTerms, TERMS } from "../../web/core/terms.js";

const DEFAULTS = "months=6&holding=1000&interest=10&selling=6&margin=15";

const params = (text) => new URLSearchParams(text);
const terms = (edits, defaults) => termsOf(params(edits), params(defaults));

describe("terms", () => {
  it("of a link without a plan are a resale with no other costs, whatever the defaults", () => {
    const all = terms("margin=10", `plan=home&closing=5&${DEFAULTS}`);
    assert.equal(`${[...all].filter(([, value]) => value !== "0")}`, "plan,resale,margin,10");
    assert.equal(all.get("repairs"), "0");
  });

  it("are saved with the defaults, so that later defaults change nothing", () => {
    const saved = withDefaults(params("exclude=a&exclude=b"), params(DEFAULTS));
    assert.deepEqual(saved.getAll("exclude"), ["a", "b"]);
    assert.equal(terms(saved, "margin=50").get("margin"), "15");
  });

  it("stay as they are without defaults or without a plan", () => {
    assert.equal(`${withDefaults(params("max_km=1"), params(""))}`, "max_km=1");
    assert.equal(`${withDefaults(params("repairs=5"), params(DEFAULTS))}`, "repairs=5");
    assert.equal(terms("plan=constructor").get("plan"), "resale");
  });

  it("must be possible", () => {
    for (const edit of ["repairs=-1", "margin=101", "holding=x", "resale=1e999", "price=0"])
      assert.deepEqual(invalidTerms(terms(edit, DEFAULTS)), [edit.split("=")[0]]);
  });

  it("of a strategy come from its URL or from the defaults, never from both", () => {
    const of = (stated) => strategyOf(params(stated), params(`${DEFAULTS}&tax_rate=2`));
    assert.equal(`${of("zip=98103").terms}`, `plan=resale&${DEFAULTS}`);
    assert.equal(`${of("plan=home&down=100").terms}`, "plan=home&down=100");
    assert.equal(of("plan=home").isReady, false);
  });

  it("of every preset suffice for a ranking", () => {
    for (const [plan, presets] of Object.entries(PRESETS))
      for (const text of Object.values(presets)) {
        assert(strategyOf(params(`plan=${plan}`), params(text)).isReady, text);
        assert.deepEqual(invalidTerms(params(text)), []);
      }
  });

  it("are in a report only if its author has chosen the offer", () => {
    const edits = params([["exclude", "a"], ...TERMS.map((name) => [name, "1"])]);
    assert.deepEqual(
      [...reportQuery(edits, sectionsOf(edits), null).keys()],
      ["exclude", "sections"],
    );
    assert.equal(reportQuery(edits, ["offer"], null).get("margin"), "1");
  });
});

describe("an outcome", () => {
  it("is a bound while a cost is unknown", () => {
    const figures = { payment: 2019, cash_flow: -50, cash_on_cash: -0.01 };
    const outcome = { plan: "home", missing: [], unknown: ["fee"], estimated: ["tax"], figures };
    assert.deepEqual(headlines(outcome), [["Monthly payment", "at least $2,019"]]);
    assert.equal(headlines({ ...outcome, plan: "rental" })[0][1], "at most -$50/mo");
    assert.equal(qualification(outcome), "Not included: HOA fee. Local estimate: property tax.");
  });

  it("states the discount and the repair budget that a resale needs", () => {
    const resale = { profit: 5, wanted_profit: 9, maximum_offer: 1, needed_discount: 0.071 };
    const advice = (more) => neededDiscount({ figures: { ...resale, ...more } });
    assert.match(advice({}), /Needs 8% off/);
    assert.match(advice({ needed_discount: 0 }), /likely to sell for more/);
    assert.equal(advice({ profit: 9 }), "Meets your margin.");
    const budget = (amount) => breakEven({ figures: { break_even_repairs: amount } });
    assert.match(budget(40_000), /breaks even if the work costs \$40,000/);
    assert.match(budget(-1), /even if the work is free/);
  });

  it("warns of the status and the caveats that the figures ignore", () => {
    assert.deepEqual(offerWarnings({ caveats: ["as_is"] }), []);
    const card = { listing: { StandardStatus: "Pending" } };
    const warnings = offerWarnings({ card, caveats: ["land_lease"] });
    assert.match(warnings.join(" "), /status is Pending.*land is leased/);
  });

  it("warns of needed work in every plan", () => {
    const damaged = { inputs: { needs_repair: true } };
    assert.match(offerWarnings(damaged, "resale")[0], /cover all of it/);
    assert.match(offerWarnings(damaged, "rental")[0], /may not be lettable/);
    assert.match(offerWarnings(damaged, "home")[0], /excludes repairs/);
  });
});

describe("a recurring cost", () => {
  it("has its period in a spreadsheet's header", () => {
    const columns = ["fee", "cash_flow", "loan"].map((name) => columnOf("rental", name));
    assert.deepEqual(columns, ["fee_per_year", "cash_flow_per_month", "loan"]);
    assert.equal(columnOf("home", "fee"), "fee_per_month");
  });

  it("is a warning if the server doubts it", () => {
    const inputs = { fee: { stated: 901 }, tax: { stated: 600, local: 6000 } };
    const warning = (doubt) => offerWarnings({ inputs, offer: { doubts: [doubt] } }).join();
    assert.match(warning("fee_exceeds_holding"), /\$901 a month exceeds/);
    assert.match(warning("implausible_tax"), /\$600 a year may be wrong.*\$6,000/);
  });
});

describe("a rent table", () => {
  it("is read from a spreadsheet or CSV, and from its own display", () => {
    const term = "02474--1900-2400_98103-1500";
    for (const text of [
      "ZIP\tStudio\t1 bd\t2 bd\r\n2474\t\t$1,900\t2,400.00\r\n98103\t1500\t\t\r\n",
      '02474,,"$1,900",2400\n98103,1500',
      rentLines(term),
    ])
      assert.equal(rentTerm(text), term);
    assert.equal(rentTerm(" \n"), "");
  });

  it("is refused if a rent could be misread", () => {
    for (const text of [
      "98103,1,500",
      "ZIP,1 bd\n98103,900",
      "98103,900\n98103,950",
      "98103,2,900",
    ])
      assert.throws(() => rentTerm(text), /Rent table/, text);
  });
});
