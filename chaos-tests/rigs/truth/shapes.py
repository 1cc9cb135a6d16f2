"""The ways in which a provider changes its feed, and what `platbook doctor` says about them."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from .site import Site

Record = dict[str, Any]
CAUSE = re.compile(r"receives listings whose (.+) suddenly fail")
DETAIL = re.compile(r"in source (\S+), .* see listing (\S+)")


@dataclass(frozen=True)
class Shape:
    apply: Callable[[Record], Record]
    # What the doctor must name, in alphabetical order.
    topics: tuple[str, ...]


def recode(record: Record) -> Record:
    return record | {"StandardStatus": f"1_{ord(record['StandardStatus'][0])}"}


def rescale(record: Record) -> Record:
    return record | {"ListPrice": record["ListPrice"] // 1_000, "Longitude": -record["Longitude"]}


def rename(record: Record) -> Record:
    names = {"ListPrice": "LIST_22", "Latitude": "LIST_46", "InternetEntireListingDisplayYN": "LIST_104"}
    return {names.get(name, name): value for name, value in record.items()}


RECODED = Shape(recode, ("statuses",))
RESCALED = Shape(rescale, ("positions", "prices"))
RENAMED = Shape(rename, ("display flags", "positions", "prices"))


class Finding(NamedTuple):
    topic: str
    source: str
    example: str


def findings(site: Site, server: str) -> list[Finding]:
    """Returns the findings of the feed watch in one process."""
    report = site.run("doctor", "--monitor", f"{server}={site.url(server)}", *site.store, statuses=(0, 1))
    found = []
    for finding in json.loads(report)["findings"]:
        if cause := CAUSE.search(finding["cause"]):
            detail = DETAIL.search(finding["detail"])
            assert detail, finding
            found.append(Finding(cause[1], detail[1], detail[2]))
    return sorted(found)


def warnings(site: Site, server: str) -> list[tuple[str]]:
    """Returns the findings that a process has logged, including those that have ended."""
    lines = (site.directory / f"{server}.log").read_text().splitlines()
    return [(line,) for line in lines if "the feed has changed its shape" in line]
