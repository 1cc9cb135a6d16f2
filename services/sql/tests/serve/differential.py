"""Compares `sql serve` and `platbook sql` with PostgreSQL: differential.py PLATBOOK [OPTIONS]

Each query of planner_queries.sql must match without a warning. Of the generated queries, none may
differ without a warning, and 95% must match without one.
"""

import argparse
import itertools
import json
import math
import os
import random
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from pathlib import Path

import psycopg
from comparison import FRACTIONS, INTEGERS, ask, copy_tables
from generator import TABLES, Query, generate
from servers import PLATBOOK, postgres, server

# `platbook sql` only starts this program, and takes longer to do so than most queries take.
PLATBOOK_SQL = Path(PLATBOOK).with_name("platbook-sql")
LISTINGS = 14
MATCHING_MIN = 0.95
ROWS_MAX = 2_000
SECONDS_MAX = 120
TOLERANCE = 1e-9
BOOLEAN = 16
TIMES = {1082, 1114, 1184}

Cell = str | float | None
Row = list[Cell]


@dataclass
class Result:
    rows: Sequence[Sequence[object]] = field(default_factory=list)
    warning: str = ""
    error: str = ""


def warehouse(command: str) -> None:
    """Runs a command on a fixed date, because the derived tables have rows up to the present."""
    libraries = sorted(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    assert libraries, "libfaketime is missing; run `make setup`"
    clock = {"LD_PRELOAD": str(libraries[0]), "FAKETIME": "@2026-02-06 12:00:00", "TZ": "UTC"}
    environment = os.environ | clock | {"FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    words = [PLATBOOK, "warehouse", *command.split(), "--warehouse", "warehouse"]
    subprocess.run(words, env=environment, stdout=subprocess.DEVNULL, check=True)


def import_market() -> None:
    """Imports a few days around the end of a month, with many ties and nulls."""
    rng = random.Random(1)
    listings: dict[int, dict[str, object]] = {}
    for step in range(4):
        day = date(2026, 1, 26) + timedelta(3 * step)
        for number in range(LISTINGS):
            listing = listings.get(number)
            price = rng.randrange(400_000, 550_000, 50_000)
            if listing is None and number % 3 == step:
                listings[number] = {
                    "ListingKey": f"L{number:02}",
                    "PostalCode": f"9810{rng.randint(1, 3)}",
                    "City": rng.choice(["Seattle", "Seattle", "Burien", "bellevue", None]),
                    "StandardStatus": "Active",
                    "ListPrice": price,
                    "BedroomsTotal": rng.choice([1, 2, 3, None]),
                    "LivingArea": rng.choice([1000, 1500.5, 2000, None]),
                    "OnMarketDate": str(day),
                }
            elif listing and listing["StandardStatus"] != "Closed":
                sale: dict[str, object] = {
                    "StandardStatus": "Closed",
                    "ClosePrice": price,
                    "CloseDate": str(day),
                }
                changes: list[dict[str, object]] = [sale, sale, {"StandardStatus": "Pending"}]
                listing.update(rng.choice([*changes, {"ListPrice": price}, {"ListPrice": 350_000}]))
        Path("day.ndjson").write_text("".join(json.dumps(it) + "\n" for it in listings.values()))
        warehouse(f"import day.ndjson --as-of {day}")
    warehouse("compact")


def cell(kind: int, value: object) -> Cell:
    """Reads text or JSON as the type that the column has in PostgreSQL."""
    if value is None:
        return None
    text = value.decode() if isinstance(value, bytes) else str(value)
    if kind in INTEGERS | FRACTIONS:
        return float(text)
    if kind in TIMES:
        time = datetime.fromisoformat(text)
        return str(time.astimezone(timezone.utc).replace(tzinfo=None) if time.tzinfo else time)
    return text[0].lower() if kind == BOOLEAN else text


def is_close(ours: Cell, theirs: Cell) -> bool:
    if isinstance(ours, float) and isinstance(theirs, float):
        return math.isclose(ours, theirs, rel_tol=TOLERANCE, abs_tol=TOLERANCE)
    return ours == theirs


def difference(query: Query, ours: list[Row], theirs: list[Row]) -> str:
    """Compares the rows as multisets, and their sort keys as sequences."""

    def rounded(row: Row) -> list[str]:
        return [f"{round(it, 6) + 0.0:.9g}" if isinstance(it, float) else repr(it) for it in row]

    if len(ours) != len(theirs):
        return f"{len(ours)} rows, expected {len(theirs)}"
    for found, expected in zip(sorted(ours, key=rounded), sorted(theirs, key=rounded)):
        if not all(map(is_close, found, expected)):
            return f"{found}, expected {expected}"
    for found, expected in zip(ours, theirs):
        if not all(is_close(found[at], expected[at]) for at in query.sorted_by):
            return f"out of order: {found}, expected {expected}"
    return ""


class Comparison:
    def __init__(self, address: str, reference: str) -> None:
        self.address = address
        self.notices: list[str] = []
        self.ours = self.connect()
        self.theirs = psycopg.connect(reference, autocommit=True)
        self.programs = {"sql serve": self.through_server, "platbook sql": self.through_command}

    def connect(self) -> psycopg.Connection:
        connection = psycopg.connect(self.address, autocommit=True)
        connection.add_notice_handler(
            lambda notice: self.notices.append(str(notice.message_primary))
        )
        return connection

    def through_server(self, sql: str) -> Result:
        # A panic ends the session.
        if self.ours.closed:
            self.ours = self.connect()
        self.notices.clear()
        answer = ask(self.ours, sql)
        return Result(answer.rows, " ".join(self.notices), answer.error)

    def through_command(self, sql: str) -> Result:
        flags = f"--warehouse warehouse -o json --seconds {SECONDS_MAX}".split()
        done = subprocess.run(
            [PLATBOOK_SQL, *flags, sql], capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            return Result(error=done.stderr or f"exit status {done.returncode}")
        # Two columns can have the same name.
        rows = json.loads(
            done.stdout, object_pairs_hook=lambda pairs: [value for _, value in pairs]
        )
        return Result(rows, done.stderr)

    def outcomes(self, label: str, query: Query) -> Iterator[tuple[str, str]]:
        """Yields each program with its outcome, and prints the details unless that is a match."""
        reference = ask(self.theirs, query.for_postgresql())
        assert not reference.error, f"{query.sql}: {reference.error}"

        def read(rows: Sequence[Sequence[object]]) -> list[Row]:
            return [
                [cell(*pair) for pair in zip(reference.types, row, strict=True)] for row in rows
            ]

        for program, run in self.programs.items():
            result = Result()
            try:
                result = run(query.sql)
                detail = result.error or difference(query, read(result.rows), read(reference.rows))
            except ValueError as error:
                detail = f"unreadable: {error}"
            if result.error:
                outcome = "fails"
            elif result.warning:
                outcome = "differs with a warning" if detail else "matches with a warning"
            else:
                outcome = "differs silently" if detail else "matches"
            if outcome != "matches":
                detail = " ".join(f"{detail} {result.warning}".split())[:400]
                print(f"{label}: {program} {outcome}: {detail}\n  {query.sql}", flush=True)
            yield program, outcome

    def generated(self, start: int) -> Iterator[tuple[int, Query]]:
        """Yields the queries that PostgreSQL accepts, except most of those without rows."""
        for seed in itertools.count(start):
            query = generate(seed)
            answer = ask(self.theirs, f"SELECT FROM ({query.sql}) q LIMIT {ROWS_MAX}")
            assert not self.theirs.closed, answer.error
            if not answer.error and len(answer.rows) < ROWS_MAX and (answer.rows or seed % 4 == 0):
                yield seed, query


def written(path: Path) -> Iterator[tuple[int, Query]]:
    """Yields a query for each line. Its order is checked if it ends by sorting by positions."""
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if line and not line.startswith("--"):
            order = re.search(r"ORDER BY ((\d+( DESC)?(, )?)+)$", line)
            yield (
                number,
                Query(line, [int(at) - 1 for at in re.findall(r"\d+", order[1] if order else "")]),
            )


def check(
    comparison: Comparison, label: str, queries: Iterator[tuple[int, Query]], share: float
) -> bool:
    counts: dict[str, Counter[str]] = {program: Counter() for program in comparison.programs}
    try:
        for number, query in queries:
            for program, outcome in comparison.outcomes(f"{label} {number}", query):
                counts[program][outcome] += 1
    finally:
        # An interrupted run reports its counts too.
        for program, count in counts.items():
            print(f"{program}, {count.total()} {label}s: {dict(count.most_common())}", flush=True)
    return all(
        not it["differs silently"] and it["matches"] >= share * it.total() for it in counts.values()
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("platbook", help="the absolute path of the command")
    parser.add_argument("--queries", type=int, default=20, help="the number of generated queries")
    parser.add_argument("--start", type=int, default=1, help="the seed of the first one")
    options = parser.parse_args()
    file = Path(__file__).resolve().with_name("planner_queries.sql")
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        import_market()
        with server(f"--seconds {SECONDS_MAX}") as address, postgres() as reference:
            comparison = Comparison(address, reference)
            copy_tables(comparison.ours, comparison.theirs, TABLES)
            generated = itertools.islice(comparison.generated(options.start), options.queries)
            passed = [
                check(comparison, "line", written(file), 1),
                check(comparison, "seed", generated, MATCHING_MIN),
            ]
    sys.exit(0 if all(passed) else "the results are not those of PostgreSQL")


if __name__ == "__main__":
    main()
