"""Prints the rows of listing_changes as one line of JSON for every line of input:

    serve_rows.py DIR|s3://BUCKET/PREFIX
"""

import json
import sys

import deltalake

COLUMNS = ["zip", "id", "revision", "op", "list_price"]
for _ in sys.stdin:
    table = deltalake.DeltaTable(f"{sys.argv[1]}/listing_changes")
    rows = table.to_pyarrow_dataset().to_table(columns=COLUMNS).to_pylist()
    print(json.dumps([list(row.values()) for row in rows]), flush=True)
