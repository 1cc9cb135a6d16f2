"""Measures the inputs of `platbook plan` that `make scale` does not, each in a setting of its own.

`make bench-plan` runs this script with OpenSearch in SEARCH_ENGINE. docs/reference/measurements.md describes
the workloads."""

import argparse
import itertools
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from rigs.launcher import free_port, until
from rigs.processes import MockKafka, Server, session

from . import accounting, fitting, workload
from .deployment import TIMEOUT_S, Relay, Site, client, isolate_environment
from .workload import (
    FIRST_ZIP,
    LISTINGS_PER_MARKET,
    LISTINGS_PER_ZIP,
    SEARCHES_PER_ZIP,
    home,
)

ZIPS = 2_000
OFFERS = 16_000
DIGESTS = 1_200
SALES = range(100_000, 104_900)
KB = len(home(0, FIRST_ZIP)) / 1e3
# The most listings that an email shows.
SHOWN_MAX = 20
# The changes per second from which the plan counts the full cost of batches.
STEADY_RATE = 100
# The request headers of each format, by the prefix of its inputs.
ZIP_FORMATS = {"zip": {}, "gzip": {"accept-encoding": "gzip"}, "frames": {"accept": "application/vnd.platbook.changes"}}
Costs = dict[str, float]
changes = itertools.count()


def batches(items: Iterable[str], size: int) -> Iterable[list[str]]:
    rest = iter(items)
    return iter(lambda: list(itertools.islice(rest, size)), [])


def memory(server: Server, field: str = "VmRSS") -> int:
    return accounting.numbers(accounting.read(server.process.pid, "status"))[field] * 1_024


class Bench(Site):
    """A store with four shards, to which a measurement adds the services that it needs."""

    def start(self, nodes: int) -> None:
        self.start_store([free_port() for _ in range(nodes)], 1, "--shards", "4")

    def write(self, listings: Iterable[str]) -> None:
        for batch in batches(listings, 500):
            self.post("\n".join(batch).encode())

    def settle(self) -> None:
        """Waits until every service has finished the work that it was given."""
        def has_settled(server: Server) -> bool:
            found = client.metrics(server)
            return (found["sink_lag_seconds"] <= time.monotonic() - started
                    and not found["comps_pending_markets"] and not found["alerts_outbox"])

        started = time.monotonic()
        for server in self.running():
            server.wait_ready()
            if not server.name.startswith("api"):
                until(f"{server.name} has caught up", lambda: has_settled(server), TIMEOUT_S)

    def cost(self, count: float, work: Callable[[], object], settle: bool = True) -> Costs:
        """Returns each component's microseconds of CPU time per unit of work."""
        before = self.usage()
        work()
        if settle:
            self.settle()
        costs = {name: (used.cpu_us - before[name].cpu_us) / count for name, used in self.usage().items()}
        return costs | {"store": costs["nodes"] + costs["routers"]}

    def table_bytes(self, pattern: str) -> float:
        size = self.query("SELECT sum(pg_total_relation_size(oid)) FROM pg_class "
                          f"WHERE relkind = 'r' AND relname ~ '^({pattern})$'")
        assert size, f"alerts has no table named {pattern}"
        return size


def cuts(count: int, factor: float = 1) -> Iterable[str]:
    """Lowers the price of the next offers."""
    for turn, number in (divmod(next(changes), OFFERS) for _ in range(count)):
        price = round(workload.value(number) * factor) - turn * 500
        yield home(number, FIRST_ZIP + number % ZIPS, ListPrice=price)


def browse(server: Server, path: str, count: int) -> None:
    """Sends equal shares of searches by filter and by text."""
    queries = ["city=Town+{}&max_price={}&sort=price", "q=3+bed+kitchen&city=Town+{}&max_price={}"]
    for n in range(count):
        query = queries[n % 2].format(n % 19, random.randrange(500_000, 10**6))
        client.call(server, "GET", f"{path}?limit=20&{query}")


def read_feed(site: Bench, cursor: str) -> None:
    page = {"cursor": cursor, "more": True}
    while page["more"]:
        page = client.get(site["comps"], f"/v1/opportunities/changes?comparables=0&cursor={page['cursor']}")


