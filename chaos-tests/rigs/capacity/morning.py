"""Makes a part of a morning's digests due at a chosen time, through the API alone.

A digest is due at a minute of its hour that the service derives from its place, and all digests of
a run are seeded with an hour that it never reaches. This module asks the service for those minutes.
It then moves the places whose minute falls into the chosen period to the current hour, each with
all of its daily digests, so that they share as much work as in a real morning."""

import json
import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import polars as pl
from polars import col

from . import seeds
from .country import KINDS, Country, covering
from .deployment import client
from .traffic import Traffic

HOUR_S = 3_600
# The hours of these time zones start at different minutes, which triples the places to choose from.
# None has daylight saving time.
ZONES = {"UTC": 0, "Asia/Kolkata": 19_800, "Asia/Kathmandu": 20_700}
# The share of the map areas whose minute is looked up. A morning needs 15% of them.
SURVEYED_SHARE = 0.2
SURVEYED_MIN = 300
THREADS = 4


@dataclass(eq=False)
class Group:
    """The daily digests of one ZIP or city, or one digest of a map area."""

    kind: str
    numbers: list[int]
    # When they are due within their hour.
    offset_s: float = 0

    def due(self, earliest: float) -> tuple[float, str]:
        """Returns the first time from `earliest` at which they can be due, and the zone for it."""
        return min((earliest + (self.offset_s - shift - earliest) % HOUR_S, zone) for zone, shift in ZONES.items())


@dataclass
class Batch:
    numbers: list[int]
    start: float
    end: float


class Morning:
    def __init__(self, traffic: Traffic) -> None:
        self.traffic = traffic
        self.site = traffic.site
        self.country: Country = traffic.country
        daily = self.country.searches.filter(when="daily")
        self.groups = [
            Group(kind, numbers) for kind, place in (("zip", "zip"), ("city", "town"))
            for numbers in daily.filter(kind=kind).group_by(place).agg("number").sort(place)["number"].to_list()]
        # Whole neighbourhoods are surveyed, because neighbouring areas share work.
        areas = daily.filter(kind="area").sort("zip")["number"]
        surveyed = areas.head(max(SURVEYED_MIN, round(len(areas) * SURVEYED_SHARE)))
        self.groups += [Group("area", [number]) for number in surveyed]
        self.edit_s = 0.0
        # The digests that have been made due and can match.
        self.scheduled: list[int] = []

    def survey(self) -> None:
        def look_up(group: Group) -> None:
            path = f"/v1/users/{seeds.user(group.numbers[0])}/searches/home"
            group.offset_s = client.get(self.site.servers["alerts"][1], path)["next_digest"] / 1e3 % HOUR_S

        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(look_up, self.groups))
        # Edits that change nothing show how far ahead a batch must be scheduled.
        sample = {group.numbers[0]: (seeds.distant_hour(), "UTC") for group in self.groups[-40:]}
        self.edit(sample, matches_nothing=False)

    def edit(self, hours: dict[int, tuple[int, str]], matches_nothing: bool) -> dict[int, float]:
        """Gives searches an hour and a time zone, and returns when each was saved."""
        def save(search: dict[str, object]) -> float:
            number = int(str(search["number"]))
            hour, zone = hours[number]
            body = {"email": f"{seeds.user(number)}@example.com", str(search["parameter"]): search["place"],
                    "when": "daily", "hour": hour, "time_zone": zone,
                    **{name: search[name] for name in ("min_price", "max_price", "min_beds")},
                    **({"min_lot": 50_000} if matches_nothing else {})}
            client.call(self.site.servers["alerts"][number % 2], "PUT",
                        f"/v1/users/{seeds.user(number)}/searches/home", json.dumps(body).encode())
            return time.time()

        started = time.monotonic()
        searches = self.country.with_criteria(self.country.searches[list(hours)]).iter_rows(named=True)
        with ThreadPoolExecutor(THREADS) as pool:
            saved = dict(zip(hours, pool.map(save, searches)))
        self.edit_s = (time.monotonic() - started) / len(hours)
        return saved

    def choose(self, start: float, seconds: float, count: float, must_send: bool) -> list[Group]:
        """Returns about `count` digests in the usual mix of kinds, and at least one."""
        chosen = []
        for kind, share in KINDS.items():
            groups = [one for one in self.groups if one.kind == kind and one.due(start)[0] < start + seconds]
            if kind != "area":
                random.Random(1).shuffle(groups)
            left = count * share
            for group in groups:
                # A large city can have more digests than the whole batch.
                if left > 0 and len(group.numbers) <= max(2 * left, count):
                    chosen.append(group)
                    left -= len(group.numbers)
        if must_send:
            # So few digests might all be empty. Add the next one that is not.
            sending = self.expected([number for group in self.groups for number in group.numbers])
            groups = [group for group in self.groups if sending.intersection(group.numbers)]
            chosen += [one for one in sorted(groups, key=lambda group: group.due(start))[:1] if one not in chosen]
        return chosen or [min(self.groups, key=lambda group: group.due(start))]

    def schedule(self, rate: float, seconds: float, after_s: float = 0, matches_nothing: bool = False) -> Batch:
        """Makes digests due for `seconds`, from at least `after_s` after this function returns."""
        start = time.time() + 1.3 * rate * seconds * self.edit_s + 1 + after_s
        must_send = self.country.settings.is_test and not matches_nothing
        groups = sorted(self.choose(start, seconds, rate * seconds, must_send), key=lambda group: group.due(start))
        used = set(groups)
        self.groups = [group for group in self.groups if group not in used]
        dues = {number: group.due(start) for group in groups for number in group.numbers}
        hours = {number: (int((due + ZONES[zone]) // HOUR_S % 24), zone) for number, (due, zone) in dues.items()}
        saved = self.edit(hours, matches_nothing)
        if not matches_nothing:
            self.scheduled += hours
        # A digest that was saved after its minute is due tomorrow.
        numbers = [number for number, (due, _) in dues.items() if saved[number] < due - 0.2]
        return Batch(numbers, groups[0].due(start)[0], groups[-1].due(start)[0])

    def unrendered(self, batch: Batch) -> list[str]:
        """Digests are rendered in the order of their times, so it suffices to look at the last ones."""
        paths = (f"/v1/users/{seeds.user(number)}/searches/home" for number in batch.numbers[:-200:-40])
        is_due = any(client.get(self.site["alerts"], path)["next_digest"] / 1e3 <= batch.end + 1 for path in paths)
        return ["digests"] if is_due else []

    def offers(self, numbers: set[int]) -> pl.DataFrame:
        ordered = sorted(numbers)
        prices = pl.Series([self.traffic.prices[number] for number in ordered], dtype=pl.Int32)
        return self.country.offers[ordered].with_columns(price=prices)

    def expected(self, numbers: list[int]) -> set[int]:
        """Returns the digests that must send an email, because they accept an offer that was reduced."""
        offers = self.offers(self.traffic.reduced - self.traffic.sold)
        return {number for pairs in covering(self.country.searches[numbers], offers)
                for number in pairs.filter(col("accepts"))["number"].unique()}
