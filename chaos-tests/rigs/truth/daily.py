"""The seeds that deliver the market day by day, through `pull` or with a change of the feed's shape.

A pulled listing is dated by its poll, so these seeds check the order of the versions and not their times.
"""

import contextlib
import json
from collections.abc import Iterable

from rigs.launcher import until

from . import history, oracle, present, shapes
from .backups import Rehearsal
from .delivery import Message
from .listing import DAY, MINUTE, Listing, midnight, now, timestamp
from .market import DAYS, Change, Market
from .report import Report, Row
from .shapes import RECODED, RENAMED, RESCALED, Record, Shape
from .site import TIMEOUT_S, WRITER, Site
from .sources import STATUSES, Pulled, Queued, Source

CYCLE = 20
# By the seed's place in the cycle: whether it pulls, and the shapes that its feed takes in successive
# cycles. New status codes would only make a filter by status select nothing.
VARIANTS: dict[int, tuple[bool, list[Shape]]] = {
    6: (True, []),
    11: (False, [RENAMED, RECODED, RESCALED]),
    16: (True, [RESCALED, RENAMED]),
}
# The fields that `pull` adds to a listing.
ADDED = ("Media", "@platbook.source")


def is_daily(seed: int) -> bool:
    return seed % CYCLE in VARIANTS


def row(record: Record) -> Row:
    fields = {name: value for name, value in record.items() if name not in ADDED}
    return present.summary(json.dumps({"ListPrice": None} | fields, sort_keys=True))


class DailyScenario:
    def __init__(self, seed: int, site: Site, report: Report) -> None:
        self.seed = seed
        self.site = site
        self.report = report
        self.is_pulled, choices = VARIANTS[seed % CYCLE]
        self.shape = choices[seed // CYCLE % len(choices)] if choices else None
        self.market = Market(seed, end=midnight(now() - MINUTE), is_prompt=True)
        self.received: list[Message] = []
        # What the provider last said about each listing.
        self.records: dict[str, Record] = {}
        # Every version that the store must have had, in order.
        self.versions: list[Record] = []

    def run(self) -> None:
        self.site.start_present(nodes=1, shards=2)
        self.site.run(*WRITER, "--until-now", *self.site.store)
        self.source: Source = Pulled(self.site) if self.is_pulled else Queued(self.site, self.seed)
        self.site.wait_ready()
        sound_days = DAYS // 2 if self.shape else DAYS
        for day in range(sound_days):
            self.report.stage = f"day {day + 1}"
            self.publish(self.changes_of(day))
            self.check_store(self.site.router, is_swept=False)
            if day % 7 == 6:
                self.restart_and_check()
        self.report.compare("feed watch", [], shapes.warnings(self.site, self.source.server))
        if self.shape:
            self.change_shape(self.shape, range(sound_days, DAYS))
        self.check_history()
        self.report.stage = "restored backup"
        rehearsal = Rehearsal(self.site, self.report, self.seed)
        rehearsal.restore(self.check_store)
        self.report.stage = "restored backup, after files were damaged"
        rehearsal.damage_files()
        rehearsal.restore(self.check_store)

    def change_shape(self, shape: Shape, days: range) -> None:
        """Resends all listings in a shape that makes answers wrong, and continues the market in it."""
        self.report.stage = "changed shape"
        self.publish(self.known(), shape)
        for day in days:
            self.publish(self.changes_of(day), shape)
        findings = self.check_findings(shape.topics)
        self.report.compare("unknown examples", [], [one for one in findings if one.example not in self.records])
        # The other seeds rely on the log to show that there was no finding.
        until("a finding is logged", lambda: shapes.warnings(self.site, self.source.server), TIMEOUT_S)
        self.report.stage = "changed shape, after a restart"
        self.site.servers[self.source.server].process.stop(TIMEOUT_S)
        self.site.restart(self.source.server)
        self.site.wait_ready()
        self.check_findings(shape.topics)
        self.report.stage = "accepted shape"
        for source in {finding.source for finding in findings}:
            self.site.run("feed", "accept", source, *self.site.store)
        self.check_findings(())
        self.report.stage = "repaired feed"
        self.publish(self.known())
        self.restart_and_check()

    def changes_of(self, day: int) -> list[Change]:
        return [change for change in self.market.changes if (change.sent - self.market.start) // DAY == day]

    def known(self) -> list[Change]:
        return [message.change for message in self.received]

    def selected(self) -> list[Listing]:
        return [listing for listing in oracle.listings(self.known()) if self.source.selects(listing)]

    def publish(self, changes: Iterable[Change], shape: Shape | None = None) -> None:
        """Publishes the last of each listing's changes, as modified now."""
        sent = now()
        latest = oracle.latest(changes)
        for key, change in latest.items():
            self.received.append(Message(change, sent))
            if change.listing:
                record = json.loads(change.listing.body) | {"ModificationTimestamp": timestamp(sent)}
                self.records[key] = shape.apply(record) if shape else record
                self.versions += [self.records[key]] * self.source.selects(change.listing)
        self.source.publish({key: self.records[key] if one.listing else None for key, one in latest.items()})

    def check_store(self, router: str, is_swept: bool = True) -> None:
        urls = [f"{router}/v1/zips/{code}/listings" for code in self.market.zips]
        found = [json.loads(body) for url in urls for body in present.read(url)]
        if self.is_pulled and not is_swept:
            # A listing that has left the filter may stay until the sweep, but not as an offer.
            found = [one for one in found
                     if one["StandardStatus"] in STATUSES and one["ListingKey"] not in self.source.unannounced]
        self.report.compare("ZIPs", [row(self.records[listing.id]) for listing in self.selected()], map(row, found))

    def check_history(self) -> None:
        self.report.stage = "history"
        self.site.run(*WRITER, "--until-now", *self.site.store)
        select = history.platbook_sql(self.site)
        found = [json.loads(body) for body in history.bodies(select)]
        # `pull` may also store the version with which a listing leaves the filter.
        found = [one for one in found if not self.is_pulled or one["StandardStatus"] in STATUSES]
        self.report.compare("order of versions", history.numbered(map(row, self.versions)), history.numbered(map(row, found)))
        self.report.compare("warehouse_gaps", [], select(["shard", "first", "last"], "warehouse_gaps"))

    def restart_and_check(self) -> None:
        self.source.restart()
        self.check_store(self.site.router)
        present.check_search(self.report, self.site.url("search"), self.market.zips, self.selected(), now())
        self.check_findings(())

    def check_findings(self, topics: tuple[str, ...]) -> list[shapes.Finding]:
        found: list[shapes.Finding] = []

        def are_named() -> bool:
            found[:] = shapes.findings(self.site, self.source.server)
            return tuple(finding.topic for finding in found) == topics

        with contextlib.suppress(TimeoutError):  # The comparison names the difference.
            until("the doctor names the causes", are_named, TIMEOUT_S)
        self.report.compare("doctor", [(topic,) for topic in topics], [(finding.topic,) for finding in found])
        return found
