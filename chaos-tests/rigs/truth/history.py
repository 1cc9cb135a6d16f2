"""Checks the warehouse's tables, as `platbook sql` and DuckDB read them."""

import json
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator
from datetime import datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any

import duckdb
import duckdb_extension_delta
from rigs.launcher import until

from . import oracle
from .listing import EPOCH, Listing, day_of, timestamp
from .market import Change
from .present import summary
from .report import Report, Row
from .site import TIMEOUT_S, WAREHOUSE, Site

# Runs `SELECT columns FROM source`.
Engine = Callable[[Iterable[str], str], list[tuple[Any, ...]]]

FACTS = ["id", "zip", "standard_status", "list_price", "visibility"]
VALIDITY = [f"CAST({name} AS VARCHAR)" for name in ("version_from", "valid_from", "valid_to")]
OPEN = "open"


def platbook_sql(site: Site, tables: tuple[str, str] = WAREHOUSE) -> Engine:
    def select(columns: Iterable[str], source: str) -> list[tuple[Any, ...]]:
        named = {f"c{number}": column for number, column in enumerate(columns)}
        query = f"SELECT {', '.join(f'{column} AS {name}' for name, column in named.items())} FROM {source}"
        return [tuple(map(json.loads(line).get, named)) for line in site.run("sql", *tables, query).splitlines()]

    return select


def duck_db(site: Site) -> Engine:
    (extension,) = Path(duckdb_extension_delta.__file__).parent.glob("extensions/*/*.duckdb_extension")
    connection = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
    connection.execute(f"SET enable_progress_bar_print = false; LOAD '{extension}'")
    # The statements define only the views that the query names.
    query = "SELECT 1 FROM listings_at(), listing_events, listing_sales, market_days LIMIT 0"
    statements = site.run("sql", "--warehouse", str(site.directory / "tables"), "--duckdb", query)
    connection.execute(statements.replace("INSTALL delta;", ""))
    return lambda columns, source: connection.execute(f"SELECT {', '.join(columns)} FROM {source}").fetchall()


def facts(listing: Listing) -> Row:
    return listing.id, listing.zip, listing.status, listing.price, "public" if listing.is_public else "hidden"


