"""Compares the emails of ordinary searches with the events that the rig has sent."""

from collections import defaultdict

import polars as pl
from polars import col

from . import seeds
from .country import covering, key
from .traffic import Traffic

# The limits of the alerts service, beyond which a match waits or is only counted.
EMAILS_PER_HOUR_MAX = 6
SHOWN_MAX = 20
# Rounding decides whether a map area includes a home within about a metre of its edge.
EDGE_DEGREES = 1e-5


class Mailboxes:
    def __init__(self, traffic: Traffic) -> None:
        self.traffic = traffic
        self.country = traffic.country
        awake = self.country.searches.filter(seeds.is_awake(traffic.settings))
        events = [(number, price) for number, price in traffic.history if number >= self.country.small_lots]
        self.permitted = self.matches(awake, events, EDGE_DEGREES)
        # An email shows a listing as it is when sent, so only its last event must be reported.
        self.due = self.matches(awake, list(dict(events).items()), -EDGE_DEGREES)

    def matches(self, searches: pl.DataFrame, events: list[tuple[int, int]], margin: float) -> dict[str, set[int]]:
        """Returns the offers that each user accepts at the price of an event."""
        prices = pl.Series([price for _, price in events], dtype=pl.Int32)
        offers = self.country.offers[[number for number, _ in events]].with_columns(price=prices)
        searches = searches.with_columns(col("south", "west") - margin, col("north", "east") + margin)
        found = defaultdict(set)
        for pairs in covering(searches, offers):
            for search, home in pairs.filter(col("accepts")).select("number", "home").iter_rows():
                found[seeds.user(search)].add(home)
        return found

    def is_limited(self, user: str) -> bool:
        return (self.traffic.recipients[user] >= EMAILS_PER_HOUR_MAX
                or len(self.traffic.shown.get(user, ())) >= SHOWN_MAX)

    def unreported(self, is_limited: bool = False) -> list[str]:
        with self.traffic.lock:
            return [f"{key(number)} to {user}" for user, numbers in self.due.items()
                    if self.is_limited(user) == is_limited
                    for number in numbers.difference(self.traffic.shown.get(user, ()))]

    def causeless(self, digests: list[int]) -> list[str]:
        """Returns what was shown without a matching event. Of all digests, only `digests` were due."""
        permitted = self.permitted | self.matches(self.country.searches[digests], self.traffic.history, EDGE_DEGREES)
        with self.traffic.lock:
            return [f"{key(number)} to {user}" for user, numbers in self.traffic.shown.items()
                    for number in numbers.difference(permitted.get(user, ()))]
