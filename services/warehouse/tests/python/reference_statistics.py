"""Compares the daily statistics with a DuckDB query over the raw input.

    reference_statistics.py write DIR SALES STEP
    reference_statistics.py check DIR DAY1 DAY2

`write` mixes every STEP-th King County sale (the original CSV, or RESO NDJSON) with generated
offers, as the snapshots DIR/1.ndjson and DIR/2.ndjson. `check` expects DIR/warehouse to have
received them on the two days.
"""

import json
import math
import random
import sys
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import duckdb
import duckdb_extension_delta

Listing = dict[str, Any]
db = duckdb.connect()
db.execute("SET TimeZone = 'UTC'; SET enable_progress_bar_print = false")


def read_sales(path: str) -> list[Listing]:
    query = "SELECT json FROM read_ndjson_objects(?)"
    if ".csv" in path:
        query = """SELECT json_object('ListingKey', id || date, 'PostalCode', zipcode,
            'StandardStatus', 'Closed', 'PropertyType', 'Residential',
            'CloseDate', strptime(date[:8], '%Y%m%d')::DATE, 'ClosePrice', price::DOUBLE,
            'LivingArea', sqft_living::INT, 'LotSizeSquareFeet', sqft_lot::INT)
            FROM read_csv(?, all_varchar = true)"""
    return [json.loads(line) for (line,) in db.execute(query, [path]).fetchall()]


def offer(sale: Listing, rng: random.Random) -> tuple[Listing, Listing]:
    """Returns two successive versions of a listing that resembles a sale."""
    kind, frequency, divisor = rng.choice([
        ("Residential", None, 1),
        ("Residential Income", None, 1),
        ("Land", None, 4),
        ("Residential Lease", "Monthly", 200),
        ("Residential Lease", "Weekly", 800),
    ])
    price = int(sale["ClosePrice"]) // divisor
    listed = date.fromisoformat(sale["CloseDate"])
    later = str(listed + timedelta(rng.randint(1, 60)))
    first = {name: sale[name] for name in ["PostalCode", "LivingArea", "LotSizeSquareFeet"]} | {
        "ListingKey": "offer-" + sale["ListingKey"],
        "StandardStatus": "Active",
        "PropertyType": kind,
        "LeaseAmountFrequency": frequency,
        "ListPrice": rng.choice([price, price, price, f"${price:,}", 0]),
        "OnMarketDate": str(listed),
        "InternetEntireListingDisplayYN": rng.random() > 0.05,
    }
    closed = {"StandardStatus": "Closed", "CloseDate": later}
    return first, first | rng.choice([
        {},
        {"ListPrice": price * 9 // 10},
        {"ListPrice": price * 9 // 10, "PriceChangeTimestamp": f"{later}T18:00:00Z"},
        {"ListPrice": price * 11 // 10},
        {"StandardStatus": "Pending"},
        {"StandardStatus": "Active Under Contract"},
        {"StandardStatus": "Withdrawn"},
        {"InternetEntireListingDisplayYN": False},
        closed,
        closed | {"ClosePrice": price * 97 // 100},
    ])


def write(directory: Path, path: str, step: str) -> None:
    sales = read_sales(path)[:: int(step)]
    rng = random.Random(1)
    for number, offers in enumerate(zip(*(offer(sale, rng) for sale in sales[::2])), 1):
        lines = map(json.dumps, [*sales, *offers])
        (directory / f"{number}.ndjson").write_text("\n".join(lines))


def same(found: Any, expected: Any) -> bool:
    return found == expected or (isinstance(found, float) and math.isclose(found, expected or 0))


def check(directory: Path, first: str, second: str) -> None:
    (extension,) = Path(duckdb_extension_delta.__file__).parent.rglob("*.duckdb_extension")
    db.execute(f"LOAD '{extension}'")
    tables = directory / "warehouse"
    [(today,)] = db.sql(f"SELECT max(day) FROM delta_scan('{tables}/zip_days')").fetchall()
    assert str(today) >= second, today
    values = {"files": f"{directory}/[12].ndjson", "first": first, "second": second, "today": today}
    db.execute(Path(__file__).with_suffix(".sql").read_text(), values)
    columns = ", ".join(f'"{name}"' for name in db.table("expected").columns if name != "market")
    for table, market, condition in [
        ("zip_days", "'sale'", "market = 'sale'"),
        ("market_days", "market", "true"),
    ]:
        select = f"SELECT {market}, {columns} FROM"
        nonzero = 'greatest(active, pending, "new", closed, price_cuts, price_rises) > 0'
        found = db.sql(f"{select} delta_scan('{tables}/{table}') WHERE {nonzero} ORDER BY ALL")
        expected = db.sql(f"{select} expected WHERE {condition} ORDER BY ALL").fetchall()
        assert len(expected) > 100, len(expected)
        for row, wanted in zip(found.fetchall(), expected, strict=True):
            assert all(map(same, row, wanted)), f"{table}: {row}, expected {wanted}"
        print(f"{table}: {len(expected)} rows match")


{"write": write, "check": check}[sys.argv[1]](Path(sys.argv[2]), *sys.argv[3:])
