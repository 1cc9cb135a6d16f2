"""Sends edits, market events, price cuts that are followed to their destinations, and the requests of users."""

import functools
import itertools
import json
import math
import random
import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from urllib.parse import quote

import polars as pl
from polars import col

from rigs.processes import Server

from . import seeds, workload
from .country import EVENTS, Country, event_of, key
from .deployment import CALL_ERRORS, Client
from .results import Work
from .settings import PROBES_PER_S
from .supervision import Installation

TICK_S = 0.1
POLL_S = 0.5
# More waiting probes than this are not polled yet, so that a backlog causes no further load.
POLLED_MAX = 12
DESTINATIONS = ["searchable", "valued", "emailed"]
USER_THREADS = 6
# The watchers of each listing whose cut measures the cost of an email.
CROWD = 100
LISTING_LINK = re.compile(rb"/homes/MLS(\d{9})")
browser = Client(timeout_s=30)


def quoted(text: str) -> str:
    return text.replace('"', '\\"')


@functools.cache
def details(size: int) -> list[str]:
    """Returns variants of a provider's other fields, each of about `size` bytes, and the final brace."""
    variants = []
    for whole in workload.DETAILS:
        # The listing has its own remarks. Fields are repeated under new names to exceed 10 KB.
        fields = whole[whole.index('"Media"'):-1]
        extra = fields[fields.index(',"ProviderField'):]
        fields += extra.replace("ProviderField", "LocalField") + extra.replace("ProviderField", "OtherField")
        variants.append(quoted("," + fields[:fields.rindex('","', 0, size) + 1] + "}"))
    return variants


@dataclass
class Probe:
    """An offer whose price is cut far enough to flag it, and the searches that wait for that price."""

    number: int
    zip: int
    price: int
    watchers: int
    facts: str
    phase: str = ""
    sent: float = 0
    delays: dict[str, float] = field(default_factory=dict)
    emailed: set[str] = field(default_factory=set)


def paced(rate: float, seconds: float, site: Installation) -> Iterator[int]:
    """Yields how many events are due, ten times per second. It never skips one, but can be late."""
    started, done, total = time.monotonic(), 0, math.ceil(rate * seconds)
    while done < total and not site.failure:
        time.sleep(TICK_S)
        due = min(math.ceil(rate * (time.monotonic() - started)), total)
        if due > done:
            yield due - done
            done = due


