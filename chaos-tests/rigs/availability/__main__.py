"""Runs two replicas of every service under load, and kills each process in turn.

Twice per second, the test saves a search and sends a matching listing to the queue. The
interruption of a service is the longest time that one of these listings takes to arrive there. A
killed process stays down until every service has delivered listings that were sent after the kill,
so the surviving replica must take over. Finally, PostgreSQL and OpenSearch are restarted; their own
startup time is excluded from the interruption.

`make availability` runs this script with OpenSearch in SEARCH_ENGINE."""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

import requests

from . import observers
from .observers import Canary
from .processes import (
    START_TIMEOUT_S,
    Balancer,
    MockKafka,
    Postgres,
    Server,
    free_port,
    session,
    until,
)

INTERRUPTION_S_MAX = 20
CANARY_INTERVAL_S = 0.5
# Enough consecutive ZIPs to reach every shard.
CANARIES_PER_FAULT = len(observers.ZIPS)
LISTINGS = 2_000
UPDATES_PER_BATCH = 10
TOPIC = "availability"


def listing(key: str, zip_code: str, price: int) -> str:
    return json.dumps({
        "ListingKey": key, "PostalCode": zip_code, "ListPrice": price, "StandardStatus": "Active",
        "PropertyType": "Residential", "BedroomsTotal": 3, "LivingArea": 1_800, "City": "Seattle",
    })


class Installation:
    """The processes under test, with a load balancer in front of each HTTP service."""

    def __init__(self, options: argparse.Namespace, directory: Path) -> None:
        self.options = options
        self.directory = directory
        self.servers: list[Server] = []
        self.relay = observers.Relay()
        self.postgres = Postgres(options.postgres, directory)
        self.engine = ["--engine-url", os.environ["SEARCH_ENGINE"], "--engine-index", f"a{os.getpid()}"]
        self.kafka = MockKafka(TOPIC)
        self.topic = ["--brokers", self.kafka.address, "--topic", TOPIC]

    def serve(self, name: str, *arguments: str, port: int | None = None) -> Server:
        command = [self.options.platbook, *arguments]
        self.servers.append(Server(name, command, port or free_port(), self.directory))
        return self.servers[-1]

    def pair(self, name: str, *arguments: str) -> list[Server]:
        """Starts two replicas. `{}` in an argument stands for the replica's number."""
        return [self.serve(f"{name}-{n}", *(a.format(n) for a in arguments)) for n in range(2)]

    def start(self) -> None:
        ports = [free_port() for _ in range(3)]
        peers = ",".join(f"{n + 1}=127.0.0.1:{port}" for n, port in enumerate(ports))
        for n, port in enumerate(ports, 1):
            flags = ["--id", str(n), "--data", f"node-{n}", "--peers", peers, "--shards", "4"]
            self.serve(f"node-{n}", "node", *flags, port=port)
        nodes = ",".join(f"127.0.0.1:{port}" for port in ports)
        self.router = Balancer(self.pair("router", "router", "--nodes", nodes))
        os.environ["PLATBOOK_ROUTER"] = self.router.url
        self.queue = self.serve("queue", "feed", "serve")
        self.queue.wait_ready()
        self.queue_url = f"{self.queue.url}/000000000000/listings"
        self.pair("ingest", "ingest", "--queue-url", self.queue_url, "--visibility-seconds", "10")
        self.pair("indexer", "search", *self.engine, "--role", "indexer", "--engine-shards", "2")
        self.pair("warehouse", "warehouse", "--to", "tables", "--member", "m{}", "--every", "2")
        self.pair("backup", "backup", "--to", "backup", "--group", "backup", "--every", "2")
        self.pair("kafka", "kafka", *self.topic, "--part", "{}/2")
        self.search = Balancer(self.pair("search", "search", *self.engine, "--role", "api"))
        group = ["comps", "--group", "comps", "--member-url", "http://127.0.0.1:{member}"]
        self.comps = Balancer([
            self.serve(f"comps-{n}", *group, "--member", str(port), "--data", f"comps-{n}", port=port)
            for n, port in enumerate(free_port() for _ in range(3))])
        page = "https://homes.example.com/listing/{{id}}"
        flags = ["--smtp", self.relay.url, "--wait", "0", "--listing-page", page]
        self.alerts = Balancer(self.pair("alerts", "alerts", "--database", self.postgres.url, *flags))
        flags = ["--search", self.search.url, "--alerts", self.alerts.url, "--comps", self.comps.url]
        self.console = Balancer(self.pair("console", "console", *flags))
        self.wait_ready()

    def wait_ready(self) -> None:
        for server in self.servers:
            server.wait_ready()

    def observers(self) -> dict[str, observers.Observer]:
        return {
            "store": observers.store(self.router.url),
            "search": observers.search(f"{self.search.url}/v1/search"),
            "email": self.relay.observe,
            "comps": observers.comps(self.comps.url),
            "console": observers.search(f"{self.console.url}/api/search"),
            "live": observers.live_updates(self.console.url),
            "warehouse": observers.warehouse(self.directory / "tables"),
            "backup": observers.backup(self.directory / "backup"),
            "kafka": observers.kafka(self.kafka.address, TOPIC),
        }

    def enqueue(self, bodies: list[str]) -> None:
        entries = [{"Id": str(n), "MessageBody": body} for n, body in enumerate(bodies)]
        headers = {"x-amz-target": "AmazonSQS.SendMessageBatch",
                   "content-type": "application/x-amz-json-1.0"}
        body = json.dumps({"QueueUrl": self.queue_url, "Entries": entries})
        session.post(self.queue.url, body, headers=headers, timeout=30).raise_for_status()

    def verify(self) -> None:
        for arguments in (
            ["cluster", "verify"],
            ["search", "verify", *self.engine],
            *(["comps", "verify", "--comps", server.url] for server in self.comps.servers),
            ["warehouse", "verify", "--at", "tables"],
            ["backup", "verify", "--from", "backup"],
            ["kafka", "verify", *self.topic],
        ):
            command = [self.options.platbook, *arguments]
            subprocess.run(command, cwd=self.directory, check=True, timeout=START_TIMEOUT_S)

    def stop(self) -> None:
        for server in self.servers:
            server.kill()
        self.postgres.crash()


