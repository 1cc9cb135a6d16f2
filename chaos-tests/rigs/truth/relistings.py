"""Checks the exact emails about relisted homes, and those that follow an outage of the relay.

Each round of changes is evaluated before the next is sent, so the emails do not depend on timing.
"""

import contextlib
from dataclasses import replace

from rigs.launcher import until

from .emails import Subscriber, facts
from .listing import Listing, now
from .market import Market, offer
from .report import Report
from .site import TIMEOUT_S, Site, call


def expired(listing: Listing) -> Listing:
    return replace(listing, status="Expired")


def cut(listing: Listing, thousands: int) -> Listing:
    return replace(listing, price=listing.price - 1_000 * thousands)


def relisted(listing: Listing) -> Listing:
    return replace(listing, id=f"{listing.id}-again")


class Relistings:
    """The homes that it lists are not part of the market, so it must be the last stage."""

    def __init__(self, site: Site, report: Report, market: Market) -> None:
        self.site = site
        self.report = report
        self.subscriber = Subscriber(site, "relistings", market.zips)
        self.listings = [offer(f"R{number}", market.unlisted.pop(), now(), has_timestamps=False) for number in range(7)]
        self.expected: list[Listing] = []

    def run(self) -> None:
        self.report.stage = "relisted homes"
        later, overlapping, unchanged, cheaper, reduced, ended, marker = self.listings
        for listing in self.listings:
            self.subscriber.watch(listing.home)
        self.send(*self.listings)
        self.expect(*self.listings)
        self.send(expired(later), relisted(overlapping))
        self.expect(expired(later))

        self.report.stage = "relay outage"
        # A maildir cannot be written without this directory.
        drafts = self.subscriber.mailbox.with_name("tmp")
        moved = drafts.rename(drafts.with_name("unavailable"))
        self.send(*map(expired, (overlapping, unchanged, cheaper, ended)), cut(reduced, 1))
        self.send(*map(relisted, (later, unchanged, cut(cheaper, 5))), cut(reduced, 2))
        self.send(cut(reduced, 3))
        until("an email has failed", lambda: self.metric("delayed_total") > 0, TIMEOUT_S)
        moved.rename(drafts)
        # Only one of the four homes whose listings expired has left the market.
        self.expect(relisted(later), relisted(cut(cheaper, 5)), cut(reduced, 3), expired(ended))
        # A superfluous email about the matches that waited would precede this one.
        self.send(cut(marker, 1))
        self.expect(cut(marker, 1))

    def metric(self, name: str) -> float:
        return self.site.metric("alerts", f"platbook_alerts_{name}")

    def send(self, *listings: Listing) -> None:
        goal = self.metric("evaluated_total") + len(listings)
        for listing in listings:
            call("PUT", f"{self.site.router}/v1/listings/{listing.id}", listing.body)
        until("the changes are evaluated", lambda: self.metric("evaluated_total") >= goal, TIMEOUT_S)

    def expect(self, *listings: Listing) -> None:
        """Checks that the emails since the last call show these versions, once each."""
        self.expected += listings
        expected = list(map(facts, self.expected))

        def shown() -> list[tuple[str, str, int]]:
            return [card[:3] for card in self.subscriber.cards()]

        with contextlib.suppress(TimeoutError):  # The comparison names the missing emails.
            until("the emails have arrived", lambda: set(expected) <= set(shown()) and not self.metric("outbox"), TIMEOUT_S)
        self.report.compare("emails", expected, shown())
