"""Reads a table with three independent programs, and prints what each finds in each month:

    read_table.py TABLE
"""

import json
import sys
from pathlib import Path

import deltalake
import duckdb
import duckdb_extension_delta
import polars

table = sys.argv[1]
found = {}

(extension,) = Path(duckdb_extension_delta.__file__).parent.glob("extensions/*/*.duckdb_extension")
# `make setup` has checked the extension's signature, which takes longer than the queries.
connection = duckdb.connect(config={"allow_unsigned_extensions": True})
connection.execute("SET enable_progress_bar_print = false")  # It would be mixed into the output.
connection.execute(f"LOAD '{extension}'")
rows = connection.execute(
    "SELECT month, count(*), sum(price)::BIGINT FROM delta_scan(?) GROUP BY month", [table]
).fetchall()
found["duckdb"] = {month: [count, total] for month, count, total in rows}

months = {}
for batch in deltalake.DeltaTable(table).to_pyarrow_table(columns=["month", "price"]).to_batches():
    for month, price in zip(batch["month"].to_pylist(), batch["price"].to_pylist()):
        count, total = months.get(month, (0, 0))
        months[month] = [count + 1, total + price]
found["deltalake"] = months

rows = (
    polars.scan_delta(table)
    .group_by("month")
    .agg(polars.len().alias("count"), polars.col("price").sum())
    .collect()
)
found["polars"] = {month: [count, total] for month, count, total in rows.iter_rows()}

print(json.dumps(found))
