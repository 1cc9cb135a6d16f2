"""Detects the arrival of each test listing at every destination, using only public interfaces."""

import email
import email.policy
import json
import re
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote

import pyarrow.parquet
import requests
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from .processes import free_port, session

ZIPS = [str(98_101 + number) for number in range(16)]
POLL_INTERVAL_S = 0.5
TIMEOUT_S = 3


@dataclass
class Canary:
    """A listing with a unique price, and a saved search that matches only that price."""

    number: int
    # When the test first tried to save the search, so that an outage of alerts counts as a delay.
    created_at: float
    seen_at: dict[str, float] = field(default_factory=dict)

    @property
    def id(self) -> str:
        return f"CANARY-{self.number}"

    @property
    def zip(self) -> str:
        return ZIPS[self.number % len(ZIPS)]

    @property
    def price(self) -> int:
        return 2_000_000 + self.number


# Returns the IDs that have arrived, given the canaries that are still awaited.
Observer = Callable[[list[Canary]], Iterable[str]]


def watch(name: str, observer: Observer, canaries: list[Canary]) -> None:
    def poll() -> None:
        while True:
            waiting = [canary for canary in canaries if name not in canary.seen_at]
            try:
                arrived = set(observer(waiting)) if waiting else set()
            except (requests.RequestException, OSError):
                arrived = set()  # The failure shows as a delay.
            for canary in waiting:
                if canary.id in arrived:
                    canary.seen_at[name] = time.time()
            time.sleep(POLL_INTERVAL_S)

    threading.Thread(target=poll, daemon=True).start()


def get(url: str, **parameters: object) -> object:
    response = session.get(url, params=parameters, timeout=TIMEOUT_S)
    response.raise_for_status()
    return response.json()


def store(url: str) -> Observer:
    def observe(waiting: list[Canary]) -> Iterable[str]:
        # An encoded comma would be part of an ID.
        found = get(f"{url}/v1/listings?ids=" + ",".join(canary.id for canary in waiting[:50]))
        return [listing["ListingKey"] for listing in found if listing]

    return observe


def search(url: str) -> Observer:
    def observe(waiting: list[Canary]) -> Iterable[str]:
        prices = {"min_price": waiting[0].price, "max_price": waiting[0].price + 49}
        return [hit["id"] for hit in get(url, limit=50, **prices)["hits"]]

    return observe


def stored_before(waiting: list[Canary], time_ms: int) -> Iterable[str]:
    """Returns the canaries that a destination which is complete up to `time_ms` must have."""
    return [one.id for one in waiting if one.seen_at.get("store", float("inf")) * 1000 <= time_ms]


def comps(url: str) -> Observer:
    return lambda waiting: stored_before(waiting, get(f"{url}/v1/comps/status")["at"])


def backup(directory: Path) -> Observer:
    """A file name contains the time up to which its slot range is restorable."""

    def observe(waiting: list[Canary]) -> Iterable[str]:
        times = [
            max((int(file.name.split("-")[2]) for file in slots.glob("*/*.zst")), default=0)
            for slots in directory.glob("slots/*")
        ]
        return stored_before(waiting, min(times, default=0))

    return observe


def warehouse(directory: Path) -> Observer:
    """Reads the files that each new Delta commit adds."""
    table = directory / "listing_changes"
    commits: set[Path] = set()
    ids: set[str] = set()

    def observe(_: list[Canary]) -> Iterable[str]:
        for commit in set(table.glob("_delta_log/*.json")) - commits:
            for line in commit.read_text().splitlines():
                if added := json.loads(line).get("add"):
                    file = pyarrow.parquet.ParquetFile(table / unquote(added["path"]))
                    ids.update(file.read(columns=["id"])["id"].to_pylist())
            commits.add(commit)
        return ids

    return observe


def kafka(brokers: str, topic: str) -> Observer:
    # The consumer outlives the broker, and its connection errors would bury the result.
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "observer", "log_level": 2})
    partitions = consumer.list_topics(topic, timeout=60).topics[topic].partitions
    consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in partitions])
    ids: set[str] = set()

    def observe(_: list[Canary]) -> Iterable[str]:
        records = consumer.consume(100_000, timeout=0.1)
        ids.update(record.key().decode() for record in records if not record.error())
        return ids

    return observe


def live_updates(url: str) -> Observer:
    """Follows the console's event stream like a browser, which reloads after `everything`."""
    ids: set[str] = set()
    reloaded_ms = 0

    def follow() -> None:
        nonlocal reloaded_ms
        headers: dict[str, str] = {}
        while True:
            try:
                with session.get(f"{url}/api/live", params={"zip": ZIPS}, headers=headers,
                                 stream=True, timeout=30) as response:
                    for line in response.iter_lines(chunk_size=None, decode_unicode=True):
                        name, _, value = line.partition(": ")
                        if name == "id":
                            headers["last-event-id"] = value
                        elif name == "data":
                            ids.update(json.loads(value).get("ids", []))
                        elif line == "event: everything":
                            # The store observer may lag by one poll.
                            reloaded_ms = int((time.time() + 2 * POLL_INTERVAL_S) * 1000)
            except requests.RequestException:
                pass
            time.sleep(POLL_INTERVAL_S)

    threading.Thread(target=follow, daemon=True).start()
    return lambda waiting: [*ids.copy(), *stored_before(waiting, reloaded_ms)]


class Relay:
    """An SMTP server that records the `Message-ID`s of the emails about each listing."""

    def __init__(self) -> None:
        self.messages: dict[str, list[str]] = {}
        port = free_port()
        self.url = f"smtp://127.0.0.1:{port}"
        Controller(self, hostname="127.0.0.1", port=port, ready_timeout=60).start()

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        text = message.get_body(("plain",)).get_content()
        for listing in set(re.findall(r"/listing/(CANARY-\d+)", text)):
            self.messages.setdefault(listing, []).append(message["message-id"])
        return "250 OK"

    def observe(self, _: list[Canary]) -> Iterable[str]:
        return self.messages.copy()
