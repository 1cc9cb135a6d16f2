// The records of the homes that a user has seen.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { HOMES_MAX, hashesIn, hashOf, planAddition } from "../../web/core/seen.js";

let clock = 0;
const hashes = (from, count) => Array.from({ length: count }, (_, at) => hashOf(`MLS${from + at}`));
const contents = (records) => new Set(records.flatMap(({ text }) => hashesIn(text)));
const apply = (records, { write, remove }) => [
  ...records.filter(({ id }) => !remove.includes(id)),
  ...write.map((text) => ({ id: `${++clock}`, text, updated: clock })),
];

describe("the records of seen homes", () => {
  it("use fixed hashes that tell similar IDs apart", () => {
    assert.deepEqual(["a", "2206700215-20150422"].map(hashOf), ["nghytk1s", "wvwq4jn9"]);
    assert.equal(new Set(hashes(0, HOMES_MAX)).size, HOMES_MAX);
  });

  it("stay within the limits of the entries, and forget the oldest homes first", () => {
    let records = [];
    for (let from = 0; from < 24_000; from += 160) {
      records = apply(records, planAddition(records, hashes(from, 160)));
      assert(records.length <= 40 && records.every(({ text }) => text.length <= 4000));
    }
    assert.deepEqual(contents(records), new Set(hashes(4000, HOMES_MAX)));
  });

  it("lose nothing when two tabs add homes at the same time", () => {
    const before = apply([], planAddition([], hashes(0, 10)));
    const plans = [hashes(10, 5), hashes(15, 5)].map((added) => planAddition(before, added));
    const both = plans.reduce(apply, before);
    const merged = apply(both, planAddition(both, hashes(20, 1)));
    assert.equal(merged.length, 1);
    assert.deepEqual(contents(merged), new Set(hashes(0, 21)));
  });
});
