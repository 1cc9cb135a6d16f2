"""Delivers the market as weekly exports without modification times, one of them out of order."""

import email
import json
import re
from collections import Counter
from dataclasses import dataclass, replace
from functools import cached_property
from typing import cast

from rigs.launcher import until

from . import history, oracle, present
from .emails import Subscriber
from .listing import DAY, Listing, Status, now
from .market import Market
from .report import Report
from .site import TIMEOUT_S, WRITER, Site, call

# The export of the third week arrives after that of the fourth.
WEEKS = (1, 2, 4, 3, 5)
ABSENT = cast(Status, "Off the market")
MARK = re.compile(r',"@platbook.absent_since":"[^"]*"')
ABSENT_CARD = re.compile(rf"^.*· {ABSENT}.*\n.*\n.*/listing/(\S+)$", re.MULTILINE)
# This market is compressed into five weeks, so it can lose most of its offers between two exports.
LOAD = ("load", "--mark-absent", "--max-absent", "80%", "--complete", "-o", "json")


@dataclass(frozen=True)
class Exported(Listing):
    """A row of an export, which counts the days on the market up to the time `taken`."""

    taken: int = 0

    @cached_property
    def body(self) -> str:
        end = self.taken if self.status == "Active" else self.status_changed
        return f'{super().body[:-1]},"DaysOnMarket":{(end - self.listed) // DAY}}}'


def is_weekly(seed: int) -> bool:
    return seed % 5 == 1


class WeeklyScenario:
    def __init__(self, market: Market, site: Site, report: Report) -> None:
        self.market = market
        self.site = site
        self.report = report
        # The last exported version of each listing, and the offers that a later export has lacked.
        self.exported: dict[str, Listing] = {}
        self.absent: set[str] = set()
        # How often each public listing has left the market in that way.
        self.departures: Counter[str] = Counter()

    def run(self) -> None:
        site = self.site
        site.start_present(nodes=1, shards=2)
        site.serve("alerts", "alerts", "--smtp", "maildir:mailbox", "--wait", "0",
                   "--listing-page", "https://homes.example.com/listing/{id}", *site.store)
        site.run(*WRITER, "--until-now", *site.store)
        site.wait_ready()
        for number, week in enumerate(WEEKS):
            self.report.stage = f"export of week {week}"
            if week < max(WEEKS[:number], default=0):
                self.load_older(week)
            else:
                self.load(week)
            self.check_present()
        if not self.departures:
            raise RuntimeError("no offer has left the exports")
        self.check_history()

    def export(self, week: int) -> list[Listing]:
        """Writes the file of a week. As in many real exports, an expired listing simply drops out."""
        taken = self.market.start + week * 7 * DAY
        listings: list[Listing] = [Exported(**vars(replace(one, has_timestamps=False)), taken=taken)
                                   for one in oracle.listings(self.market.changes, taken) if one.status != "Expired"]
        (self.site.directory / f"week-{week}.ndjson").write_text("".join(f"{one.body}\n" for one in listings))
        return listings

    def load(self, week: int) -> None:
        listings = {one.id: one for one in self.export(week)}
        offers = {key for key, one in self.exported.items() if one.status == "Active"} - self.absent
        leaving = offers - listings.keys()
        subscriber = Subscriber(self.site, f"week-{week}", self.market.zips)
        for home in {self.exported[key].home for key in leaving}:
            subscriber.watch(home)
        changes = json.loads(self.site.run(*LOAD, f"week-{week}.ndjson", *self.site.store))["changes"]
        self.report.compare("marked offers", [(len(leaving),)], [(changes["marked_absent"],)])
        self.exported |= listings
        self.absent = (self.absent | leaving) - listings.keys()
        public = [self.exported[key] for key in leaving if self.exported[key].is_public]
        self.departures.update(one.id for one in public)
        self.check_emails(subscriber, public)

    def load_older(self, week: int) -> None:
        self.export(week)
        _, token = present.stream(self.site.router, "now")
        self.site.run(*LOAD, f"week-{week}.ndjson", *self.site.store, statuses=(1,))
        self.report.compare("change stream", [], present.stream(self.site.router, token)[0])

    def current(self) -> list[Listing]:
        return [replace(one, status=ABSENT) if key in self.absent else one for key, one in self.exported.items()]

    def check_present(self) -> None:
        written = now()
        urls = [f"{self.site.router}/v1/zips/{code}/listings" for code in self.market.zips]
        bodies = [MARK.subn("", body) for url in urls for body in present.read(url)]
        expected = [(*present.summary(one.body), int(key in self.absent)) for key, one in self.exported.items()]
        self.report.compare("ZIPs", expected, [(*present.summary(body), marks) for body, marks in bodies])
        present.check_search(self.report, self.site.url("search"), self.market.zips, self.current(), written)

    def check_emails(self, subscriber: Subscriber, leaving: list[Listing]) -> None:
        """Checks that each home's follower is told, unless another listing keeps it on the market."""
        homes = {one.id: one.home for one in leaving}
        remaining = {one.home for one in self.current() if one.status != ABSENT and one.is_public}
        required = set(homes.values()) - remaining

        def texts() -> list[str]:
            messages = [email.message_from_bytes(path.read_bytes()) for path in subscriber.mailbox.glob("*")]
            parts = [part for one in messages if subscriber.address in one["to"] for part in one.walk()]
            plain = [cast(bytes, one.get_payload(decode=True)) for one in parts if one.get_content_type() == "text/plain"]
            return [text.decode().replace("\r\n", "\n") for text in plain]

        # The email about a later listing shows that alerts has read the whole export. Otherwise it
        # could combine these changes with the next week's.
        marker = self.market.list_today(now()).listing
        assert marker
        subscriber.watch(marker.home)
        url = f"{self.site.router}/v1/listings/{marker.id}"
        call("PUT", url, marker.body, {"content-type": "application/json"})
        until("the marker's email has arrived", lambda: f"/listing/{marker.id}" in "".join(texts()), TIMEOUT_S)
        until("the outbox is empty", lambda: self.site.metric("alerts", "platbook_alerts_outbox") == 0, TIMEOUT_S)
        call("DELETE", url)
        call("DELETE", subscriber.url)
        told = {key for text in texts() for key in ABSENT_CARD.findall(text)}
        untold = required - {homes.get(key) for key in told}
        self.report.compare("homes without an email", [], [(home.parcel,) for home in untold])
        self.report.compare("emails about offers that have not left", [], [(key,) for key in told - homes.keys()])

    def check_history(self) -> None:
        self.report.stage = "weekly exports, warehouse"
        self.site.run(*WRITER, "--until-now", *self.site.store)
        select = history.platbook_sql(self.site)
        self.report.compare("listings_at", map(history.facts, self.current()), select(history.FACTS, "listings_at(now())"))
        self.report.compare("off_market events", [(key, None) for key in self.departures.elements()],
                            select(["id", "standard_status"], "listing_events WHERE event = 'off_market'"))
        active = Counter(one.zip for one in self.current() if one.is_public and one.status == "Active")
        today = "zip_days WHERE day = (SELECT max(day) FROM zip_days) AND active > 0"
        self.report.compare("inventory", active.items(), select(["zip", "active"], today))
