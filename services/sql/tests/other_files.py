"""Appends files of another writer to listing_changes, in the month 2020-01:

    other_files.py DIR

Their ZIPs are 20001 to 20005. All but the first have statistics that a reader must distrust.
"""

import json
import sys
from datetime import datetime, timezone
from pathlib import Path

import deltalake
import pyarrow
import pyarrow.parquet as parquet

root = Path(sys.argv[1]) / "listing_changes"
TIME = datetime(2020, 1, 5, 12, 0, 0, 900, timezone.utc)
LONG_ID = "x" * 40


def rows(zip_code: str) -> pyarrow.Table:
    schema = pyarrow.schema(deltalake.DeltaTable(root).schema().to_arrow())
    row = {"zip": zip_code, "id": LONG_ID, "changed_at": TIME, "list_price": 7, "month": "2020-01"}
    return pyarrow.Table.from_pylist([row], schema)


def add(zip_code: str, stats: str | None) -> str:
    path = f"month=2020-01/{zip_code}.parquet"
    parquet.write_table(rows(zip_code).drop_columns("month"), root / path)
    file = {"path": path, "partitionValues": {"month": "2020-01"}, "size": (root / path).stat().st_size}
    return json.dumps({"add": file | {"modificationTime": 0, "dataChange": True, "stats": stats}})


deltalake.write_deltalake(root, rows("20001"), mode="append")
truncated = {"zip": "20002", "id": LONG_ID[:32], "changed_at": "2020-01-05T13:00:00.000+01:00"}
actions = [
    add("20002", json.dumps({"minValues": truncated, "maxValues": truncated})),
    add("20003", None),
    add("20004", json.dumps({"minValues": {"zip": 9, "changed_at": "soon"}, "maxValues": []})),
    add("20005", json.dumps({"minValues": {"zip": "30000"}, "maxValues": {"zip": "10000"}})),
]
(root / f"_delta_log/{deltalake.DeltaTable(root).version() + 1:020}.json").write_text("\n".join(actions))
