// Queries with node-postgres, which states no types for parameters: parameters.cjs URL
const assert = require("node:assert/strict");
const { Client } = require("pg");

async function main() {
  const db = new Client(process.argv[2]);
  await db.connect();
  const rows = async (text, values) => (await db.query({ text, values, rowMode: "array" })).rows;
  try {
    const query = `SELECT id, id, list_price / $1 > 0 FROM listing_changes
      WHERE id = ANY($2) AND list_price > $3 AND listed_on < $4 ORDER BY 1 LIMIT $5`;
    const ids = ["L001", 'a "quoted", one', "L002", "L003"];
    assert.deepEqual(await rows(query, [1000, ids, 1, new Date("2026-06-01"), 2]), [
      ["L001", "L001", true],
      ["L002", "L002", true],
    ]);
    const mixed = `SELECT $1 + 1, $2::int[], $3::boolean, $4::text,
      round(2.345, $5), left('abc', $5)`;
    assert.deepEqual(await rows(mixed, [41, [1, null], true, null, 2]), [
      [42, [1, null], true, null, "2.35", "ab"],
    ]);
    const others = "SELECT count(*) FROM listing_changes WHERE id <> ALL($1)";
    const counted = await db.query(others, [[]]);
    assert.deepEqual(counted.rows, [{ count: "200" }]);
  } finally {
    await db.end();
  }
}

main();
