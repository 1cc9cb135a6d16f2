"""Derives the settings of a scale run from its number of listings."""

import math
from dataclasses import dataclass, field, replace

# The national installation, of which a run is a share.
MISSION_LISTINGS = 200_000_000
MISSION_CHANGES_PER_S = 16_667
MISSION_REQUESTS_PER_S = 1_000
MISSION_SHARDS = 64
MISSION_PLAN = ["--listings=200M", "--rate=16667/s", "--users=100M"]
# Below this size a run only tests the rig, so its phases last seconds.
MEASURED_LISTINGS_MIN = 200_000
LISTINGS_MIN = 5_000
# Each node leads a shard, and each member of a service has two.
SHARDS_MIN = 4
# With fewer, a test would wait long for a digest to become due.
SEARCHES_MIN = 20_000
# The share of the daily digests that are due in the busiest hour, as `platbook plan` assumes.
MORNING_SHARE = 0.45
# The instant emails of `platbook plan`: half of one email per user and day, at 2.5 times the mean.
INSTANT_EMAILS_PER_SEARCH_S = 0.5 * 2.5 / 86_400
PROBES_PER_S = 2
TRIAL_S = 30
# New listings, price cuts and changes of status in the United States; see docs/internals/scale-run.md.
MISSION_EVENTS_PER_DAY = 70_000
EVENT_SPEEDUP = 10
# The first is the default.
MIXES = ["production", "cuts"]


def described(text: str) -> dict[str, str]:
    return {"help": text}


@dataclass(frozen=True)
class Settings:
    """Each field is also a flag."""

    listings: int = field(metadata=described("listings in the store"))
    searches: int = field(metadata=described("saved searches, one per user"))
    shards: int = field(metadata=described("shards of the store; by default its share of 64, and at least 4"))
    rate: float = field(metadata=described("changes per second at the peak"))
    requests: float = field(metadata=described("user requests per second at the peak"))
    emails: float = field(metadata=described("emails per second about the price cuts that are followed"))
    digests: float = field(metadata=described("digests per second in the morning"))
    cuts: float = field(metadata=described("percentage of the changes that are price cuts"))
    closings: float = field(metadata=described("percentage of the changes that are sales"))
    awake: float = field(metadata=described("percentage of the instant searches without quiet hours"))
    change_bytes: int = field(metadata=described("size of a changed listing, from 2,500"))
    unit_rate: float = field(metadata=described("changes per second while unit costs are measured"))
    unit_seconds: float = field(metadata=described("duration of each phase that measures a unit cost"))
    peak_seconds: float = field(metadata=described("duration of the peak"))
    trials: int = field(metadata=described("trials, each of which halves the range of the rate that fits; 0 keeps --rate"))
    down_seconds: float = field(metadata=described("time for which a killed process stays down"))
    kill_gap_seconds: float = field(metadata=described("time from one kill to the next"))
    commit_seconds: int = field(metadata=described("commit interval of the warehouse"))
    delay_seconds_max: float = field(metadata=described("limit on a price cut's delay at p99"))
    drain_seconds_max: float = field(metadata=described("limit on the time to catch up after a phase"))
    load_seconds_max: float = field(metadata=described("limit on each first load and verification"))
    disk_bytes: int = field(metadata=described("free disk space that the run requires"))
    # These defaults describe the results that were written without the fields.
    mix: str = field(default="cuts", metadata=described(
        "production (default) has a real market and real settings; cuts has many price cuts, sleeping "
        "searches and slow Raft timers, and measures the cost of a match"))
    events: float = field(default=0, metadata=described("market events per second, whatever the rate of changes"))
    earlier_cuts: int = field(default=0, metadata=described("price cuts before the peak, which fill the digests"))
    rounds: int = field(default=0, metadata=described("1 starts a round of the warehouse with the peak; 0 does not"))

    @property
    def is_production(self) -> bool:
        return self.mix == "production"

    @property
    def is_test(self) -> bool:
        return self.listings < MEASURED_LISTINGS_MIN

    @property
    def faults_seconds(self) -> float:
        """Allows for a kill of each of up to ten components."""
        return 9 * self.kill_gap_seconds + 2 * self.down_seconds

    def total(self, rate: float) -> int:
        """Returns the most that the trials, the peak and the faults send at this rate."""
        seconds = self.peak_seconds + self.faults_seconds + self.trials * TRIAL_S
        return math.ceil(rate * seconds) + self.trials + 2

    @property
    def crowded_probes(self) -> int:
        return max(2, round(self.unit_seconds * 1.5))

    @property
    def probes(self) -> int:
        """Includes spares for the offers that comps cannot value."""
        return self.crowded_probes + 2 * self.total(PROBES_PER_S)


