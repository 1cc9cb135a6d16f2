// The marks of a comparison.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { leaderMark } from "../../web/core/doubts.js";

const mark = (evidence, figure) => leaderMark(evidence, figure, "Lowest").text;

describe("the leading figure", () => {
  it("is best only if nothing speaks against its home", () => {
    assert.equal(
      mark({ caveats: [], reasons: [{ kind: "discount" }], confidence: "medium" }, "price"),
      "Best",
    );
    assert.equal(mark({ caveats: ["as_is"] }, "fact"), "Lowest, but see caveats");
    assert.equal(
      mark({ reasons: [{ kind: "suspect_words" }] }, "price"),
      "Lowest, but check the remarks",
    );
    assert.equal(mark({ level: "suspect" }, "price"), "Lowest, but may be an error");
    assert.equal(mark(undefined, "price"), "Lowest");
    const card = { listing: { StandardStatus: "Pending" } };
    assert.equal(mark({ card }, "price"), "Lowest, but not on offer");
  });

  it("is doubted for low confidence only in the rows that concern money", () => {
    const marks = (evidence) => ["fact", "price", "yield"].map((figure) => mark(evidence, figure));
    const doubt = "Lowest, but low confidence";
    assert.deepEqual(marks({ confidence: "low" }), ["Best", doubt, doubt]);
    assert.deepEqual(marks({ rent: { confidence: "low" } }), ["Best", "Best", doubt]);
  });
});