class Load:
    """Sends canaries and random price changes until it is stopped."""

    def __init__(self, site: Installation) -> None:
        self.site = site
        self.canaries: list[Canary] = []
        self.canaries_stopped = threading.Event()
        self.updates_stopped = threading.Event()
        self.services = site.observers()
        for name, observer in self.services.items():
            observers.watch(name, observer, self.canaries)
        self.threads = [threading.Thread(target=work, daemon=True)
                        for work in (self.send_canaries, self.send_updates)]
        for thread in self.threads:
            thread.start()

    def send_canaries(self) -> None:
        while not self.canaries_stopped.wait(CANARY_INTERVAL_S):
            canary = Canary(len(self.canaries), time.time())
            self.canaries.append(canary)
            self.save_search(canary)
            self.site.enqueue([listing(canary.id, canary.zip, canary.price)])

    def save_search(self, canary: Canary) -> None:
        url = f"{self.site.alerts.url}/v1/users/u{canary.number}/searches/s"
        search = {"email": f"u{canary.number}@example.com", "zip": [canary.zip],
                  "min_price": canary.price, "max_price": canary.price}
        until("a search is saved", lambda: session.put(url, json=search, timeout=5).ok,
              START_TIMEOUT_S)

    def send_updates(self) -> None:
        chance = random.Random(1)
        while not self.updates_stopped.wait(UPDATES_PER_BATCH / self.site.options.rate):
            numbers = chance.sample(range(LISTINGS), UPDATES_PER_BATCH)
            self.site.enqueue([listing(f"L{n}", str(10_000 + n % 100), chance.randrange(10**5, 10**6))
                               for n in numbers])

    def wait_for(self, count: int) -> None:
        """Waits until the first `count` canaries have reached every service."""
        def missing() -> set[str]:
            return {name for one in self.canaries[:count] for name in self.services
                    if name not in one.seen_at}

        try:
            until("", lambda: len(self.canaries) >= count and not missing(), START_TIMEOUT_S)
        except TimeoutError:
            raise TimeoutError(f"listings did not arrive at: {sorted(missing())}") from None

    def wait_for_new(self) -> None:
        self.wait_for(len(self.canaries) + CANARIES_PER_FAULT)

    def measure(self, name: str, fault: Callable[[], float]) -> float:
        """Prints and returns the longest delay after the time that `fault` returns."""
        started_at = time.time()
        counted_from = fault()
        self.wait_for_new()
        delay, service = max(
            (seen_at - max(canary.created_at, counted_from), service)
            for canary in self.canaries for service, seen_at in canary.seen_at.copy().items()
            if seen_at > started_at
        )
        verdict = f": over the limit of {INTERRUPTION_S_MAX} s" if delay > INTERRUPTION_S_MAX else ""
        print(f"{name:12} {delay:5.1f} s ({service}){verdict}", flush=True)
        return delay

    def stop(self) -> None:
        canaries, updates = self.threads
        self.canaries_stopped.set()
        canaries.join()
        # The backup's observer needs a file from after the last canary, and an idle backup rarely writes one.
        self.wait_for(len(self.canaries))
        self.updates_stopped.set()
        updates.join()