def for_size(listings: int, searches: int | None = None, mix: str = MIXES[0]) -> Settings:
    share = listings / MISSION_LISTINGS
    searches = searches or max(listings // 2, SEARCHES_MIN)
    settings = Settings(
        listings=listings, searches=searches, shards=max(round(share * MISSION_SHARDS), SHARDS_MIN),
        rate=round(share * MISSION_CHANGES_PER_S), requests=share * MISSION_REQUESTS_PER_S,
        emails=searches * INSTANT_EMAILS_PER_SEARCH_S, digests=searches / 2 * MORNING_SHARE / 3_600,
        cuts=20, closings=0, awake=0, change_bytes=10_000,
        # Batches grow with the rate, so only costs at the same rate can be compared between sizes.
        unit_rate=100, unit_seconds=30,
        peak_seconds=round(max(120, 420 * math.sqrt(share * 20))), trials=3,
        down_seconds=15, kill_gap_seconds=15, commit_seconds=30,
        delay_seconds_max=10, drain_seconds_max=600, load_seconds_max=600 + listings / 2_000,
        disk_bytes=5 * 10**9 + 5_000 * listings, mix=mix)
    if settings.is_production:
        daily = share * MISSION_EVENTS_PER_DAY
        settings = replace(settings, cuts=0, awake=100, emails=PROBES_PER_S, rounds=1,
                           events=EVENT_SPEEDUP * daily / 86_400, earlier_cuts=round(daily))
        if settings.is_test:
            # A test needs an event of each kind within seconds, and has frequent rounds anyway.
            settings = replace(settings, events=1, earlier_cuts=40, rounds=0)
    if not settings.is_test:
        return settings
    return replace(
        settings, shards=2, rate=10, requests=3, digests=20, change_bytes=2_500, unit_rate=80,
        unit_seconds=1,
        peak_seconds=6, trials=0, down_seconds=1, kill_gap_seconds=0, commit_seconds=1,
        delay_seconds_max=30, drain_seconds_max=180, disk_bytes=2 * 10**9 + 5_000 * listings)


def count(text: str) -> int:
    """Parses a quantity such as `10M`."""
    factor = {"k": 1e3, "K": 1e3, "M": 1e6, "G": 1e9}.get(text[-1:], 1)
    return round(amount(text if factor == 1 else text[:-1]) * factor)


def amount(text: str) -> float:
    number = float(text)
    if not 0 <= number < math.inf:
        raise ValueError(text)
    return number


def check(settings: Settings) -> None:
    """Raises `ValueError` for settings with which a run would fail or measure nothing."""
    if not LISTINGS_MIN <= settings.listings <= MISSION_LISTINGS:
        raise ValueError("--listings must be between 5k and 200M")
    if settings.searches < 1_000:
        raise ValueError("--searches must be at least 1k")
    if settings.change_bytes not in range(2_500, 20_001):
        raise ValueError("--change-bytes must be between 2500 and 20k")
    if settings.cuts + settings.closings > 100 or settings.awake > 100:
        raise ValueError("neither --cuts plus --closings nor --awake may be above 100")
    if not settings.cuts and not settings.events:
        raise ValueError("--cuts or --events must be above 0")
    if settings.rounds > 1:
        raise ValueError("--rounds must be 0 or 1")
    for name in ("shards", "rate", "requests", "digests", "unit_rate", "unit_seconds", "peak_seconds",
                 "commit_seconds"):
        if not getattr(settings, name):
            raise ValueError(f"--{name.replace('_', '-')} must be above 0")
