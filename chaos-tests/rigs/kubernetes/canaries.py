"""Measures how long each service is interrupted.

A canary repeats one task that needs the whole service, such as writing a listing and waiting for its
email, and retries failed requests as a client would. The longest task is an upper bound of the
service's longest interruption.
"""

import functools
import http.client
import itertools
import json
import ssl
import threading
import time
from collections.abc import Callable
from typing import Any

from . import outside, release
from .certificates import Issuer

# Enough ZIP codes to reach every shard with each batch.
ZIPS = [f"981{number:02}" for number in range(40)]
POLL_SECONDS = 0.4
REQUEST_SECONDS = 5


class Canary:
    """Runs `task` in a loop, at most once per `period` seconds."""

    def __init__(self, name: str, task: Callable[[int], None], period: float = 1) -> None:
        self.name, self.ends = name, False
        self.started, self.longest = time.monotonic(), 0.0
        # When the most recently finished task started.
        self.confirmed = 0.0
        self.thread = threading.Thread(target=self.repeat, args=(task, period), daemon=True)
        self.thread.start()

    def repeat(self, task: Callable[[int], None], period: float) -> None:
        for number in itertools.count(1):
            if self.ends:
                return
            self.started = time.monotonic()
            task(number)
            took = time.monotonic() - self.started
            self.longest, self.confirmed = max(self.longest, took), self.started
            time.sleep(max(0, period - took))


def listing(name: str, zip_code: str, price: int) -> dict[str, Any]:
    return {"ListingKey": name, "PostalCode": zip_code, "ListPrice": price, "StandardStatus": "Active",
            "PropertyType": "Residential", "City": "Seattle", "StateOrProvince": "WA", "BedroomsTotal": 3}


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Tasks:
    """The canaries' tasks. Each returns only when it has succeeded."""

    def __init__(self, issuer: Issuer, relay: outside.Relay, identity: str = "operator") -> None:
        self.issuer, self.relay, self.queue = issuer, relay, outside.aws("sqs", outside.SQS_PORT)
        secret = issuer.secrets / f"platbook-{identity}"
        self.context = ssl.create_default_context(cafile=secret / "ca.crt")
        self.context.load_cert_chain(secret / "tls.crt", secret / "tls.key")
        self.context.check_hostname = False  # Connections are made by IP address.
        self.connections: dict[tuple[int, str], http.client.HTTPSConnection] = {}
        self.address = functools.cache(release.address)
        self.written: set[str] = set()
        # The listing that each recipient must be told about.
        self.expected: dict[str, str] = {}
        self.last_error: dict[str, str] = {}

    def exchange(self, service: str, method: str, path: str, body: str | None) -> tuple[int, bytes]:
        """Sends one request to a Service. Each thread keeps its connections until they fail."""
        address, port = self.address(service)
        key = (threading.get_ident(), address)
        connection = self.connections.pop(key, None) or http.client.HTTPSConnection(
            address, port, timeout=REQUEST_SECONDS, context=self.context)
        connection.request(method, path, body)
        response = connection.getresponse()
        data = response.read()
        self.connections[key] = connection
        return response.status, data

    def call(self, service: str, method: str, path: str, body: object = None,
             accept: Callable[[Any], bool] = lambda _: True) -> Any:
        """Sends a request until it succeeds and `accept` approves the response."""
        text = body if body is None or isinstance(body, str) else json.dumps(body)
        while True:
            try:
                status, data = self.exchange(service, method, path, text)
                if status in (200, 201) and accept(found := json.loads(data)):
                    return found
                self.last_error[service] = f"{method} {path}: {status} {data[:400]!r}"
            except (OSError, http.client.HTTPException) as error:
                self.last_error[service] = f"{method} {path}: {error!r}"
            time.sleep(POLL_SECONDS)

    def put(self, name: str, zip_code: str, price: int) -> None:
        self.call("router", "PUT", f"/v1/listings/{name}", listing(name, zip_code, price))
        self.written.add(name)

    def store(self, number: int) -> None:
        """Writes to every shard. This is also the load that the other services consume."""
        listings = [listing(f"S{number}-{zip_code}", zip_code, 100_000) for zip_code in ZIPS]
        lines = "\n".join(json.dumps({"op": "upsert", "listing": each}) for each in listings)
        self.call("router", "POST", "/v1/listings", lines, lambda found: not found["busy"] and not found["rejected"])
        self.written.update(each["ListingKey"] for each in listings)
        self.call("router", "GET", f"/v1/listings/{listings[number % len(ZIPS)]['ListingKey']}")

    def ingest(self, number: int) -> None:
        name = f"I{number}"
        message = {"op": "upsert", "listing": listing(name, ZIPS[number % len(ZIPS)], 100_000)}
        self.queue.send_message(QueueUrl=outside.QUEUE_URL, MessageBody=json.dumps(message))
        self.call("router", "GET", f"/v1/listings/{name}")
        self.written.add(name)

    def find(self, service: str, path: str, name: str, price: int) -> None:
        self.put(name, ZIPS[price % len(ZIPS)], price)
        self.call(service, "GET", f"{path}?min_price={price}&max_price={price}",
                  accept=lambda found: [hit["id"] for hit in found["hits"]] == [name])

    def search(self, number: int) -> None:
        self.find("search", "/v1/search", f"Q{number}", 200_000 + number)

    def console(self, number: int) -> None:
        self.find("console", "/api/search", f"C{number}", 300_000 + number)

    def comps(self, _number: int) -> None:
        start = now_ms()
        self.call("comps", "GET", f"/v1/opportunities?zip={ZIPS[0]}", accept=lambda found: found["at"] >= start)

    def alerts(self, number: int) -> None:
        """Saves a search, writes a matching listing and waits for the email."""
        name, recipient = f"A{number}", f"user{number}@example.com"
        zip_code, price = ZIPS[number % len(ZIPS)], 400_000 + number
        search = {"email": recipient, "zip": [zip_code], "min_price": price, "max_price": price}
        self.call("alerts", "PUT", f"/v1/users/user{number}/searches/home", search)
        self.expected[recipient] = name
        self.put(name, zip_code, price)
        while not self.relay.received[recipient]:
            time.sleep(POLL_SECONDS)

    def group(self, name: str) -> Callable[[int], None]:
        """Returns a task that waits until a consumer group has acknowledged all current changes. Its
        members acknowledge only what is durable in their destination."""
        def shards(accept: Callable[[Any], bool]) -> list[Any]:
            def accepts_all(found: Any) -> bool:
                return all("seq" in shard and not shard["state"] and accept(shard) for shard in found["shards"])
            return self.call("router", "GET", f"/v1/groups/{name}", accept=accepts_all)["shards"]

        def task(_number: int) -> None:
            newest = {shard["shard"]: int(shard["newest"]) for shard in shards(lambda _: True)}
            shards(lambda shard: int(shard["seq"]) >= newest[shard["shard"]])
        return task
