"""Generates the places, listings and saved searches of a scale run.

The country consists of regions of a million listings each. All regions have the same three metros,
cities and ZIPs, so a change meets the same densities at every size, and a cost that grows between
two runs does so because of the size alone. Two hundred regions have about as many ZIPs, cities and
markets as the United States.

Every value is a hash of its row's number, so any range of rows can be generated on its own."""

import itertools
import math
import random
import time
from collections.abc import Iterator

import polars as pl
from polars import col

from . import workload
from .settings import Settings

REGION_LISTINGS = 1_000_000
# The ZIPs of each metro's larger cities, and its ZIPs in all. In the United States, two thirds of
# the ZIPs are the only one of their city.
METROS = [([24, 12, 5, 3, 2, 2], 130), ([6, 3, 2], 50), ([4, 2], 25)]
MARKET_DEGREES = 1.5
# The offers come first. The other listings were sold in the last ten years, or left the market.
OFFER_SHARE = 0.10
SALE_SHARE = 0.65
KINDS = {"zip": 0.55, "city": 0.20, "area": 0.25}
DAILY_SHARE = 0.45
WEEKLY_SHARE = 0.05
# The kinds of market event, in about their national shares. The first four include each kind.
EVENTS = ["sale", "cut", "new", "contract", "new", "contract", "sale", "contract", "cut", "contract", "new", "contract"]
# In the production mix, ordinary instant searches require this lot size.
LOT_MIN = 3_000
CHUNK_ROWS = 50_000
SYLLABLES = ["ba", "del", "fen", "gor", "ha", "kin", "lo", "mar", "nor", "pe", "ros", "tu"]
STREETS = pl.Series([f" {word.title()} Street" for word in workload.WORDS])
REMARKS = pl.Series([" ".join(random.Random(n).choices(workload.WORDS, k=12)) for n in range(5_000)])


