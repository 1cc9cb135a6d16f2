"""Checks the answers about the present: the store's ZIPs, its change stream, and search."""

import json
import zlib
from collections.abc import Callable
from typing import Any

from rigs.launcher import until

from .listing import SECRET, Listing
from .report import Report, Row
from .site import TIMEOUT_S, call


def read(url: str) -> list[str]:
    """Returns the lines of a response. Errors are retried, as during an election, but answers are not."""
    lines: list[str] = []

    def has_answered() -> bool:
        lines.extend(call("GET", url, headers={"accept": "application/x-ndjson, */*;q=0.1"}).text.splitlines())
        return True

    until(f"{url} answers", has_answered, TIMEOUT_S)
    return lines


def summary(body: str) -> Row:
    """Returns a readable row that depends on every byte of a listing."""
    fields = json.loads(body)
    return fields["ListingKey"], fields["StandardStatus"], fields["ListPrice"], f"{zlib.crc32(body.encode()):08x}"


def check_store(report: Report, router: str, zips: list[str], listings: list[Listing]) -> None:
    found = [(*summary(body), code) for code in zips for body in read(f"{router}/v1/zips/{code}/listings")]
    report.compare("ZIPs", [(*summary(one.body), one.zip) for one in listings], found)
    quarantined = json.loads("".join(read(f"{router}/v1/quarantine")) or "[]")
    report.compare("quarantine", [], [(str(message),) for message in quarantined])


def stream(router: str, start: str) -> tuple[list[Row], str]:
    """Returns the changes that an ordinary consumer receives from `start` on, and its next token."""
    lines = [json.loads(line) for line in read(f"{router}/v1/changes?from={start}&live=false&body=false")]
    return [(one["id"], one["zip"], one["op"], one["revision"]) for one in lines if "op" in one], lines[-1]["token"]


def check_search(report: Report, url: str, zips: list[str], listings: list[Listing], written: int) -> None:
    def search(query: str) -> Any:
        return json.loads("".join(read(f"{url}/v1/search?limit=100&{query}")))

    until("search has every write", lambda: search(f"body=false&min_at={written}")["at"] >= written, TIMEOUT_S)
    public = [one for one in listings if one.is_public]
    middle = sorted(one.price for one in public)[len(public) // 2]
    conditions: dict[str, Callable[[Listing], bool]] = {
        "q=porch": lambda one: True,
        f"q={SECRET}": lambda one: False,
        "q=for+sale": lambda one: one.status == "Active",
        "status=Pending&status=Closed": lambda one: one.status in ("Pending", "Closed"),
        f"status=Active&max_price={middle}": lambda one: one.status == "Active" and one.price <= middle,
        "status=Active&min_price_cut=4000":
            lambda one: one.status == "Active" and one.original_price - one.price >= 4_000,
    }
    queries = {query: list(filter(holds, public)) for query, holds in conditions.items()}
    queries |= {f"zip={code}": [one for one in public if one.zip == code] for code in zips}
    for query, matches in queries.items():
        answer = search(query)
        # The hits are read from the store, so only the total reveals an outdated entry of the index.
        found = [("total", answer["total"]), *((hit["id"], hit["listing"]["ListPrice"]) for hit in answer["hits"])]
        report.compare(f"search {query}", [("total", len(matches)), *((one.id, one.price) for one in matches)], found)
