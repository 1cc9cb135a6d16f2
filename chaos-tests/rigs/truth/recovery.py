"""Lets a copy of the warehouse follow a cluster that is restored to an earlier time, and then miss changes."""

import json
import shutil
from collections.abc import Container
from dataclasses import replace
from random import Random

from . import feed, history, oracle
from .delivery import Message, export
from .listing import DAY, Listing, day_of, now, timestamp
from .market import Life, Market, offer
from .report import Report, Row
from .site import Site

TABLES = ("--warehouse", "surviving-tables")
PREFIX = "rewound-"


class Recovery:
    """No process may write the site's tables meanwhile, and they must have the whole market."""

    def __init__(self, site: Site, report: Report, market: Market, seed: int) -> None:
        self.site = site
        self.report = report
        self.market = market
        self.random = Random(f"recovery {seed}")
        self.is_replayed = seed % 4 < 2
        self.select = history.platbook_sql(site, TABLES)
        self.tables = history.Tables(report, self.select, market.changes)

    def run(self, moment: int, listings: list[Listing], received: list[Message]) -> None:
        """Restores the `listings` that the store had at `moment`. It has `received` more since."""
        shutil.copytree(self.site.directory / "tables", self.site.directory / TABLES[1])
        self.router = self.site.start_store(PREFIX, nodes=1, shards=2)
        self.store = ("--router", self.router, "--deadline-ms", "60000")
        self.report.stage = "warehouse of a restored cluster"
        before = now()
        self.site.run("restore", "--from", "backup", "--at", timestamp(moment), *self.store)
        self.follow()
        listings = self.with_later_opt_outs(listings)
        hidden = {one.id for one in listings if not one.is_public}
        self.check_past(before, hidden=hidden)
        history.check_function(self.report, self.select, "listings_at", {now(): listings})

        self.report.stage += ", replayed" if self.is_replayed else ", reconciled"
        restored = now()
        if self.is_replayed:
            feed.post(self.router, self.random.sample(received, len(received)))
        else:
            self.reconcile()
        self.follow()
        # A delete may overtake the versions that would make its listing public again.
        self.check_past(before, unsettled=hidden - {one.id for one in oracle.listings(self.market.changes)})
        self.tables.check_moments([restored, now()])
        self.miss_changes()
        self.site.kill(*(server for server in self.site.servers if server.startswith(PREFIX)))

    def with_later_opt_outs(self, listings: list[Listing]) -> list[Listing]:
        """Hides the listings whose newest version in the backup is hidden."""
        changes = self.market.changes
        is_public = {one.id: one.is_public for one in oracle.listings(changes)}
        # Which version of a deleted listing the store took last depends on the order of delivery.
        found: dict[str, str] = dict(self.select(["id", "visibility"], f"listings_at('{timestamp(now())}')"))
        for change in changes:
            if change.listing and not change.listing.is_public:
                is_public.setdefault(change.id, found.get(change.id) == "public")
        return [replace(one, is_public=one.is_public and is_public.get(one.id, True)) for one in listings]

    def follow(self) -> None:
        self.site.run("warehouse", *TABLES, "--until-now", *self.store)
        self.site.run("warehouse", "verify", *TABLES, "--within", "0", *self.store)

    def reconcile(self) -> None:
        sent = now()
        copy = [one.change.listing for one in export(self.market.changes, sent, sent)]
        (self.site.directory / "copy.ndjson").write_text("".join(f"{one.body}\n" for one in copy if one))
        self.site.run("reconcile", "copy.ndjson", "--apply", "--complete", "--all-sources", "--max-deletes", "100%",
                      *self.store)

    def check_past(self, end: int, hidden: Container[object] = (), unsettled: Container[object] = ()) -> None:
        """Checks all events, and the versions and statistics before `end`."""
        self.tables.check_events()
        self.tables.check_statistics(self.market.end, hidden, unsettled)
        self.tables.check_moments([self.market.start + 21 * DAY, self.market.end - 1, end])
        expected = [(*history.facts(one.listing), timestamp(one.start)) for one in oracle.intervals(self.market.changes)]
        source = f"listing_history WHERE valid_from = version_from AND valid_from < '{timestamp(end)}'"
        found = self.select([*history.FACTS, history.VALIDITY[0]], source)
        self.report.compare("listing_history", expected, [(*row[:-1], history.parse_time(row[-1])) for row in found])

    def miss_changes(self) -> None:
        """Cuts the price of a new listing twice, and removes the position from which the warehouse would read that."""
        self.report.stage = "gap"
        life = Life("", offer("MISSED", self.market.unlisted.pop(), now(), has_timestamps=True), self.market.zips, lag=0)
        # A gap begins no later than the last commit of its shard.
        feed.post(self.router, [Message(change, change.sent) for change in life.changes])
        complete = now()
        self.follow()
        life.at = now()
        for _ in range(2):
            life.at += 1
            life.cut()
            life.publish("cut")
        feed.post(self.router, [Message(change, change.sent) for change in life.changes[1:]])
        for line in self.site.run("group", "list", *self.store).splitlines():
            self.site.run("group", "delete", json.loads(line)["name"], *self.store)
        self.follow()

        missed = timestamp(life.changes[1].sent)
        zip_code = life.listing.zip
        present = oracle.listings([*self.market.changes, *life.changes])
        history.check_function(self.report, self.select, "listings_at", {now(): present})
        around = f"warehouse_gaps WHERE missing_from <= '{missed}' AND missing_until > '{missed}'"
        self.report.compare("warehouse_gaps", [(1,)], self.select(["count(*)"], around))
        expected: list[Row] = [
            (f"listings_at('{missed}') WHERE zip = '{zip_code}'", True),
            (f"listings_at('{timestamp(complete)}')", False),
            (f"zip_days WHERE zip = '{zip_code}' AND day = DATE '{day_of(life.at)}'", True),
            (f"zip_days WHERE day < DATE '{day_of(self.market.end)}'", False),
        ]
        found = [(source, "gap" in self.site.log("sql", *TABLES, f"SELECT zip FROM {source}")) for source, _ in expected]
        self.report.compare("warnings", expected, found)