def parse_time(text: str) -> str:
    if text.startswith("9999"):
        return OPEN
    return timestamp((datetime.fromisoformat(text) - EPOCH) // timedelta(milliseconds=1))


def validity(interval: oracle.Interval) -> Row:
    return timestamp(interval.start), OPEN if interval.end == oracle.FOREVER else timestamp(interval.end)


def versions(rows: Iterable[tuple[Any, ...]]) -> list[Row]:
    """Joins the monthly pieces of each version. A row ends with the columns of `VALIDITY`."""
    found: list[Row] = []
    for values, (since, start, end) in sorted((row[:-3], list(map(parse_time, row[-3:]))) for row in rows):
        if found and found[-1] == (*values, since, start) and start.endswith("-01T00:00:00.000Z"):
            found[-1] = (*values, since, end)
        else:
            found.append((*values, start, end))
    return found


def with_text_days(columns: Iterable[str]) -> list[str]:
    return ["CAST(day AS VARCHAR)" if name == "day" else f'"{name}"' for name in columns]


def await_complete(site: Site, at: int) -> None:
    """Waits until the running warehouse says that its history has every message from before `at`."""

    def is_complete() -> bool:
        # The metric is cheaper to poll than the command.
        if site.metric("warehouse", "platbook_warehouse_derived_timestamp_seconds") < at // 1_000:
            return False
        return (json.loads(site.run("warehouse", "status", *WAREHOUSE, "-o", "json"))["complete_until"] or 0) >= at

    until("a round completes the history", is_complete, TIMEOUT_S)


def check_function(report: Report, select: Engine, name: str, listings: dict[int, list[Listing]]) -> None:
    """Checks a table function, which must return `listings` for each of their times."""
    expected = [(*facts(one), timestamp(at)) for at in listings for one in listings[at]]
    parts = [f"SELECT {', '.join(FACTS)}, '{at}' AS moment FROM {name}('{at}')" for at in map(timestamp, listings)]
    report.compare(name, expected, select([*FACTS, "moment"], f"({' UNION ALL '.join(parts)}) AS moments"))


def numbered(rows: Iterable[Row]) -> list[Row]:
    """Adds each row's place among those of its listing, whose ID comes first."""
    places: defaultdict[object, Iterator[int]] = defaultdict(count)
    return [(row[0], next(places[row[0]]), *row[1:]) for row in rows]


def bodies(select: Engine) -> list[str]:
    """Returns the body of every version in the history, in the order of their starts."""
    source = "listing_history JOIN listing_changes USING (zip, id, revision)"
    rows = {(parse_time(start), body) for start, body in select([VALIDITY[0], "body"], source)}
    return [body for _, body in sorted(rows)]


class Tables:
    """Compares the tables with `changes`."""

    def __init__(self, report: Report, select: Engine, changes: list[Change]) -> None:
        self.report = report
        self.select = select
        self.changes = changes

    def check_intervals(self, unsettled: Container[object] = ()) -> None:
        """Checks every version, except those of the listings whose IDs are `unsettled`."""
        expected = [(*facts(one.listing), *validity(one)) for one in oracle.intervals(self.changes)]
        found = versions(self.select(FACTS + VALIDITY, "listing_history"))
        self.report.compare("listing_history", [row for row in expected if row[0] not in unsettled],
                            [row for row in found if row[0] not in unsettled])

    def check_moments(self, moments: list[int]) -> None:
        check_function(self.report, self.select, "listings_at", {at: oracle.listings(self.changes, at) for at in moments})

    def check_bodies(self, at: int) -> None:
        """Checks the join that docs/sql.md describes, and that the highest revision is the present."""
        join = "JOIN listing_changes USING (zip, id, revision)"
        expected = [(*summary(one.listing.body), *validity(one)) for one in oracle.intervals(self.changes)]
        found = self.select(["body", *VALIDITY], f"listing_history {join}")
        self.report.compare("listing_history with bodies", expected,
                            versions((*summary(body), *times) for body, *times in found))
        # Both halves of a move have the same revision.
        newest = ("(SELECT id, op, body, row_number() OVER (PARTITION BY id ORDER BY revision DESC, op DESC) AS place "
                  "FROM listing_changes) AS ranked WHERE place = 1 AND op = 'upsert'")
        for question, moment, source in (("listings_at with bodies", at, f"listings_at('{timestamp(at)}') AS past {join}"),
                                         ("highest revisions", oracle.FOREVER, newest)):
            self.report.compare(question, [summary(one.body) for one in oracle.listings(self.changes, moment)],
                                [summary(body) for (body,) in self.select(["body"], source)])

    def check_events(self) -> None:
        found = self.select(with_text_days(oracle.EventRow._fields), "listing_events")
        self.report.compare("listing_events", oracle.events(self.changes), found)

    def check_order(self) -> None:
        """Checks that each listing's events have the market's order, even where versions have no room."""
        kinds = ("price_cut", "price_rise", "pending", "back_on_market", "off_market")
        expected = [(one.id, one.event, one.price) for one in oracle.events(self.changes) if one.event in kinds]
        found = sorted(self.select(["ordinal", "id", "event", "price"], f"listing_events WHERE event IN {kinds}"))
        self.report.compare("order of events", numbered(expected), numbered(row[1:] for row in found))

    def check_statistics(self, end: int, hidden: Container[object] = (), unsettled: Container[object] = ()) -> None:
        """Checks the days before `end`, and the sales. Those of `hidden` IDs must be absent, and those of `unsettled` ones may be."""
        sales = [(one.id, one.zip, one.day, one.price) for one in oracle.events(self.changes) if one.event == "closed"]
        found = self.select(with_text_days(["id", "zip", "day", "close_price"]), "listing_sales")
        shown = [row for row in sales if row[0] not in hidden and (row[0] not in unsettled or row in found)]
        self.report.compare("listing_sales", shown, found)
        days = list(oracle.days(self.changes, end))
        for table in ("zip_days", "market_days"):
            found = self.select(with_text_days(oracle.DayRow._fields), f"{table} WHERE day < DATE '{day_of(end)}'")
            self.report.compare(table, days, found)
