import assert from "node:assert/strict";
import { it } from "node:test";
import { withoutFlags } from "../../web/core/load-advice.js";
import { isGuess, lotUnit, storedKeys, unclearFlags, withEntry } from "../../web/core/mapping.js";
import { ignoredCosts } from "../../web/core/upload-costs.js";

const TEXT = '[fields]\n# area = "/No"\narea = "/A" # guess: 9\n\n[units]\narea = 1000 # kept\n';

it("changes one entry of one table of a mapping", () => {
  const changed = withEntry(TEXT, "fields", "area", "/B");
  assert.equal(changed, TEXT.replace('"/A" # guess: 9', '"/B"'));
  assert(isGuess(TEXT, "fields", "area") && !isGuess(changed, "fields", "area"));
  assert.equal(
    withEntry(TEXT, "units", "area", undefined),
    TEXT.replace("area = 1000 # kept\n", ""),
  );
  assert.equal(withEntry(TEXT, "dates", "area", undefined), TEXT);
  assert.equal(withEntry(TEXT, "", "id_prefix", "a-"), `id_prefix = "a-"\n${TEXT}`);
});

it("keeps a value of the file from becoming a line of the mapping", () => {
  const code = 'A" = 1\n[fields]';
  const once = withEntry("", "values.status", code.toLowerCase(), "Active");
  const twice = withEntry(once, "values.status", code, "Closed");
  assert.equal(twice, '\n[values.status]\n"A\\" = 1\\n[fields]" = "Closed"\n');
});

it("lists the display flags that need a decision", () => {
  const text =
    '# "/A" = "hides listing" # decide: Y (1)\n# "/B" = "shows listing" # needs no entry';
  assert.deepEqual(unclearFlags(text), ["/A"]);
});

it("points out an unused column only if it sounds like a cost that is missing", () => {
  const column = (column, ...fields) => ({ column, fields, values: 2, unreadable: 0 });
  const unused = ["TAXES", "Tax Year", "Tax ID", "Condo Fee"].map((name) => column(name));
  const named = (columns) => `${ignoredCosts(columns)}`.match(/(?<=“).*?(?=”)/g);
  assert.deepEqual(named(unused), ["TAXES", "Condo Fee"]);
  assert.deepEqual(named([...unused, column("HOA", "AssociationFee")]), ["TAXES"]);
});

it("takes the unit of a lot from the name of its column, or else from the sizes", () => {
  const unit = (pointer, ...examples) => lotUnit({ pointer, examples });
  assert.deepEqual(
    [unit("/lot_sqft", "0"), unit("/Acres", "80"), unit("/Land", "0.2"), unit("/Land", "7,000")],
    ["square feet", "acres", "acres", "square feet"],
  );
});

it("follows the advice about the stored keys", () => {
  const edit = (id) =>
    storedKeys(`use a file with id_prefix = "m-" and, under [fields], ${id}. If they are`);
  assert.equal(edit("no id")('[fields]\nid = "/A"'), 'id_prefix = "m-"\n[fields]');
  assert.equal(edit('id = ["/B"]')("[fields]"), 'id_prefix = "m-"\n[fields]\nid = ["/B"]');
  assert.equal(storedKeys("another error"), undefined);
});

it("names a control instead of a flag, and drops the advice that has no control", () => {
  assert.equal(
    withoutFlags("5 look like rents. If they are right, pass --accept low-prices"),
    "5 look like rents. If they are right, confirm that under Meanings",
  );
  assert.equal(
    withoutFlags("save it, or on the command line pass --encoding, such as utf-8"),
    "save it, or pass the encoding under File options, such as utf-8",
  );
  assert.equal(withoutFlags("all are stale; pass --copy-wins to win"), "all are stale");
});
