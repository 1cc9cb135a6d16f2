// The filters that pages send to the comps service.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { rankingFilters } from "../../web/core/filters.js";

describe("the filters of a ranking", () => {
  it("examine the current listing as search does, unless the earlier ones are chosen", () => {
    for (const [page, sent] of [
      ["zip=98103&utm_source=mail", "zip=98103"],
      ["min_cuts=1", "min_cuts=1&history=listing"],
      ["min_cuts=1&history=home", "min_cuts=1&history=home"],
    ])
      assert.equal(`${rankingFilters(new URLSearchParams(page))}`, sent);
  });
});