def run(site: Installation) -> bool:
    def kill(server: Server) -> float:
        killed_at = time.time()
        server.kill()
        # The mock broker cannot fence, so a Kafka part has no standby and is restarted immediately.
        if not server.name.startswith("kafka"):
            load.wait_for_new()
        server.start()
        server.wait_ready()
        return killed_at

    def restart_postgres() -> float:
        site.postgres.crash()
        time.sleep(3)
        site.postgres.start()
        return time.time()

    def restart_opensearch() -> float:
        subprocess.run([os.environ["SEARCH_ENGINE_AGAIN"]], check=True)
        return time.time()

    site.start()
    load = Load(site)
    load.wait_for_new()
    faults = {server.name: lambda server=server: kill(server)
              for server in site.servers if server is not site.queue}
    faults |= {"postgres": restart_postgres, "opensearch": restart_opensearch}
    print("Fault        Longest delay", flush=True)
    delays = [load.measure(name, fault) for name, fault in faults.items()
              if name.startswith(tuple(site.options.only))]
    load.stop()
    site.wait_ready()
    time.sleep(INTERRUPTION_S_MAX / 2)
    site.verify()
    messages = site.relay.messages.values()
    resent = sum(len(ids) - 1 for ids in messages)
    print(f"{len(messages)} of {len(load.canaries)} emails arrived; {resent} were sent again")
    assert all(len(set(ids)) == 1 for ids in messages), "a duplicate has a new Message-ID"
    return max(delays) <= INTERRUPTION_S_MAX


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--platbook", required=True, help="path of the platbook command")
    parser.add_argument("--postgres", required=True, type=Path, help="PostgreSQL's bin directory")
    parser.add_argument("--rate", type=int, default=100, help="price changes per second")
    parser.add_argument("--only", nargs="+", default=[""], help="prefixes of the faults to inject")
    options = parser.parse_args()
    # Inherited settings could direct the services to a real cluster or email relay.
    for name in [name for name in os.environ if name.startswith(("PLATBOOK_", "AWS_"))]:
        del os.environ[name]
    os.environ.update(PLATBOOK_CONFIG=os.devnull, AWS_EC2_METADATA_DISABLED="true",
                      AWS_ACCESS_KEY_ID="x", AWS_SECRET_ACCESS_KEY="x", AWS_REGION="us-east-1")
    directory = Path(tempfile.mkdtemp(prefix="platbook-availability-"))
    print(f"Logs are in {directory}, which is kept after a failure.")
    site = Installation(options, directory)
    try:
        has_passed = run(site)
    except (requests.RequestException, TimeoutError, subprocess.SubprocessError) as error:
        print(error)
        has_passed = False
    finally:
        site.stop()
    if has_passed:
        shutil.rmtree(directory)
    print("PASSED" if has_passed else "FAILED")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
