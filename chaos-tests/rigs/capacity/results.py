"""The result file of a scale run. It has the raw measurements, so other figures can be derived later."""

import math
from dataclasses import dataclass, field
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from .settings import Settings


@dataclass
class Usage:
    cpu_us: float = 0
    # Bytes that reach the disk, as the kernel accounts for them. Network traffic is excluded.
    written_bytes: float = 0
    read_bytes: float = 0

    def plus(self, other: "Usage", times: float = 1) -> "Usage":
        return Usage(self.cpu_us + times * other.cpu_us, self.written_bytes + times * other.written_bytes,
                     self.read_bytes + times * other.read_bytes)

    def per(self, count: float) -> "Usage":
        """A difference that noise has made negative counts as zero."""
        return Usage(*(round(max(value, 0) / count, 3) for value in vars(self).values()))


# The usage of all replicas of each component.
Usages = dict[str, Usage]


@dataclass
class Work:
    """What the rig sent or received in a phase."""

    changes: int = 0
    cuts: int = 0
    sales: int = 0
    # The cuts, sales and other changes of status that ordinary instant searches can match.
    events: int = 0
    # The instant searches that accept the events, estimated from a sample of the offers.
    matches: int = 0
    # The searches that had no match waiting before the phase, and have one after it.
    first_matches: int = 0
    emails: int = 0
    digests: int = 0
    requests: int = 0
    failed_requests: int = 0
    # The requests that were searches, and the listings that all requests returned.
    searches: int = 0
    listings_read: int = 0
    zip_reads: int = 0
    zip_bytes: int = 0


@dataclass
class Phase:
    # Seconds since the start of the run. A phase ends when the services have caught up.
    started: float
    seconds: float
    drain_seconds: float
    work: Work
    usage: Usages
    # The growth of the alerts database.
    database_bytes: int


@dataclass
class Component:
    replicas: int = 0
    # Per replica. The peak omits the page cache and mapped files, which the kernel can reclaim.
    memory_bytes_max: int = 0
    peak_memory_bytes: int = 0
    peak_resident_bytes: int = 0
    # Of all replicas, after the first load and after all changes.
    loaded_disk_bytes: int = 0
    disk_bytes: int = 0
    first_load_seconds: float | None = None


@dataclass
class LagSample:
    at: float
    # Of each component's slowest running member.
    seconds: dict[str, float]


@dataclass
class Kill:
    at: float
    process: str


@dataclass
class Cut:
    """A price cut that was followed, and its delay at each destination."""

    phase: str
    at: float
    seconds: dict[str, float]


@dataclass
class Delays:
    """The seconds from sending a price cut to its arrival at one destination."""

    count: int
    missing: int
    p50: float | None
    p99: float | None
    worst: float | None

    @staticmethod
    def of(seconds: list[float | None]) -> "Delays":
        known = sorted(round(one, 2) for one in seconds if one is not None)
        ranks = (known[math.ceil(share * len(known)) - 1] if known else None for share in (0.5, 0.99, 1))
        return Delays(len(seconds), len(seconds) - len(known), *ranks)


@dataclass
class Check:
    name: str
    passed: bool
    detail: str


@dataclass
class Results:
    settings: Settings
    version: str
    cores: int
    memory_bytes: int
    zips: int = 0
    # Among the searches whose place has an offer, the share that accept it.
    accepted_share: float = 0
    # The instant searches whose place has an offer, and those that accept it.
    candidates_per_cut: float = 0
    matches_per_cut: float = 0
    # The most changes per second that passed a trial, or 0.
    carried_rate: float = 0
    # The share of its rates at which the peak ran.
    rate_factor: float = 1
    # What the run left out or changed.
    notes: list[str] = field(default_factory=list)
    checks: list[Check] = field(default_factory=list)
    components: dict[str, Component] = field(default_factory=dict)
    # The cost of each unit of work, derived from the phases.
    costs: dict[str, Usages] = field(default_factory=dict)
    # By phase and destination.
    delays: dict[str, dict[str, Delays]] = field(default_factory=dict)
    phases: dict[str, Phase] = field(default_factory=dict)
    cuts: list[Cut] = field(default_factory=list)
    kills: list[Kill] = field(default_factory=list)
    lag: list[LagSample] = field(default_factory=list)

    def write(self, path: Path) -> None:
        path.write_bytes(TypeAdapter(Results).dump_json(self, indent=1) + b"\n")

    @staticmethod
    def read(path: Path) -> "Results":
        try:
            return TypeAdapter(Results).validate_json(path.read_bytes())
        except ValidationError as error:
            first = error.errors()[0]
            where = "".join(f"{part}: " for part in first["loc"])
            raise ValueError(f"{path} is not the results.json of a scale run: {where}{first['msg']}") from None
