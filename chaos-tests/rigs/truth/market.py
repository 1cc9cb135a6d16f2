"""A seeded market: what happened to each home, and when the provider said so."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import date
from itertools import accumulate, groupby, pairwise
from random import Random

from .listing import DAY, HOUR, MINUTE, Home, Listing, Status, day_of, recorded_homes

# Five weeks always span two of the warehouse's monthly partitions.
DAYS = 35
ZIPS = 5
HOMES = 60
# An update that is repeated after a delete revives the listing if it was modified less than five
# minutes before it (docs/ARCHITECTURE.md, "Ordering limits"). This pause avoids that ambiguity.
PAUSE_MIN = 30 * MINUTE
PAUSE_MEAN = 60 * HOUR
TWIN_LAG_MAX = 20 * MINUTE
# How long the provider is down before it publishes its backlog.
OUTAGE = 4 * DAY
# The share of versions that a dead-letter queue holds until after their successor.
REDRIVEN_SHARE = 0.1


@dataclass(frozen=True)
class Event:
    """A market event, under the name that docs/reference/tables.md gives it."""

    kind: str
    # `None` if no field dates it, so that the start of its version does.
    day: date | None
    zip: str
    price: int | None = None
    price_before: int | None = None


@dataclass(frozen=True, eq=False)
class Change:
    """A new version of a listing, or its deletion."""

    id: str
    # When a prompt provider would have sent it. This is the market's own order.
    due: int
    # When the provider first sent it.
    sent: int
    listing: Listing | None
    action: str
    events: tuple[Event, ...]


class Life:
    """The changes of one listing. Lives with the same seed differ only in their ID and send times."""

    def __init__(self, seed: str, first: Listing, zips: list[str], lag: int, is_twin: bool = False) -> None:
        self.random = Random(seed)
        self.listing = first
        self.zips = zips
        self.lag = lag
        self.is_twin = is_twin
        self.at = first.listed
        self.exists = True
        self.prices = [first.price]
        self.public_zips = {first.zip}
        self.changes: list[Change] = []
        self.events: list[Event] = []
        self.announce("new", first.price)
        self.publish("twin" if is_twin else "list")

    def run(self, end: int) -> list[Change]:
        while True:
            choices = self.choices()
            (action,) = self.random.choices(list(choices), list(choices.values()))
            if action in (self.cut, self.revert_price) and self.random.random() < 0.15:
                self.at += self.random.randrange(50, 5_000)
            else:
                self.at += PAUSE_MIN + int(self.random.expovariate(1 / PAUSE_MEAN))
            if action is None or self.at >= end:
                return self.changes
            action()
            self.publish(action.__name__)

    def choices(self) -> dict[Callable[[], None] | None, int]:
        """Returns the weights of what can happen next. `None` ends the life."""
        if not self.exists:
            return {self.relist if self.listing.status == "Expired" else self.restore: 3, None: 2}
        if not self.listing.is_public:
            return {self.cut_in_private: 2, self.opt_in: 3, self.delete: 1, None: 3}
        match self.listing.status:
            case "Active":
                return {self.cut: 8, self.revert_price: 4 * (len(self.prices) > 1), self.agree: 5, self.expire: 2,
                        self.correct_zip: 2, self.opt_out: 2, self.delete: 2}
            case "Pending":
                return {self.close: 5, self.fall_through: 4, self.correct_zip: 1}
            case "Expired":
                # A listing date marks a relisting only if it differs from the previous one.
                is_old = day_of(self.at) > day_of(self.listing.listed)
                return {self.relist: 3 * is_old, self.delete: 3 * is_old, None: 1}
            case "Closed":
                return {self.delete: 1, self.correct_zip: 1, None: 5}

    def publish(self, action: str) -> None:
        listing = replace(self.listing, modified=self.at) if self.exists else None
        due = self.at + self.lag
        self.changes.append(Change(self.listing.id, due, due, listing, action, tuple(self.events)))
        self.events.clear()

    def announce(self, kind: str, price: int | None, price_before: int | None = None) -> None:
        self.events.append(Event(kind, day_of(self.at), self.listing.zip, price, price_before))

    def announce_inventory(self, kind: str) -> None:
        """Records that an offer leaves or returns."""
        if self.listing.is_inventory:
            price = self.listing.price if kind == "shown" else None
            self.events.append(Event(kind, None, self.listing.zip, price))

    def reprice(self, price: int) -> None:
        before = self.prices[-1]
        self.prices.append(price)
        self.listing = replace(self.listing, price=price, previous_price=before, price_changed=self.at)
        self.announce("price_cut" if price < before else "price_rise", price, before)

    def enter(self, status: Status, event: str) -> None:
        self.listing = replace(self.listing, status=status, status_changed=self.at)
        self.announce(event, self.listing.close_price or self.listing.price)

    def cut(self) -> None:
        self.reprice(self.prices[-1] - 1_000 * self.random.randint(1, 6))

    def revert_price(self) -> None:
        self.reprice(self.prices[-2])

    def agree(self) -> None:
        self.enter("Pending", "pending")

    def fall_through(self) -> None:
        self.enter("Active", "back_on_market")

    def expire(self) -> None:
        self.enter("Expired", "off_market")

    def close(self) -> None:
        # No two homes have the same area. Neighbours that closed at one price could be one deed.
        price = round(self.listing.price, -4) + self.listing.home.area
        self.listing = replace(self.listing, close_price=price)
        self.enter("Closed", "closed_duplicate" if self.is_twin else "closed")

    def relist(self) -> None:
        price = self.listing.price + 1_000 * self.random.randint(-9, 9)
        self.prices = [price]
        self.listing = replace(
            self.listing, price=price, original_price=price, listed=self.at, previous_price=None, price_changed=None)
        self.enter("Active", "new")
        if not self.exists:
            self.restore()

    def correct_zip(self) -> None:
        self.announce_inventory("removed")
        zip_code = self.random.choice([other for other in self.zips if other != self.listing.zip])
        self.listing = replace(self.listing, zip=zip_code)
        if zip_code in self.public_zips:
            self.announce_inventory("shown")
        self.public_zips.add(zip_code)

    def opt_out(self) -> None:
        self.announce_inventory("hidden")
        self.listing = replace(self.listing, is_public=False)

    def cut_in_private(self) -> None:
        # Public prices are whole thousands, so a leak of this one cannot go unnoticed.
        self.listing = replace(self.listing, price=self.listing.price - 777)

    def opt_in(self) -> None:
        self.listing = replace(self.listing, is_public=True)
        if self.listing.price != self.prices[-1]:
            self.cut()
        self.announce_inventory("shown")

    def delete(self) -> None:
        self.announce_inventory("removed")
        self.exists = False

    def restore(self) -> None:
        self.exists = True
        self.announce_inventory("shown")


class Provider:
    """Publishes out of order: a shuffled backlog after an outage, and redrives of single versions."""

    def __init__(self, seed: int, start: int, end: int) -> None:
        self.random = Random(f"provider {seed}")
        self.end = end
        self.down = self.random.randrange(start, start + 20 * DAY)
        self.up = self.down + OUTAGE

    def publish(self, changes: list[Change]) -> list[Change]:
        """Returns the changes with their send times. Those of each listing must be adjacent and in order."""
        published: list[Change] = []
        keys = {change.id for change in changes}
        for key, group in groupby(changes, lambda change: change.id):
            life = list(group)
            # Only send times order the versions without timestamps, and tell which twin is the duplicate.
            is_dated = all(change.listing.has_timestamps for change in life if change.listing)
            is_twin = key.endswith("-twin") or f"{key}-twin" in keys
            published += self.redrive(self.shuffle_backlog(life)) if is_dated and not is_twin else life
        return published

    def shuffle_backlog(self, life: list[Change]) -> list[Change]:
        backlog = [change for change in life if self.down <= change.due < self.up]
        # A delete has no other time than that of its message, so it would also delete what follows it.
        is_revived = any(not change.listing for change in backlog[:-1])
        if is_revived or any(self.up <= change.due < self.up + PAUSE_MIN for change in life):
            return life
        # Some versions leave no room for another between them.
        times = accumulate((self.random.choice([1, 1, 2, 500]) for _ in backlog), initial=self.up)
        sent = dict(zip(self.random.sample(backlog, len(backlog)), times))
        return [replace(change, sent=sent[change]) if change in sent else change for change in life]

    def redrive(self, life: list[Change]) -> list[Change]:
        published = []
        for change, successor in pairwise(life):
            is_held = change.listing and self.random.random() < REDRIVEN_SHARE
            after = max(change.sent, successor.sent) + 1
            published.append(replace(change, sent=self.random.randrange(after, self.end - MINUTE)) if is_held else change)
        return [*published, life[-1]]


class Market:
    """The `DAYS` days before the midnight `end`. `changes` is in the order in which they were due."""

    def __init__(self, seed: int, end: int, is_prompt: bool = False) -> None:
        self.random = Random(f"market {seed}")
        self.start = end - DAYS * DAY
        self.end = end
        recorded = recorded_homes()
        self.zips = self.random.sample(sorted({home.zip for home in recorded}), ZIPS)
        # The area identifies a home, so that a saved search can ask for exactly one.
        self.unlisted = list({home.area: home for home in recorded if home.zip in self.zips}.values())
        self.random.shuffle(self.unlisted)
        changes = [change for number in range(HOMES) for change in self.story(number)]
        if not is_prompt:
            changes = Provider(seed, self.start, end).publish(changes)
        self.changes = sorted(changes, key=lambda change: change.due)

    def story(self, number: int) -> list[Change]:
        """Returns the changes of all listings of one home."""
        home = self.unlisted.pop()
        at = self.start + int(self.random.random() ** 2 * (DAYS - 2) * DAY)
        first = offer(f"L{number:02}", home, at, has_timestamps=number % 6 != 0)
        lag = self.random.randrange(2_000) if first.has_timestamps else 0
        seed = str(self.random.random())
        end = self.end - HOUR
        changes = Life(seed, first, self.zips, lag).run(end)
        last = changes[-1]
        if number % 6 == 1:
            lag = self.random.randrange(MINUTE, TWIN_LAG_MAX)
            changes += Life(seed, replace(first, id=f"{first.id}-twin"), self.zips, lag, is_twin=True).run(end)
        elif last.action in ("expire", "delete") and last.sent + DAY < end and not was_sold(changes):
            second = offer(f"{first.id}-again", home, last.sent + DAY, first.has_timestamps)
            changes += Life(f"{seed} again", second, self.zips, lag).run(end)
        return changes

    def list_today(self, at: int) -> Change:
        """Lists another home after the end of the simulated days."""
        first = offer(f"T{len(self.changes)}", self.unlisted.pop(), at, has_timestamps=True)
        self.changes += Life("", first, self.zips, lag=0).changes
        return self.changes[-1]

    def story_to_forget(self) -> list[Change]:
        """Returns a listing, its price cut and its deletion, which are not part of the market."""
        life = Life("", offer("FORGOTTEN", self.unlisted.pop(), self.end - 9 * DAY, True), self.zips, lag=0)
        for action in (life.cut, life.delete):
            life.at += DAY
            action()
            life.publish(action.__name__)
        return life.changes


def offer(key: str, home: Home, at: int, has_timestamps: bool) -> Listing:
    price = round(home.value, -3)
    return Listing(key, home, home.zip, price, original_price=price, listed=at, modified=at, status_changed=at,
                   has_timestamps=has_timestamps)


def was_sold(changes: list[Change]) -> bool:
    return any(change.action == "close" for change in changes)
