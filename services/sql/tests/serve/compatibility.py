"""Compares `sql serve` with PostgreSQL, in an empty directory: compatibility.py PLATBOOK"""

import subprocess

import comparison
import drivers
from servers import platbook, postgres, server

comparison.import_listings()
with server() as address, postgres() as reference:
    command = ["psql", "-XAtw", address, "-c", "SELECT count(*) FROM listing_sales"]
    early = subprocess.run(command, capture_output=True, text=True, check=True)
    assert early.stdout == "0\n" and "warehouse compact" in early.stderr, early
    platbook("warehouse compact --warehouse warehouse")
    for check in comparison.compare, *drivers.CHECKS:
        check(address, reference)