def change_costs(site: Bench) -> Costs:
    site.start(nodes=3)
    idle = site.cost(10e6, lambda: time.sleep(10), settle=False)
    site.write(itertools.chain(workload.sales(SALES), cuts(OFFERS)))
    alone = site.cost(OFFERS, lambda: site.write(cuts(OFFERS)))
    for _ in range(2):
        site.serve("comps", "comps", "--data", "NAME")
        site.serve("search", "search", "--data", "NAME")
        site.serve("console", "console")
    site.serve("warehouse", "warehouse", "--warehouse", "tables", "--every", "10")
    site.serve("backup", "backup", "--to", "backup", "--every", "5")
    site.settle()
    index = sum(file.stat().st_size for file in (site.directory / "search-0").rglob("*"))
    streamed = site.cost(OFFERS, lambda: site.write(cuts(OFFERS)))
    streams = sum(len(site.servers[name]) for name in ("comps", "search", "console", "warehouse", "backup"))
    site.stop("search", "console", "warehouse", "backup")
    broker = MockKafka("listings")
    site.serve("kafka", "kafka", "--brokers", broker.address, "--topic", "listings")
    site.settle()
    cursor = client.get(site["comps"], "/v1/opportunities/changes")["cursor"]
    change = site.cost(OFFERS, lambda: site.write(cuts(OFFERS)))
    feed = site.cost(OFFERS, lambda: read_feed(site, cursor), settle=False)["comps"]
    cursor = client.get(site["comps"], "/v1/opportunities/changes")["cursor"]
    site.write(cuts(500, factor=0.7))
    site.settle()
    flag = site.cost(500, lambda: read_feed(site, cursor), settle=False)["comps"]
    site.stop("comps", "kafka")
    return {
        "idle_cores_per_node": idle["store"] / 3,
        "stream_us": max(streamed["store"] - alone["store"], 0) / streams,
        "kafka_us_per_kb": change["kafka"] / KB,
        "index_bytes_per_searchable_listing": index / (OFFERS + len(SALES)),
        "feed_us_per_change": feed,
        "feed_us_per_flag": flag,
    }


