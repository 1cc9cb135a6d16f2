"""Decides when and how often each change of the market arrives.

A *duplicate* is the same message again. A *repeat* is a new message with the same content and a
later send time. No repeat that is generated here says anything new, so none may affect an answer
once its original has arrived.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from random import Random

from . import oracle
from .listing import DAY, MINUTE, timestamp
from .market import TWIN_LAG_MAX, Change, Market

BATCHES = 14
OLD_EXPORT_AGE = 10 * DAY


@dataclass(frozen=True)
class Message:
    change: Change
    sent: int

    @property
    def is_original(self) -> bool:
        return self.sent == self.change.sent

    def __str__(self) -> str:
        listing = self.change.listing
        content = f" {listing.zip} {listing.status} {listing.price}" if listing else ""
        repeat = "" if self.is_original else f", repeats {timestamp(self.change.sent)}"
        return f"{self.change.id} sent {timestamp(self.sent)} {self.change.action}{content}{repeat}"


def export(changes: Iterable[Change], as_of: int, sent: int) -> list[Message]:
    """Returns a copy of all published listings. An old one omits those without timestamps, which would win."""
    current = oracle.latest(change for change in changes if change.sent <= as_of).values()
    return [Message(one, sent) for one in current if one.listing and (one.listing.has_timestamps or as_of == sent)]


class Schedule:
    """The messages that arrive in each of `BATCHES` equal periods, and the `stragglers` after them.

    Every straggler is late: its change, or a later one of its listing, has already arrived.
    """

    def __init__(self, market: Market, seed: int) -> None:
        self.random = Random(f"delivery {seed}")
        self.market = market
        self.batches: list[list[Message]] = [[] for _ in range(BATCHES)]
        # The period in which nothing is ingested.
        self.outage = self.random.randrange(BATCHES)
        self.stragglers: list[Message] = []
        final = oracle.latest(market.changes)
        arrived: set[Change] = set()
        for due, message in sorted(self.arrivals(), key=lambda arrival: arrival[0]):
            last = final[message.change.id]
            if due >= market.end and (message.change is not last or last in arrived):
                self.stragglers.append(message)
            else:
                period = (due - market.start) * BATCHES // (market.end - market.start)
                self.batches[min(period, BATCHES - 1)].append(message)
                arrived.add(message.change)
        self.random.shuffle(self.stragglers)

    def arrivals(self) -> Iterator[tuple[int, Message]]:
        for life in oracle.lives(self.market.changes).values():
            # A late version could do the most harm to a listing that is now hidden or deleted.
            is_withdrawn = not (life[-1].listing and life[-1].listing.is_public)
            for change, replaced in zip(life, [later.due for later in life[1:]] + [self.market.end]):
                is_straggler = self.random.random() < (0.2 if is_withdrawn else 0.05)
                due = self.market.end if is_straggler else change.sent + self.delay()
                yield from self.copies(change, due, replaced)
        for age in (0, OLD_EXPORT_AGE):
            sent = self.random.randrange(self.market.start + 2 * OLD_EXPORT_AGE, self.market.end)
            for message in export(self.market.changes, sent - age, sent):
                yield sent + self.delay(), message

    def copies(self, change: Change, due: int, replaced: int) -> Iterator[tuple[int, Message]]:
        """Yields the original, and any duplicate and repeats. The next change is due at `replaced`."""
        # A delete that is repeated after the next version was modified would delete that one.
        replaced = max(replaced, change.sent + 2)
        repeat_before = replaced if change.listing else replaced - TWIN_LAG_MAX
        if self.random.random() < 0.12:
            sent = self.random.randrange(change.sent + 1, repeat_before)
            yield sent, Message(change, sent)
            if self.random.random() < 0.6:
                due = max(due, sent + self.random.randrange(MINUTE, 3 * DAY))
        if change.listing and change.listing.has_timestamps and self.random.random() < 0.04:
            sent = self.random.randint(replaced, self.market.end)
            yield sent, Message(change, sent)
        yield due, Message(change, change.sent)
        if self.random.random() < 0.1:
            yield due + self.random.randrange(5 * DAY), Message(change, change.sent)

    def delay(self) -> int:
        (longest,) = self.random.choices([1, DAY, 14 * DAY], [80, 12, 8])
        return self.random.randrange(longest)