def uniform(seed: int) -> pl.Expr:
    # One round of Polars' hash leaves consecutive numbers correlated.
    return (col("number").hash(seed).hash(seed + 1_000) // 2**24).cast(pl.Float64) / 2**40


def normal(seed: int) -> pl.Expr:
    return (-2 * (1 - uniform(seed)).log()).sqrt() * (2 * math.pi * uniform(seed + 500)).cos()


def integer(seed: int, low: int, high: int) -> pl.Expr:
    """Excludes `high`."""
    return (low + uniform(seed) * (high - low)).cast(pl.Int32)


def multiple(value: pl.Expr, step: int) -> pl.Expr:
    return (value / step).round().cast(pl.Int32) * step


def key(number: int) -> str:
    return f"MLS{number:09}"


def event_of(number: int) -> str:
    return EVENTS[number % len(EVENTS)]


def places(regions: int) -> pl.DataFrame:
    """Returns a row for each ZIP. Those of a metro lie on a spiral, about 4 km apart."""
    rows: list[dict[str, object]] = []
    cities = itertools.count()
    for region in range(regions):
        rng = random.Random(1)
        for metro, (large, zips) in enumerate(METROS, region * len(METROS)):
            sizes = large + [1] * (zips - sum(large))
            towns = [number for size, number in zip(sizes, cities) for _ in range(size)]
            level = rng.uniform(170, 330)
            for at, town in enumerate(towns):
                radius, angle = 0.02 * math.sqrt(at), at * 2.4
                name = "".join(SYLLABLES[town // 12**place % 12] for place in range(5))
                rows.append({
                    "zip": 10_000 + len(rows), "town": town, "city": name.title(),
                    "north": (18.5 + metro % 15) * MARKET_DEGREES + radius * math.sin(angle),
                    "east": (metro // 15 - 81.5) * MARKET_DEGREES + 1.3 * radius * math.cos(angle),
                    "level": level * (1.25 - 2 * radius) * rng.lognormvariate(0, 0.04),
                    "weight": rng.lognormvariate(0, 0.7) * (1.3 - 2 * radius),
                })
    return pl.DataFrame(rows)


def reserved_offers(settings: Settings) -> int:
    """Returns the number of offers that are probes, are cut before the peak or have a market event."""
    events = settings.total(settings.events) + len(EVENTS) if settings.events else 0
    return settings.probes + settings.earlier_cuts + events


def check(settings: Settings) -> None:
    """Raises `ValueError` unless half of the offers are left for edits."""
    if settings.listings < (needed := round(2 * reserved_offers(settings) / OFFER_SHARE)):
        raise ValueError(f"--listings must be at least {needed} for so long a run")


class Country:
    def __init__(self, settings: Settings, now: float | None = None) -> None:
        self.settings = settings
        self.places = places(max(1, round(settings.listings / REGION_LISTINGS)))
        self.today = pl.lit(int(now or time.time()) // 86_400, pl.Int32)
        self.bounds = self.places["weight"].cum_sum() / self.places["weight"].sum()
        self.offers = self.homes(0, round(settings.listings * OFFER_SHARE))
        # The offers are, in this order: probes, those that are cut before the peak, those that have
        # one market event each, and those that are edited in turn.
        self.cut_earlier = range(settings.probes, settings.probes + settings.earlier_cuts)
        self.eventful = range(self.cut_earlier.stop, reserved_offers(settings))
        # Probes are far more frequent than real events, and the earlier cuts stand for a whole day.
        # Lots just below the minimum keep both from flooding the instant searches.
        self.small_lots = self.cut_earlier.stop if settings.is_production else 0
        self.searches = pl.concat(
            self.wishes(first, min(first + 10 * CHUNK_ROWS, settings.searches))
            for first in range(0, settings.searches, 10 * CHUNK_ROWS))

    def placed(self, first: int, end: int, seed: int) -> pl.DataFrame:
        """Returns numbered rows, each with a random ZIP. Neighbours are far apart in the numbering,
        as they are in a database that has grown over years."""
        rows = pl.select(number=pl.int_range(first, end, dtype=pl.Int32))
        at = self.bounds.search_sorted(rows.select(uniform(seed)).to_series())
        return rows.hstack(self.places[at.clip(upper_bound=len(self.places) - 1)])

    def homes(self, first: int, end: int) -> pl.DataFrame:
        area = (1_800 * (0.33 * normal(2)).exp()).clip(500, 6_000).cast(pl.Int32)
        return self.placed(first, end, 1).with_columns(area=area, year=integer(3, 1930, 2024)).select(
            "number", "zip", "town", "city", "area", "year",
            latitude=(col("north") + 0.008 * normal(4)).round(6),
            longitude=(col("east") + 0.01 * normal(5)).round(6),
            beds=(col("area") / 600 + 0.5 * normal(6)).round().clip(1, 7).cast(pl.Int8),
            price=multiple(col("level") * 1_800 * (col("area") / 1_800) ** 0.8
                           * (0.002 * (col("year") - 1977)).exp(), 1_000))

    def facts(self, homes: pl.DataFrame) -> pl.DataFrame:
        """Returns the fields of listings that never change."""
        return homes.select(
            ListingKey="MLS" + col("number").cast(pl.String).str.zfill(9),
            PostalCode=col("zip").cast(pl.String), City="city", StateOrProvince=pl.lit("KS"),
            UnparsedAddress=(col("number") // len(STREETS) + 1).cast(pl.String)
            + pl.lit(STREETS).gather(col("number") % len(STREETS)),
            Latitude="latitude", Longitude="longitude", PropertyType=pl.lit("Residential"),
            PropertySubType=pl.lit("Single Family Residence"), LivingArea="area", BedroomsTotal="beds",
            BathroomsTotalInteger=col("area") // 1_000 + 1, YearBuilt="year",
            LotSizeSquareFeet=pl.when(col("number") < self.small_lots).then(LOT_MIN - 1)
            .otherwise(integer(7, LOT_MIN, 12_000)),
            PublicRemarks=pl.lit(REMARKS).gather(integer(8, 0, len(REMARKS))))

    def offered(self, homes: pl.DataFrame) -> pl.DataFrame:
        """Returns the fields that the changes of offers repeat."""
        listed = (self.today - integer(12, 1, 60)).cast(pl.Date)
        return self.facts(homes).hstack(homes.select(OnMarketDate=listed, StatusChangeTimestamp=listed))

    def listings(self, end: int) -> Iterator[bytes]:
        """Yields the first listings as bodies of NDJSON."""
        modified = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        is_offer = col("number") < len(self.offers)
        # A new offer replaces an expired listing, so that a reused store has the same keys.
        is_awaited = col("number").is_in([number for number in self.eventful if event_of(number) == "new"])
        is_sale = ~is_offer & (uniform(9) < SALE_SHARE / (1 - OFFER_SHARE))
        age = pl.when(is_offer).then(0).otherwise(integer(10, 2, 3_650))
        listed = (self.today - age - integer(12, 1, 60)).cast(pl.Date)
        # Prices have risen by 4% a year, and a sale deviates from the home's value by 8%.
        paid = multiple(col("price") * (0.08 * normal(11) - 0.04 * age / 365).exp(), 500)
        for first in range(0, end, CHUNK_ROWS):
            homes = self.homes(first, min(first + CHUNK_ROWS, end))
            rows = self.facts(homes).hstack(homes.select(
                StandardStatus=pl.when(is_offer & ~is_awaited).then(pl.lit("Active"))
                .when(is_sale).then(pl.lit("Closed")).otherwise(pl.lit("Expired")),
                ListPrice=pl.when(is_offer).then("price").otherwise(paid),
                OnMarketDate=listed, StatusChangeTimestamp=pl.when(is_offer).then(listed),
                CloseDate=pl.when(is_sale).then((self.today - age).cast(pl.Date)),
                ClosePrice=pl.when(is_sale).then(paid), ModificationTimestamp=pl.lit(modified)))
            for part in rows.iter_slices(6_000):
                yield part.write_ndjson().encode()

    def wishes(self, first: int, end: int) -> pl.DataFrame:
        """Returns saved searches. Each wants a band of prices that is usual near its ZIP."""
        middle = col("level") * 1_800 * (0.33 * normal(21)).exp()
        width = 0.025 + 0.05 * uniform(22)
        # Most map views are 2 to 6 km high, and a few 16 km.
        half = 0.009 * (2.1 * uniform(23) ** 2).exp()
        latitude, longitude = col("north") + 0.01 * normal(24), col("east") + 0.013 * normal(25)
        sides = {"south": latitude - half, "west": longitude - 1.6 * half,
                 "north": latitude + half, "east": longitude + 1.6 * half}
        return self.placed(first, end, 20).select(
            "number", col("zip", "town").cast(pl.Int32),
            kind=pl.when(uniform(26) < KINDS["zip"]).then(pl.lit("zip"))
            .when(uniform(26) < 1 - KINDS["area"]).then(pl.lit("city"))
            .otherwise(pl.lit("area")).cast(pl.Enum(list(KINDS))),
            when=pl.when(uniform(27) < DAILY_SHARE).then(pl.lit("daily"))
            .when(uniform(27) < DAILY_SHARE + WEEKLY_SHARE).then(pl.lit("weekly"))
            .otherwise(pl.lit("instant")).cast(pl.Enum(["instant", "daily", "weekly"])),
            min_price=multiple(middle * (1 - width), 5_000), max_price=multiple(middle * (1 + width), 5_000),
            min_beds=integer(28, 1, 5).cast(pl.Int8),
            **{name: side.round(4) for name, side in sides.items()})

    def with_criteria(self, searches: pl.DataFrame) -> pl.DataFrame:
        """Adds the parameter that names each search's place, and its value."""
        kind = col("kind")
        return searches.with_columns(
            parameter=pl.when(kind == "area").then(pl.lit("bounds")).otherwise(kind.cast(pl.String)),
            place=pl.when(kind == "zip").then(col("zip").cast(pl.String))
            .when(kind == "city").then(pl.lit(self.places["city"]).gather(col("zip") - 10_000))
            .otherwise(pl.concat_str("south", "west", "north", "east", separator=",")))


def covering(searches: pl.DataFrame, homes: pl.DataFrame) -> Iterator[pl.DataFrame]:
    """Yields each pair of a search and a home in its place, with whether the search `accepts` it.
    This is the rig's own matcher, from which it counts matches and checks the emails."""
    def cell(north: str, east: str) -> list[pl.Expr]:
        return [(col(north) * 20).floor().cast(pl.Int32), (col(east) * 20).floor().cast(pl.Int32)]

    row, column = cell("latitude", "longitude")
    homes = homes.select("zip", "town", "latitude", "longitude", "beds", "price",
                         home="number", row=row, column=column)
    (bottom, left), (top, right) = cell("south", "west"), cell("north", "east")
    is_inside = (col("latitude").is_between("south", "north") & col("longitude").is_between("west", "east"))
    accepts = col("price").is_between("min_price", "max_price") & (col("beds") >= col("min_beds"))
    # Slices bound the memory of a join, which pairs a search with thousands of homes.
    for part in searches.iter_slices(max(500, 10**8 // max(len(homes), 1))):
        zips, cities, areas = (part.filter(kind=kind) for kind in KINDS)
        areas = areas.with_columns(row=pl.int_ranges(bottom, top + 1, dtype=pl.Int32)).explode("row")
        areas = areas.with_columns(column=pl.int_ranges(left, right + 1, dtype=pl.Int32)).explode("column")
        for pairs in (zips.join(homes, on="zip"), cities.join(homes, on="town"),
                      areas.join(homes, on=["row", "column"]).filter(is_inside)):
            yield pairs.select("number", "when", "home", accepts=accepts)
