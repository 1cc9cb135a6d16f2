// The arithmetic of offers.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import {
  maximumOffer,
  monthlyPayment,
  netYield,
  offerWarnings,
  ownFigures,
  termsOf,
  withDefaults,
} from "../../web/core/offer.js";

const sound = {
  estimate: 500_000,
  p10: 450_000,
  asking_price: 400_000,
  after_repair: null,
  rent: { estimate: 2500 },
  card: { listing: { TaxAnnualAmount: 4800 }, monthly_fee: 100 },
};
const ruin = { ...sound, after_repair: { estimate: 700_000, p10: 600_000 } };
const DEFAULTS = "months=6&holding=1000&interest=10&selling=6&margin=15";

const params = (text) => new URLSearchParams(text);
const terms = (edits, defaults) => termsOf(params(edits), params(defaults));

describe("the maximum offer", () => {
  it("does not exist until every cost and the profit are stated", () => {
    assert.deepEqual(maximumOffer(sound, terms("")), {
      missing: ["months", "holding", "interest", "selling", "margin"],
      invalid: [],
      figures: null,
    });
    for (const [name] of params(DEFAULTS)) {
      const rest = params(DEFAULTS);
      rest.delete(name);
      assert.deepEqual(maximumOffer(sound, terms("plan=resale", rest)).missing, [name]);
    }
  });

  it("starts a renovation from the value after repair, and needs its cost", () => {
    assert.deepEqual(maximumOffer(ruin, terms("", DEFAULTS)).missing, ["repairs"]);
    const { figures } = maximumOffer(
      ruin,
      terms("plan=resale&repairs=100000&closing=7000", DEFAULTS),
    );
    // Half a year's interest on $414,286 + $100,000 is $25,714.
    assert.deepEqual(figures, {
      value: 700_000,
      repairs: 100_000,
      closing: 7000,
      holding: 6000,
      financing: 25_714,
      selling: 42_000,
      profit: 105_000,
      most: 414_286,
      cautious: 339_048,
    });
  });

  it("counts no value after repair if nothing is spent on repairs", () => {
    const { figures } = maximumOffer(ruin, terms("plan=resale&repairs=0", DEFAULTS));
    assert.equal(figures.value, 500_000);
  });

  it("prefers the terms of a home to the estimate and the defaults", () => {
    const { figures } = maximumOffer(
      ruin,
      terms("plan=resale&repairs=1&resale=800000&margin=0", DEFAULTS),
    );
    assert.deepEqual([figures.value, figures.profit, figures.selling], [800_000, 0, 48_000]);
  });

  it("is none if the costs exceed the value, and refuses impossible terms", () => {
    const edits = params(`plan=resale&repairs=900000&${DEFAULTS}`);
    assert.equal(maximumOffer(sound, termsOf(edits)).figures.most, 0);
    assert.equal(ownFigures(sound, edits).offer, null);
    for (const edit of ["repairs=-1", "margin=101", "holding=x", "resale=1e999"]) {
      const { invalid, figures } = maximumOffer(sound, terms(`plan=resale&${edit}`, DEFAULTS));
      assert.deepEqual([invalid, figures], [[edit.split("=")[0]], null]);
    }
  });

  it("keeps the figure of a link without a plan, whatever the reader's defaults", () => {
    for (const [edits, most] of [
      ["repairs=40000&closing=9000&margin=10", 401_000],
      ["repairs=40000&closing=9000&resale=900000", 851_000],
      ["margin=12.5", 437_500],
    ]) {
      const all = terms(edits, `plan=home&closing=5&${DEFAULTS}`);
      assert.deepEqual([all.get("plan"), maximumOffer(sound, all).figures.most], ["resale", most]);
      assert.equal(ownFigures(sound, params(edits)).offer, most);
    }
  });
});

