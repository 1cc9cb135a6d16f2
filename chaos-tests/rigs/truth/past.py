"""Checks a history whose past comes from an archive, and which a feed overlaps and continues.

It has a store of its own, which starts from an export and never sees the first weeks.
"""

import json
from random import Random

from . import feed, history, oracle
from .delivery import Message
from .listing import DAY, ZONE, now
from .market import Market
from .report import Report, Row
from .site import Site

FILES = 7
PARTS = 3
TABLES = ("--warehouse", "past-tables")


def coalesced(rows: list[Row]) -> list[Row]:
    """Joins adjacent versions with equal values. An export repeats the archive's last version."""
    found: list[Row] = []
    for *values, start, end in sorted(rows, key=lambda row: (str(row[0]), str(row[-2]))):
        if found and found[-1][:-2] == tuple(values) and found[-1][-1] == start:
            found[-1] = (*values, found[-1][-2], end)
        else:
            found.append((*values, start, end))
    return found


class Past:
    def __init__(self, site: Site, report: Report, market: Market, seed: int) -> None:
        self.site = site
        self.report = report
        self.market = market
        self.random = Random(f"past {seed}")
        self.is_archive_first = seed % 2 == 1
        self.live_from = self.random.randrange(market.start + 10 * DAY, market.end - 10 * DAY)
        self.archive_until = self.live_from + self.random.randrange(8 * DAY)

    def run(self, received: list[Message]) -> None:
        """`received` has every change of the market, with its duplicates and repeats."""
        self.report.stage = "imported past"
        router = self.site.start_store("past-", nodes=1, shards=2)
        self.store = ("--router", router, "--deadline-ms", "60000")
        *parts, last = self.write_archive([one for one in received if one.change.due <= self.archive_until])
        for part in parts + ([last] if self.is_archive_first else []):
            self.site.run(*part)
        self.catch_up()
        changes = self.market.changes
        published = oracle.latest(change for change in changes if change.sent <= self.live_from).values()
        export = [Message(one, self.live_from if one.listing else one.sent) for one in published]
        live = export + [Message(one, one.sent) for one in changes if one.sent > self.live_from]
        # After the first half, the archive is ahead of the store.
        middle = (self.live_from + self.archive_until) // 2
        for half in ([one for one in live if one.sent <= middle], [one for one in live if one.sent > middle]):
            feed.post(router, sorted(half, key=lambda message: message.sent))
            self.catch_up()
        if not self.is_archive_first:
            self.site.run(*last)
            self.site.run("warehouse", "compact", *TABLES)
        self.check()
        self.report.stage = "imported past, rebuilt"
        self.site.run("warehouse", "rebuild", *TABLES)
        self.check()
        self.site.run("warehouse", "verify", *TABLES, "--within", "0", *self.store)
        self.site.kill("past-router", "past-node-1")
        del self.site.servers["past-router"], self.site.servers["past-node-1"]

    def write_archive(self, messages: list[Message]) -> list[tuple[str, ...]]:
        """Scatters the messages over files, and returns the commands of the parts in any order."""
        lines = [json.dumps(feed.operation(one) | {"sent": one.sent}, separators=(",", ":")) + "\n" for one in messages]
        self.random.shuffle(lines)
        (self.site.directory / "archive").mkdir()
        for number in range(FILES):
            (self.site.directory / f"archive/{number}.ndjson").write_text("".join(lines[number::FILES]))
        return [("warehouse", "import-versions", "archive", "--part", f"{part}/{PARTS}", *TABLES)
                for part in self.random.sample(range(1, PARTS + 1), PARTS)]

    def catch_up(self) -> None:
        self.site.run("warehouse", *TABLES, "--member", "past", "--until-now", "--time-zone", ZONE.get(), *self.store)

    def check(self) -> None:
        market = self.market
        select = history.platbook_sql(self.site, TABLES)
        expected = [(*history.facts(one.listing), *history.validity(one)) for one in oracle.intervals(market.changes)]
        found = history.versions(select(history.FACTS + history.VALIDITY, "listing_history"))
        self.report.compare("listing_history", coalesced(expected), coalesced(found))
        tables = history.Tables(self.report, select, market.changes)
        tables.check_moments([self.live_from - 1, self.live_from, self.archive_until, now()])
        tables.check_events()
        tables.check_order()
        tables.check_statistics(market.end)
