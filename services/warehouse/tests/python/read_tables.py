"""Reads the warehouse's tables with DuckDB and prints the query results:

    read_tables.py DIR QUERY...

Each query is one line of output: a JSON list of its rows.
"""

import json
import sys
from pathlib import Path

import duckdb
import duckdb_extension_delta

directory, queries = Path(sys.argv[1]), sys.argv[2:]
(extension,) = Path(duckdb_extension_delta.__file__).parent.glob("extensions/*/*.duckdb_extension")
# `make setup` has checked the extension's signature, which takes longer than the queries.
connection = duckdb.connect(config={"allow_unsigned_extensions": True})
# On a slow machine, even LOAD would print a progress bar and corrupt the output.
connection.execute("SET enable_progress_bar_print = false")
connection.execute(f"LOAD '{extension}'")
connection.execute("SET TimeZone = 'UTC'")
for log in directory.glob("*/_delta_log"):
    table = log.parent
    connection.execute(f"CREATE VIEW {table.name} AS FROM delta_scan('{table}')")
for query in queries:
    print(json.dumps(connection.execute(query).fetchall(), default=str))
