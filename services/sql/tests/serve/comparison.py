"""Runs analyst_queries.sql on `sql serve` and on PostgreSQL, with the same invented listings."""

import json
import math
import random
from collections import Counter
from dataclasses import dataclass, replace
from datetime import date, timedelta
from pathlib import Path

import psycopg
from servers import platbook

LISTINGS = 200
TYPES = {"Utf8": "text", "Int64": "bigint", "Float64": "float8", "Date32": "date"}
INTEGERS = {20, 21, 23}
NUMERIC = 1700
FRACTIONS = {700, 701, NUMERIC}
TEXTS = {19, 25, 114, 1042, 1043, 3802}
# Sums depend on the order of the rows, and quotients on the number of digits that are kept.
TOLERANCE = 1e-12
DIGITS_EXACT = 12


def import_listings():
    rng = random.Random(1)
    with open("listings.ndjson", "w") as file:
        for number in range(LISTINGS):
            listed = date(2025, 11, 1) + timedelta(rng.randrange(90))
            closed = listed + timedelta(rng.randrange(5, 70))
            price = rng.randrange(60, 400) * 5_000
            listing = {
                "ListingKey": f"L{number:03}",
                "PostalCode": f"9810{rng.randrange(1, 5)}",
                "City": rng.choice(["Seattle", "bellevue", "Burien", "lake forest-park"]),
                "UnparsedAddress": f"{100 + number} Pine St",
                "StandardStatus": "Active",
                "ListPrice": price,
                "OriginalListPrice": price + rng.choice([0, 0, 15_000]),
                "ListingContractDate": str(listed),
                "ModificationTimestamp": f"2026-04-20T{number % 24:02}:{number % 60:02}:07.25Z",
                "WaterfrontYN": number % 7 == 0,
            }
            if number % 9 != 8:
                listing["LivingArea"] = rng.randrange(700, 4_000)
            if number % 5 != 4:
                sale = {
                    "ClosePrice": price + rng.randrange(-40, 40) * 500,
                    "CloseDate": str(closed),
                }
                listing |= sale | {"StandardStatus": "Closed"}
            print(json.dumps(listing), file=file)
    platbook("warehouse import listings.ndjson --as-of 2026-05-01 --warehouse warehouse")


def copy_tables(ours, theirs, tables):
    """Copies the rows through `platbook sql`, so that a fault of the server cannot affect them."""
    for table in tables:
        described = ours.execute(f"DESCRIBE {table}").fetchall()
        columns = ", ".join(f'"{row[0]}" {TYPES.get(row[1], "timestamptz")}' for row in described)
        theirs.execute(f"CREATE TABLE {table} ({columns})")
        with theirs.cursor().copy(f"COPY {table} FROM STDIN (FORMAT csv, HEADER)") as copy:
            copy.write(platbook("sql --warehouse warehouse -o csv", f"SELECT * FROM {table}"))


@dataclass
class Answer:
    error: str
    names: list
    types: list
    rows: list


def ask(db, query):
    """Returns the text that the server sent, which no driver has interpreted."""
    result = db.pgconn.exec_(query.encode())
    columns = range(result.nfields)
    rows = [[result.get_value(row, at) for at in columns] for row in range(result.ntuples)]
    names = [result.fname(at) for at in columns]
    return Answer(result.error_message.decode(), names, [result.ftype(at) for at in columns], rows)


def is_same_type(ours, theirs):
    return ours == theirs or {ours, theirs} <= INTEGERS or (ours == 25 and theirs in TEXTS)


def is_same_value(kind, ours, theirs):
    if ours == theirs or None in (ours, theirs) or kind not in FRACTIONS:
        return ours == theirs
    is_long = max(len(ours), len(theirs)) > DIGITS_EXACT and b"." in ours + theirs
    return is_long and math.isclose(float(ours), float(theirs), rel_tol=TOLERANCE)


def is_same(ours, theirs):
    return (
        ours.names == theirs.names
        and all(map(is_same_type, ours.types, theirs.types))
        and len(ours.rows) == len(theirs.rows)
        and all(all(map(is_same_value, ours.types, *rows)) for rows in zip(ours.rows, theirs.rows))
    )


def without_zeros(answer):
    def strip(kind, text):
        return text.rstrip(b"0").rstrip(b".") if kind == NUMERIC and text and b"." in text else text

    return replace(answer, rows=[list(map(strip, answer.types, row)) for row in answer.rows])


def outcome(ours, theirs, warnings):
    if ours.error:
        return "both fail" if theirs.error else "fails"
    if not theirs.error and is_same(ours, theirs):
        return "matches"
    if warnings:
        return "warns"
    if not theirs.error and is_same(without_zeros(ours), without_zeros(theirs)):
        return "other trailing zeros"
    return "differs"


def queries():
    """Yields each query with the outcome that its section expects."""
    expected = None
    for line in Path(__file__).with_name("analyst_queries.sql").read_text().splitlines():
        if line.startswith("-- expect: "):
            expected = line.removeprefix("-- expect: ")
        elif line and not line.startswith("--"):
            yield line, expected


def compare(address, reference):
    warnings, wrong, counts = [], [], Counter()
    ours = psycopg.connect(address, autocommit=True)
    theirs = psycopg.connect(reference, autocommit=True)
    with ours, theirs:
        copy_tables(ours, theirs, ["listing_changes", "listing_sales"])
        ours.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        for query, expected in queries():
            warnings.clear()
            answers = ask(ours, query), ask(theirs, query)
            found = outcome(*answers, warnings)
            counts[found] += 1
            if found != expected:
                wrong.append(f"{found}: {query}\n  {answers[0]}\n  {answers[1]}")
    print(dict(counts))
    assert counts["matches"] > 0 and not wrong, "\n".join(wrong)
