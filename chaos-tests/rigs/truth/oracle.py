"""The correct answers, as defined in docs/reference/tables.md. It is deliberately naive."""

import statistics
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

from .listing import DAY, Listing, day_of, midnight
from .market import Change

FOREVER = 2**62


@dataclass(frozen=True)
class Interval:
    listing: Listing
    start: int
    end: int


class EventRow(NamedTuple):
    """The fields are columns of `listing_events`."""

    id: str
    day: str
    event: str
    zip: str
    price: int | None
    price_before: int | None


class DayRow(NamedTuple):
    """The fields are columns of `zip_days`."""

    zip: str
    day: str
    active: int | None
    pending: int | None
    new: int
    closed: int
    price_cuts: int
    price_rises: int
    list_price_p25: float | None
    median_list_price: float | None
    list_price_p75: float | None
    median_price_per_area: float | None
    median_days_listed: float | None
    median_close_price: float | None


def lives(changes: Iterable[Change]) -> dict[str, list[Change]]:
    """Returns the distinct changes of each listing, in the order in which they happened."""
    found: dict[str, list[Change]] = {}
    for change in sorted(set(changes), key=lambda change: (change.due, change.id)):
        found.setdefault(change.id, []).append(change)
    return found


def starts(life: list[Change]) -> list[int]:
    """Returns when each change of one listing begins, according to docs/late-messages.md.

    A change begins when it was sent, unless a later one was sent before it. It then begins as near to
    its modification time as its neighbours allow.
    """
    is_late = [any(later.sent < change.sent for later in life[number + 1:]) for number, change in enumerate(life)]
    times = [change.listing.modified if late and change.listing else change.sent for change, late in zip(life, is_late)]
    for number in range(1, len(life)):
        if is_late[number]:
            successor = life[is_late.index(False, number)].sent
            times[number] = min(max(times[number], times[number - 1] + 1), successor)
    return times


def timed(changes: Iterable[Change]) -> Iterator[tuple[Change, int, int]]:
    """Yields the changes of each listing in order, each with its start and its end."""
    for life in lives(changes).values():
        times = starts(life)
        yield from zip(life, times, [*times[1:], FOREVER])


def latest(changes: Iterable[Change], at: int = FOREVER) -> dict[str, Change]:
    return {change.id: change for change, start, _ in timed(changes) if start <= at}


def listings(changes: Iterable[Change], at: int = FOREVER) -> list[Listing]:
    return [change.listing for change in latest(changes, at).values() if change.listing]


def intervals(changes: Iterable[Change]) -> list[Interval]:
    found: list[Interval] = []
    for change, start, end in timed(changes):
        if not change.listing or start == end:
            continue
        # While the change between two equal bodies is missing, they are one version.
        if found and found[-1].end == start and found[-1].listing.body == change.listing.body:
            found[-1] = replace(found[-1], end=end)
        else:
            found.append(Interval(change.listing, start, end))
    return found


def events(changes: Iterable[Change]) -> Iterator[EventRow]:
    for key, life in lives(changes).items():
        corrected_zip = [change.listing.zip for change in life if change.listing][-1]
        for event, start in ((event, start) for change, start in zip(life, starts(life)) for event in change.events):
            # A listing and a sale count in the ZIP where the home turned out to be.
            zip_code = corrected_zip if event.kind in ("new", "closed", "closed_duplicate") else event.zip
            yield EventRow(key, str(event.day or day_of(start)), event.kind, zip_code, event.price, event.price_before)


def days(changes: list[Change], end: int) -> Iterator[DayRow]:
    """Yields the statistics of each ZIP and day before `end` that had inventory or an event."""
    all_events = list(events(changes))
    versions = sorted((start, change.listing.zip) for change, start, _ in timed(changes) if change.listing)
    first_seen = {zip_code: start for start, zip_code in reversed(versions)}
    for last_moment in range(midnight(min(change.due for change in changes)) - 1, end, DAY):
        day = day_of(last_moment)
        inventory = [listing for listing in listings(changes, last_moment) if listing.is_inventory]
        for zip_code, seen in first_seen.items():
            offers = [listing for listing in inventory if listing.zip == zip_code]
            happened = [event for event in all_events if (event.zip, event.day) == (zip_code, str(day))]
            if not offers and not happened:
                continue
            active = [listing for listing in offers if listing.status == "Active"]
            kinds = [event.event for event in happened]
            prices = [listing.price for listing in active]
            yield DayRow(
                zip_code, str(day),
                active=len(active) if seen <= last_moment else None,
                pending=len(offers) - len(active) if seen <= last_moment else None,
                new=kinds.count("new"),
                closed=kinds.count("closed"),
                price_cuts=kinds.count("price_cut"),
                price_rises=kinds.count("price_rise"),
                list_price_p25=quartile(1, prices),
                median_list_price=quartile(2, prices),
                list_price_p75=quartile(3, prices),
                median_price_per_area=quartile(2, (one.price / one.home.area for one in active)),
                median_days_listed=quartile(2, ((day - day_of(one.listed)).days for one in active)),
                median_close_price=quartile(2, (one.price for one in happened if one.event == "closed" and one.price)),
            )


def quartile(number: int, values: Iterable[float]) -> float | None:
    sample = [float(value) for value in values]
    if len(sample) < 2:
        return sample[0] if sample else None
    return statistics.quantiles(sample, n=4, method="inclusive")[number - 1]