def database_costs(site: Bench, postgres: Path) -> Costs:
    """Measures the size of the delivery log, and the size and cost of the changes that digests read."""
    def save(number: int, **fields: str | None) -> None:
        search = {name: value for name, value in (workload.search(number) | fields).items() if value is not None}
        body = json.dumps(search).encode()
        client.call(alerts, "PUT", f"/v1/users/email-{number:032}/searches/home", body)

    site.start(nodes=1)
    recipients: set[str] = set()
    alerts = site.serve("alerts", "alerts", "--database", site.start_postgres(postgres, 1 << 30), "--wait", "0",
                        "--smtp", Relay(lambda recipient, _: recipients.add(recipient)).url,
                        "--listing-page", "https://example.com/homes/{id}")
    site.settle()
    for number in range(SEARCHES_PER_ZIP):
        save(number)
    logs = ["log_entries_.*", "log_texts_.*"]
    before = [site.table_bytes(tables) for tables in logs]
    site.write(workload.matching_homes(FIRST_ZIP))
    until("every search has sent", lambda: len(recipients) == SEARCHES_PER_ZIP, TIMEOUT_S)
    site.settle()
    sent = client.metrics(alerts)["alerts_sent_total"]
    entry, text = ((site.table_bytes(tables) - empty) / sent for tables, empty in zip(logs, before, strict=True))
    path = "/v1/users/ada/account"
    client.call(alerts, "PUT", path)
    check = site.cost(3_000, lambda: [client.call(alerts, "GET", path) for _ in range(3_000)], settle=False)
    # Every listing of a full ZIP changes seven times.
    for number in range(DIGESTS):
        # A quarter of the digests are for map areas, which differ but all contain the ZIP.
        margin = number * 1e-5
        area = {"zip": None, "bounds": f"{47 - margin},-122.0,47.04,{-121.95 + margin}"}
        save(SEARCHES_PER_ZIP + number, when="daily", **({"zip": str(FIRST_ZIP + 1)} if number % 4 else area))
    for turn in range(7):
        site.write(home(n, FIRST_ZIP + 1, False, ListPrice=workload.value(n) - turn * 500,
                        Latitude=47.001 + n % 70 * 5e-4, Longitude=-121.999 + n // 70 * 6e-4)
                   for n in range(LISTINGS_PER_ZIP))
        site.settle()
    site.query("VACUUM FULL; ANALYZE")

    def send_digests() -> None:
        site.query("UPDATE platbook_alerts.digests SET due = 0")
        while site.query("SELECT count(*) FROM platbook_alerts.digests WHERE due = 0"):
            time.sleep(1)

    digest = site.cost(DIGESTS * LISTINGS_PER_ZIP, send_digests, settle=False)
    return {
        "digest_us_per_listing": digest["alerts"],
        "postgresql_us_per_digest_listing": digest["PostgreSQL"],
        "postgresql_bytes_per_email": entry,
        "postgresql_bytes_per_email_text": text,
        "postgresql_us_per_request": check["PostgreSQL"],
        "postgresql_bytes_per_history": site.table_bytes("histor.*") / LISTINGS_PER_ZIP,
    }


def event_costs(site: Bench, postgres: Path) -> Costs:
    """Measures what a digest elsewhere adds to a price cut, and what a further listing adds to an email."""
    def cut_prices(turn: int) -> Costs:
        """Each turn has its own listings, because few have two events in a week."""
        numbers = range(turn * 4_000, (turn + 1) * 4_000)
        site.write(home(n, FIRST_ZIP + 1 + n % ZIPS, False, ListPrice=100_000) for n in numbers)
        site.settle()
        if turn:
            save(0)
        before = site.usage()["PostgreSQL"].written_bytes
        used = site.cost(len(numbers), lambda: site.write(
            home(n, FIRST_ZIP + 1 + n % ZIPS, False, ListPrice=90_000) for n in numbers))
        return used | {"written": (site.usage()["PostgreSQL"].written_bytes - before) / len(numbers)}

    def save(number: int) -> None:
        body = json.dumps(workload.search(number) | {"when": "daily"}).encode()
        client.call(alerts, "PUT", f"/v1/users/email-{number:032}/searches/home", body)

    def send_digests(shown: int) -> Costs:
        def send() -> None:
            site.query("UPDATE platbook_alerts.digests SET due = 0")
            until("every digest is sent", lambda: len(recipients) == DIGESTS, TIMEOUT_S)

        site.write(home(shown * 100_000 + at, FIRST_ZIP, ListPrice=250_000 + at % workload.BANDS * 100_000,
                        LotSizeSquareFeet=30_000) for at in range(workload.BANDS * shown))
        site.settle()
        site.query("ANALYZE")
        recipients.clear()
        return site.cost(DIGESTS, send)

    site.start(nodes=1)
    recipients: set[str] = set()
    alerts = site.serve("alerts", "alerts", "--database", site.start_postgres(postgres, 1 << 30), "--wait", "0",
                        "--smtp", Relay(lambda recipient, _: recipients.add(recipient)).url, "--listing-page", "https://example.com/homes/{id}")
    site.settle()
    dropped, kept = cut_prices(0), cut_prices(1)
    assert site.query("SELECT count(*) FROM platbook_alerts.histories") == 4_000
    for number in range(1, DIGESTS):
        save(number)
    short, full = send_digests(1), send_digests(SHOWN_MAX)
    print(f"microseconds per digest with one listing: {short}", file=sys.stderr)
    return {
        **{f"{name.lower()}_us_per_history": max(kept[name] - dropped[name], 0) for name in fitting.ALERTS},
        "postgresql_written_bytes_per_history": max(kept["written"] - dropped["written"], 0),
        **{f"{name.lower()}_us_per_listing_shown": max(full[name] - short[name], 0) / (SHOWN_MAX - 1)
           for name in [*fitting.ALERTS, "store"]},
    }


def open_pages(console: Server, numbers: range) -> list[socket.socket]:
    """Opens live streams of 20 listings each, none of which exists."""
    pages = []
    for number in numbers:
        page = socket.create_connection(("127.0.0.1", console.port))
        ids = "&".join(f"id=NWM{number}-{at}" for at in range(20))
        page.sendall(f"GET /api/live?{ids} HTTP/1.1\r\nHost: 127.0.0.1:{console.port}\r\n\r\n".encode())
        page.recv(4_096)
        pages.append(page)
    return pages


def unwatched_changes(site: Bench) -> None:
    """Checks that ten times the live streams at most double the console's cost of other changes."""
    site.start(nodes=1)
    console = site.serve("console", "console")
    site.settle()
    pages: list[socket.socket] = []
    costs = []
    for count in 100, 1_000:
        pages += open_pages(console, range(len(pages), count))
        costs.append(site.cost(100_000, lambda: site.write(
            home(n, FIRST_ZIP + n % ZIPS, False, ListPrice=len(pages)) for n in range(100_000)
        ))["console"])
    print(f"microseconds per change with 100 and 1,000 streams: {costs}", file=sys.stderr)
    assert costs[1] <= 2 * costs[0]


def console_costs(site: Bench) -> Costs:
    """Measures a console while changes keep arriving. Once they stop, it refreshes its default ranking's
    region, which costs the same after any number of changes."""
    def edits(numbers: range) -> Iterable[str]:
        return (home(n % OFFERS, 20_000 + n % 20, ListPrice=workload.value(n % OFFERS) - n) for n in numbers)

    def trickle() -> None:
        started = time.monotonic()
        for n in range(0, 60 * STEADY_RATE, 2):
            time.sleep(max(started + n / STEADY_RATE - time.monotonic(), 0))
            site.write(edits(range(n, n + 2)))

    site.start(nodes=1)
    site.write(itertools.chain(workload.sales(range(OFFERS, 20 * LISTINGS_PER_ZIP), is_full=False),
                               edits(range(OFFERS))))
    search, comps = (site.serve(name, name, "--data", "NAME") for name in ("search", "comps"))
    site.settle()
    console = site.serve("console", "console", "--search", search.url, "--comps", comps.url, "--cache", "NAME")
    site.settle()
    client.call(console, "GET", "/api/rankings")
    burst = site.cost(100_000, lambda: site.write(edits(range(OFFERS, OFFERS + 100_000))), settle=False)["console"]
    refresh = site.cost(1e6, lambda: time.sleep(30))["console"]
    print(f"the console used {refresh:.1f} s of CPU time after the burst", file=sys.stderr)
    steady = site.cost(60 * STEADY_RATE, trickle, settle=False)["console"]
    return {"console_us_per_change": burst, "console_batch_cores": max(steady - burst, 0) * STEADY_RATE / 1e6}


def zip_costs(site: Bench) -> Costs:
    """Reads a full ZIP of sales in each format, after one write to it."""
    def read(headers: dict[str, str], is_cached: bool) -> int:
        site.write([home(200_000, 20_020, ListPrice=random.randrange(10**6))])
        query = "" if is_cached else f"?max_price={random.randrange(10**8, 10**9)}"
        return len(client.call(site["routers"], "GET", f"/v1/zips/20020/listings{query}", None, headers))

    site.start(nodes=3)
    site.write(workload.sales(range(20 * LISTINGS_PER_ZIP, 21 * LISTINGS_PER_ZIP)))
    size = read({}, is_cached=False)
    costs = {"gzip_bytes_per_raw_byte": read(ZIP_FORMATS["gzip"], is_cached=False) / size}
    for name, headers in ZIP_FORMATS.items():
        for state, is_cached in ("cached", True), ("uncached", False):
            read(headers, is_cached)
            used = site.cost(size / 100, lambda: [read(headers, is_cached) for _ in range(10)], settle=False)
            costs[f"{name}_{state}_us_per_kb"] = used["store"]
    return costs


def stream_costs(site: Bench) -> Costs:
    console = site.serve("console", "console")
    console.wait_ready()
    before = memory(console)
    pages = open_pages(console, range(900))
    return {"console_bytes_per_stream": (memory(console) - before) / len(pages)}


def opensearch_costs(site: Bench) -> Costs:
    url = os.environ["SEARCH_ENGINE"]
    (node,) = session.get(f"{url}/_nodes/process", timeout=60).json()["nodes"].values()
    site.others["OpenSearch"] = node["process"]["id"]
    for role in "indexer", "api":
        site.serve(role, "search", "--engine-url", url, "--engine-index", "plan", "--role", role)
    site.settle()
    # The first searches compile OpenSearch's code.
    browse(site["api"], "/v1/search", 400)
    request = site.cost(400, lambda: browse(site["api"], "/v1/search", 400), settle=False)
    session.post(f"{url}/plan*/_flush", timeout=60).raise_for_status()
    # The pool may still hold the connection that OpenSearch is about to close.
    session.close()
    index = session.get(f"{url}/plan*/_stats", timeout=60).json()["_all"]["primaries"]
    change = site.cost(8_000, lambda: site.write(cuts(8_000)))
    return {
        "indexer_us": change["indexer"],
        "opensearch_us_per_change": change["OpenSearch"],
        "search_api_us": request["api"],
        "opensearch_us_per_query": request["OpenSearch"],
        "opensearch_bytes_per_listing": index["store"]["size_in_bytes"] / index["docs"]["count"],
    }


def market_costs(site: Bench) -> Costs:
    """Uses one full market of short listings, a fifth of which are offers."""
    offers = LISTINGS_PER_MARKET // 5

    def offer(numbers: range, cut: int, is_public: bool = True) -> None:
        site.write(home(n, 20_000 + n % 73, False, ListPrice=workload.value(n) - cut,
                       InternetEntireListingDisplayYN=is_public) for n in numbers)

    site.start(nodes=1)
    site.write(workload.sales(range(offers, LISTINGS_PER_MARKET), is_full=False))
    offer(range(offers), 0)
    comps = site.serve("comps", "comps", "--data", "NAME")
    site.settle()
    comps.kill()
    comps.start()
    started = time.monotonic()
    comps.wait_ready()
    print(f"comps was ready {time.monotonic() - started:.1f} s after a kill", file=sys.stderr)
    before = memory(comps)
    refit = site.cost(LISTINGS_PER_MARKET, lambda: client.call(comps, "POST", "/v1/comps/fit"))["comps"]
    size = (memory(comps, "VmHWM") - before) / LISTINGS_PER_MARKET
    scored = site.cost(40_000, lambda: offer(range(40_000), 500))["comps"]
    # A hidden offer is stored but not scored, like an offer in another replica's market.
    stored = site.cost(40_000, lambda: offer(range(40_000), 900, is_public=False))["comps"]
    return {"comps_refit_us_per_listing": refit, "comps_bytes_per_listing": size,
            "comps_store_us": stored, "comps_score_us": scored - stored}


def warehouse_costs(platbook: str) -> Costs:
    script = Path(__file__).with_name("warehouse_costs.py")
    found = json.loads(subprocess.check_output([sys.executable, script, f"{platbook}-warehouse"]))
    names = ["round_us_per_listing", "round_us_per_change", "checkpoint_us_per_entry",
             "history_bytes_per_row", "derivation_bytes_per_listing", "market_bytes_per_listing"]
    return {name: found[name] for name in names} | {
        "compaction_us": 10 * (2 * found["merge_us_per_kb"] + found["cluster_us_per_kb"]),
        "warehouse_list_bytes_per_file": found["list_bytes_per_file"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--platbook", required=True, help="path of an optimised platbook command")
    parser.add_argument("--postgres", required=True, type=Path, help="PostgreSQL's bin directory")
    parser.add_argument("--costs", required=True, type=Path, help="the file of costs to update")
    parser.add_argument("--only", nargs="+",
                        default=["warehouse", "market", "streams", "console", "database", "events", "zips", "services"])
    options = parser.parse_args()
    isolate_environment()

    def record(found: Costs) -> None:
        print(json.dumps(found), flush=True)
        fitting.update_costs(options.costs, found)

    def services(site: Bench) -> None:
        record(change_costs(site))
        record(stream_costs(site))
        record(opensearch_costs(site))

    steps: dict[str, Callable[[Bench], None]] = {
        "warehouse": lambda site: record(warehouse_costs(site.platbook)),
        "market": lambda site: record(market_costs(site)),
        "streams": unwatched_changes,
        "console": lambda site: record(console_costs(site)),
        "database": lambda site: record(database_costs(site, options.postgres)),
        "events": lambda site: record(event_costs(site, options.postgres)),
        "zips": lambda site: record(zip_costs(site)),
        "services": services,
    }
    for step in options.only:
        with tempfile.TemporaryDirectory(prefix="platbook-capacity-") as directory:
            site = Bench(options.platbook, Path(directory))
            try:
                steps[step](site)
            finally:
                site.stop()


if __name__ == "__main__":
    main()
