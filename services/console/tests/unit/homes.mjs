// A user's work on a home that has several listings.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { entriesByListing } from "../../web/core/homes.js";

// The two earlier listings are deleted, so neither names the other.
const stored = [
  { id: "first", text: "Roof", updated: 1, listings: ["third", "first"] },
  { id: "second", text: "Cellar", updated: 2, listings: ["third", "second"] },
  { id: "other", text: "Porch", updated: 3 },
];

describe("the entries of a home", () => {
  it("show every note under every listing", () => {
    const notes = entriesByListing("notes", stored);
    for (const id of ["first", "second", "third"])
      assert.equal(notes.get(id).text, "Cellar\n\nRoof");
    assert.equal(notes.get("other").text, "Porch");
  });

  it("apply the latest of another kind, and know what a change replaces", () => {
    const { id, text, stored: ids } = entriesByListing("dismissals", stored).get("first");
    assert.deepEqual([id, text, ids], ["third", "Cellar", ["second", "first"]]);
  });
});