class Traffic:
    def __init__(self, site: Installation, country: Country) -> None:
        self.site = site
        self.country = country
        self.settings = settings = country.settings
        self.phase = "start"
        self.work = Work()
        self.lock = threading.Lock()
        self.rng = random.Random(1)
        crowded, count = settings.crowded_probes, settings.probes
        self.probes_needed = settings.total(PROBES_PER_S)
        watchers = max(1, round(settings.emails / PROBES_PER_S))
        # Other prices are multiples of 500. That of a probe is unique in its ZIP, so only its own cut
        # matches a watcher.
        offers = country.offers.head(count).select(
            "number", "zip", cut=col("price") * 7 // 10_000 * 1_000 + pl.int_range(501, pl.len() + 501).over("zip"))
        self.probes = [Probe(number, zip_code, price, CROWD if number < crowded else watchers, facts)
                       for (number, zip_code, price), facts in zip(offers.rows(), self.facts(country.offers.head(count)))]
        self.crowded, self.unsent = self.probes[:crowded], iter(self.probes[crowded:])
        self.prices: list[int] = country.offers["price"].to_list()
        # How often each offer has been sent.
        self.editions: Counter[int] = Counter()
        self.reduced: set[int] = set()
        self.sold: set[int] = set()
        self.under_contract: set[int] = set()
        # The offer and the resulting price of every change that can match a search.
        self.history: list[tuple[int, int]] = []
        self.eventful: Iterator[int] = iter(country.eventful)
        self.turns: Iterator[tuple[int, str]] = self.offers_in_turn()
        self.recipients: Counter[str] = Counter()
        # The offers in the emails of each ordinary search.
        self.shown: dict[str, set[int]] = defaultdict(set)
        self.errors: Counter[str] = Counter()

    def facts(self, offers: pl.DataFrame) -> list[str]:
        """Returns the start of each offer's message."""
        return [line[:-1] for line in quoted(self.country.offered(offers).write_ndjson()).splitlines()]

    def offers_in_turn(self) -> Iterator[tuple[int, str]]:
        for first in itertools.cycle(range(self.country.eventful.stop, len(self.prices), 2_000)):
            if len(self.sold) > len(self.prices) // 3:
                raise RuntimeError("a third of the offers are sold; lower --closings")
            facts = self.facts(self.country.offers.slice(first, 2_000))
            yield from (one for one in enumerate(facts, first) if one[0] not in self.sold)

    def watchers(self) -> pl.DataFrame:
        rows = [(f"watcher-{probe.number}-{at}", str(probe.zip), probe.price)
                for probe in self.probes for at in range(probe.watchers)]
        return pl.DataFrame(rows, ["user", "place", "min_price"], orient="row").with_row_index("number").with_columns(
            parameter=pl.lit("zip"), max_price=col("min_price"), min_beds=1, when=pl.lit("instant"))

    def choose_probes(self) -> None:
        """Keeps those whose cut comps will flag. It does not for an unusual or remote home."""
        def is_flagged(probe: Probe) -> bool:
            found = browser.get(self.site["comps"], f"/v1/estimates/{key(probe.number)}?comparables=0")
            return (found["estimate"] is not None and found["confidence"] != "low"
                    and 0.55 * found["estimate"] < probe.price < 0.95 * found["p10"])

        chosen = list(itertools.islice(filter(is_flagged, self.unsent), self.probes_needed))
        if len(chosen) < self.probes_needed:
            raise RuntimeError("comps cannot value half of the offers")
        self.unsent = iter(chosen)

    def count(self, **amounts: int) -> None:
        with self.lock:
            for name, amount in amounts.items():
                setattr(self.work, name, getattr(self.work, name) + amount)

    def message(self, number: int, facts: str, is_short: bool = False) -> str:
        now = time.time()
        stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now)) + f".{int(now % 1 * 1e3):03}Z"
        price = self.prices[number]
        status = (f'"Closed","ClosePrice":{price},"CloseDate":"{workload.day(1)}"'
                  if number in self.sold else '"Pending"' if number in self.under_contract else '"Active"')
        self.editions[number] += 1
        own = quoted(f',"ListPrice":{price},"ModificationTimestamp":"{stamp}","StandardStatus":{status}'
                     f',"Edition":{self.editions[number]}')
        rest = ["}"] if is_short else details(self.settings.change_bytes - 550)
        return facts + own + rest[number % len(rest)]

    def record(self, number: int) -> None:
        self.history.append((number, self.prices[number]))
        self.count(events=number >= self.country.small_lots)

    def apply(self, event: str, number: int) -> None:
        """Changes an offer for its next message, which by itself makes a `new` one active."""
        if event == "cut":
            self.prices[number] -= self.prices[number] // 100_000 * 1_000 + 1_000
            self.reduced.add(number)
        elif event == "sale":
            self.sold.add(number)
        elif event == "contract":
            self.under_contract.add(number)
        self.count(cuts=event == "cut", sales=event == "sale")
        self.record(number)

    def publish(self, events: dict[int, str]) -> None:
        for number, event in events.items():
            self.apply(event, number)
        self.count(changes=len(events))
        self.site.enqueue(list(map(self.message, events, self.facts(self.country.offers[list(events)]))))

    def send_events(self, seconds: float) -> None:
        for due in paced(self.settings.events, seconds, self.site):
            self.publish({number: event_of(number) for number in itertools.islice(self.eventful, due)})

    def rewind_events(self) -> None:
        """Skips to the start of `EVENTS`, so that even a short phase has a sale."""
        self.eventful = itertools.dropwhile(lambda number: number % len(EVENTS), self.eventful)

    def change(self, count: int, cuts: float = 0, closings: float = 0, is_short: bool = False) -> None:
        """Changes the next offers. Apart from cuts and closings, no field that searches test changes."""
        messages = []
        for number, facts in itertools.islice(self.turns, count):
            draw = self.rng.random() * 100
            if draw < cuts + closings:
                self.apply("cut" if draw < cuts else "sale", number)
            self.count(changes=1)
            messages.append(self.message(number, facts, is_short))
        self.site.enqueue(messages)

    def send_changes(self, rate: float, seconds: float, cuts: float = 0, closings: float = 0,
                     is_short: bool = False) -> None:
        for due in paced(rate, seconds, self.site):
            self.change(due, cuts, closings, is_short)

    def cut_again(self, rate: float, seconds: float, numbers: list[int]) -> None:
        """Changes only these offers, and half of the time by a cut."""
        offers = zip(numbers, self.facts(self.country.offers[numbers]))
        turns, self.turns = self.turns, itertools.cycle(offers)
        self.send_changes(rate, seconds, cuts=50)
        self.turns = turns

    def cut(self, probe: Probe) -> None:
        self.prices[probe.number] = probe.price
        self.reduced.add(probe.number)
        self.record(probe.number)
        probe.phase, probe.sent = self.phase, time.monotonic()
        self.site.enqueue([self.message(probe.number, probe.facts)])
        self.count(changes=1, cuts=1)

    def send_probes(self, seconds: float) -> None:
        for due in paced(PROBES_PER_S, seconds, self.site):
            for probe in itertools.islice(self.unsent, due):
                self.cut(probe)

    def receive(self, recipient: str, message: bytes) -> None:
        with self.lock:
            self.work.emails += 1
            self.recipients[recipient] += 1
            if recipient.startswith("watcher-"):
                probe = self.probes[int(recipient.split("-")[1])]
                probe.emailed.add(recipient)
                if len(probe.emailed) == probe.watchers:
                    probe.delays.setdefault("emailed", time.monotonic() - probe.sent)
            else:
                # Quoted-printable text can break a line anywhere.
                self.shown[recipient].update(map(int, LISTING_LINK.findall(message.replace(b"=\r\n", b""))))

    def awaited(self, destination: str) -> list[Probe]:
        probes = self.probes if destination == "emailed" else self.probes[len(self.crowded):]
        return [one for one in probes if one.phase == self.phase and destination not in one.delays]

    def poll(self, destination: str, component: str, path: str) -> None:
        """Looks for the probes at a member that is never killed, until the run ends."""
        while not self.site.stopped.wait(POLL_S):
            # A probe that never arrives must not hide the later ones.
            waiting = self.awaited(destination)
            for probe in self.rng.sample(waiting, POLLED_MAX) if len(waiting) > POLLED_MAX else waiting:
                query = f"&zip={probe.zip}&min_price={probe.price}&max_price={probe.price}"
                try:
                    found = browser.call(self.site.servers[component][1], "GET", path + query)
                except CALL_ERRORS:
                    break  # The failure shows as a delay.
                if key(probe.number).encode() in found:
                    probe.delays[destination] = time.monotonic() - probe.sent

    def observe(self) -> None:
        self.site.background(lambda: self.poll("searchable", "search", "/v1/search?body=false"))
        self.site.background(lambda: self.poll("valued", "comps", "/v1/opportunities?format=brief"))

    def lacking_comparable(self, sale: int) -> list[str]:
        """Returns the replicas of comps that cannot use a sale to value the nearest offer."""
        home = self.country.offers.row(sale, named=True)
        distance = sum((col(axis) - home[axis]) ** 2 for axis in ("latitude", "longitude"))
        # The offers before these may be expired.
        others = self.country.offers.slice(self.country.eventful.stop).filter(~col("number").is_in(self.sold))
        path = f"/v1/estimates/{key(others.bottom_k(1, by=distance)['number'].item())}?include={key(sale)}"

        def is_lacking(server: Server) -> bool:
            try:
                return key(sale).encode() not in browser.call(server, "GET", path)
            except CALL_ERRORS:
                return True

        return [one.name for one in self.site.servers["comps"] if is_lacking(one)]

    def request(self, rng: random.Random) -> None:
        """Sends what a visitor's browser would: mostly searches, by filter, text or map."""
        number = rng.randrange(len(self.prices))
        home = self.country.offers.row(number, named=True)
        north, east, price = home["latitude"], home["longitude"], home["price"]
        search = "/api/search?limit=20&"
        component, path = rng.choices([
            ("console", f"{search}zip={home['zip']}&status=active&max_price={price}&sort=price"),
            ("console", f"{search}q={quote(f'3 bed kitchen for sale under {price}')}&city={home['city']}"),
            ("console", f"{search}status=active&bounds={north - 0.02},{east - 0.03},{north + 0.02},{east + 0.03}"),
            ("console", f"/api/listings?ids={key(number)}"),
            ("console", f"/api/estimates/{key(number)}"),
            ("alerts", f"/v1/users/{seeds.user(rng.randrange(self.settings.searches))}/searches"),
        ], weights=[3, 2, 2, 1, 1, 1])[0]
        members = [one for one in self.site.servers[component] if one.name not in self.site.down]
        try:
            found = browser.call(rng.choice(members), "GET", path)
            is_search = path.startswith(search)
            listings = len(json.loads(found)["hits"]) if is_search else int(component == "console")
            self.count(requests=1, searches=is_search, listings_read=listings)
        except CALL_ERRORS as error:
            self.errors[str(error)[:300]] += 1
            self.count(failed_requests=1)

    def send_requests(self, rate: float, seconds: float) -> None:
        def send(rng: random.Random, share: float) -> None:
            for due in paced(rate * share, seconds, self.site):
                for _ in range(due):
                    self.request(rng)

        threads = min(USER_THREADS, math.ceil(rate / 5))
        self.together(*(functools.partial(send, random.Random(self.rng.random()), 1 / threads)
                        for _ in range(threads)))

    def read_zips(self, count: int) -> None:
        for zip_code in self.rng.sample(self.country.places["zip"].to_list(), count):
            found = browser.call(self.site["routers"], "GET", f"/v1/zips/{zip_code}/listings")
            self.count(zip_reads=1, zip_bytes=len(found))

    def together(self, *tasks: Callable[[], object]) -> None:
        threads = [self.site.background(task) for task in tasks]
        while any(thread.is_alive() for thread in threads):
            self.site.pause(TICK_S)
        self.site.pause(0)

    def outdated(self) -> list[str]:
        """Returns the changed listings whose version in the store is not the last one sent."""
        numbers = sorted(self.editions)
        wrong = []
        for first in range(0, len(numbers), 100):
            part = numbers[first:first + 100]
            path = f"/v1/listings?fields=ListPrice,Edition&ids={','.join(map(key, part))}"
            found = json.loads(browser.call(self.site["routers"], "GET", path))
            wrong += [key(number) for number, listing in zip(part, found, strict=True)
                      if listing != {"ListPrice": self.prices[number], "Edition": self.editions[number]}]
        return wrong