describe("saved terms", () => {
  it("include the defaults, so that later defaults change nothing", () => {
    const saved = withDefaults(params("exclude=a&exclude=b"), params(DEFAULTS));
    assert.deepEqual(saved.getAll("exclude"), ["a", "b"]);
    const { most } = maximumOffer(sound, terms("", DEFAULTS)).figures;
    assert.equal(maximumOffer(sound, terms(saved, "margin=50")).figures.most, most);
    assert.deepEqual(ownFigures(sound, saved), { offer: most, netYield: null, payment: null });
  });

  it("give only the result of their own plan", () => {
    const saved = params(`plan=rental&vacancy=5&upkeep=15&insurance=1200&${DEFAULTS}`);
    assert.deepEqual(ownFigures(sound, saved), { offer: null, netYield: 0.042, payment: null });
  });

  it("stay as they are without defaults or without a plan", () => {
    assert.equal(`${withDefaults(params("max_km=1"), params(""))}`, "max_km=1");
    assert.equal(`${withDefaults(params("repairs=5"), params(DEFAULTS))}`, "repairs=5");
    assert.equal(terms("plan=constructor").get("plan"), "resale");
  });
});

describe("a home with a catch", () => {
  it("has no figures for a share until the user states its value or rent", () => {
    const share = { ...sound, caveats: ["fractional"] };
    assert.deepEqual(maximumOffer(share, terms("", DEFAULTS)).missing, ["resale"]);
    const { figures } = maximumOffer(share, terms("plan=resale&resale=90000", DEFAULTS));
    assert.deepEqual([figures.value, figures.cautious], [90_000, 0]);
    assert.ok(netYield(share, terms("")).missing.includes("rent"));
  });

  it("warns of the status and the caveats that the figures ignore", () => {
    assert.deepEqual(offerWarnings({ ...sound, caveats: ["as_is"] }), []);
    const card = { listing: { StandardStatus: "Pending" } };
    const warnings = offerWarnings({ ...sound, card, caveats: ["land_lease"] });
    assert.match(warnings.join(" "), /status is Pending.*land is leased/);
  });

  it("warns of needed work in every plan", () => {
    const damaged = { ...sound, after_repair: { estimate: 700_000, p10: 600_000 } };
    assert.match(offerWarnings(damaged, "resale")[0], /cover all of it/);
    assert.match(offerWarnings(damaged, "rental")[0], /may not be lettable/);
    assert.match(offerWarnings(damaged, "home")[0], /excludes repairs/);
  });
});

describe("the net yield", () => {
  const defaults = "vacancy=5&upkeep=15&insurance=1200";

  it("divides the income after all costs by the whole investment", () => {
    const { figures } = netYield(sound, terms("plan=rental&repairs=15000&closing=5000", defaults));
    assert.deepEqual([figures.income, figures.invested, figures.net], [16_800, 420_000, 0.04]);
  });

  it("needs a rent and a tax, from the listing or from the user", () => {
    const bare = { ...sound, rent: null, card: { listing: {} } };
    assert.deepEqual(netYield(bare, terms("", defaults)).missing, ["rent", "tax"]);
    assert.equal(netYield(bare, terms("rent=1000&tax=10400", defaults)).figures.net, -0.005);
    assert.deepEqual(netYield(sound, terms("price=0", defaults)).invalid, ["price"]);
  });
});

describe("the monthly payment", () => {
  it("adds tax, insurance and fees to the instalment of a fixed-rate loan", () => {
    assert.deepEqual(monthlyPayment(sound, terms("")).missing, ["down", "mortgage"]);
    const { figures } = monthlyPayment(sound, terms("down=25&mortgage=6&insurance=1200"));
    // $100,000 over 30 years at 6% costs $599.55 a month.
    assert.deepEqual([figures.loan, figures.instalment, figures.total], [300_000, 1799, 2399]);
  });

  it("handles a loan without interest and a cash purchase", () => {
    const instalment = (edits) => monthlyPayment(sound, terms(edits)).figures.instalment;
    assert.equal(instalment("price=120000&down=0&mortgage=0&years=10"), 1000);
    assert.equal(instalment("down=100&mortgage=6"), 0);
  });
});
