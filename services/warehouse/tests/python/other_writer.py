"""Modifies the tables the way another writer would:

    other_writer.py DIR optimize|optimize-history|shuffle|age|delete-falsely
"""

import json
import os
import sys
import time
import uuid
from pathlib import Path

import deltalake
import pyarrow
import pyarrow.parquet as parquet

root = Path(sys.argv[1]) / "listing_changes"
table = deltalake.DeltaTable(root)
files = [Path(uri) for uri in table.file_uris()]
rows = pyarrow.concat_tables(parquet.ParquetFile(file).read() for file in files)
now = int(time.time() * 1000)


def commit(rows: pyarrow.Table, removed: list[Path], **options: bool) -> None:
    partition = max(files).parent.name
    path = f"{partition}/part {uuid.uuid4()}.parquet"
    parquet.write_table(rows, root / path, **options)
    add = {
        "path": path.replace(" ", "%20"),
        "partitionValues": {"month": partition.removeprefix("month=")},
        "size": (root / path).stat().st_size,
        "modificationTime": now,
        "dataChange": not removed,
    }
    actions = [{"add": add}] + [
        {"remove": {"path": str(file.relative_to(root)), "deletionTimestamp": now, "dataChange": False}}
        for file in removed
    ]
    (root / f"_delta_log/{table.version() + 1:020}.json").write_text("\n".join(map(json.dumps, actions)))


match sys.argv[2]:
    case "optimize":
        assert table.optimize.compact()["numFilesAdded"] > 0
    case "optimize-history":
        history = deltalake.DeltaTable(root.with_name("listing_history"))
        assert history.optimize.compact()["numFilesAdded"] > 0
    case "shuffle":
        # Spark stores INT96 timestamps and no Arrow schema.
        rows = rows.sort_by([("zip", "descending")])
        commit(rows, files, store_schema=False, use_deprecated_int96_timestamps=True)
    case "age":
        for file in files:
            os.utime(file, (time.time() - 8 * 86400,) * 2)
    case "delete-falsely":
        # The rows that release 2d7497f wrote for listings that a split had moved.
        deletion = {"op": "delete", "reason": "resync", "changed_at": now * 1000}
        deletions = [
            deletion | row | {"revision": row["revision"] + 1}
            for row in rows.select(["zip", "id", "revision", "shard"]).to_pylist()
        ]
        commit(pyarrow.Table.from_pylist(deletions, rows.schema), [])
