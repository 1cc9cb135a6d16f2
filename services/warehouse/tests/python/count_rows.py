"""Counts the rows of every table of the warehouse with independent readers, in a directory or in a
bucket, and prints them as JSON:

    count_rows.py DIR|s3://BUCKET/PREFIX
"""

import json
import os
import sys
from pathlib import Path

import deltalake
import duckdb
import duckdb_extension_delta
import polars

place = sys.argv[1]
is_bucket = place.startswith("s3://")
options = {"AWS_ENDPOINT_URL": os.environ["AWS_ENDPOINT_URL"], "AWS_ALLOW_HTTP": "true"} if is_bucket else None
(extension,) = Path(duckdb_extension_delta.__file__).parent.glob("extensions/*/*.duckdb_extension")
# `make setup` has checked the extension's signature, which takes longer than the queries.
connection = duckdb.connect(config={"allow_unsigned_extensions": True})
# On a slow machine, even LOAD would print a progress bar and corrupt the output.
connection.execute("SET enable_progress_bar_print = false")
connection.execute(f"LOAD '{extension}'")


def counts(table):
    yield deltalake.DeltaTable(table, storage_options=options).to_pyarrow_table(columns=["zip"]).num_rows
    yield polars.scan_delta(table, storage_options=options).select(polars.len()).collect().item()
    if not is_bucket:  # DuckDB needs another extension for buckets.
        yield connection.execute(f"SELECT count(*) FROM delta_scan('{table}')").fetchone()[0]


names = ["listing_changes", "listing_history", "zip_days", "market_days", "listing_events"]
print(json.dumps({name: list(counts(f"{place}/{name}")) for name in names}))
