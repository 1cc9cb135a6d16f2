"""Measures the unit costs of `platbook plan`, and then tests its prediction of a mixed workload.

`make bench-plan` runs this script with OpenSearch in SEARCH_ENGINE. docs/benchmarks.md describes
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
from functools import partial
from pathlib import Path

import workload
from deployment import TIMEOUT_S, Site, call_each, get, memory, metric
from processes import Server, session, wait_until
from workload import FIRST_ZIP, LISTINGS_PER_MARKET, LISTINGS_PER_ZIP, SEARCHES_PER_ZIP, home

# So many ZIPs that the changes of one batch rarely share a scan of the saved searches.
ZIPS = 2_000
OFFERS = 16_000
SALES = range(100_000, 104_900)
KB = len(home(0, FIRST_ZIP)) / 1e3
# Both replicas of search, comps and the console, the opportunity feed, and the other four services.
STREAMS = 11
FACTOR_MAX = 1.5
# The part of `compaction_us` that is one merge, according to warehouse_costs.py.
MERGE_SHARE = 0.15
Costs = dict[str, float]
changes = itertools.count()


def cuts(count: int, factor: float = 1) -> Iterable[str]:
    """Lowers the price of the next offers."""
    for turn, number in (divmod(next(changes), OFFERS) for _ in range(count)):
        price = round(workload.value(number) * factor) - turn * 500
        yield home(number, FIRST_ZIP + number % ZIPS, ListPrice=price)


def browse(server: Server, path: str, count: int) -> None:
    """Sends equal shares of searches by filter and by text."""
    queries = ["city=Town+{}&max_price={}&sort=price", "q=3+bed+kitchen&city=Town+{}&max_price={}"]
    paths = (f"{path}?limit=20&" + queries[n % 2].format(n % 19, random.randrange(500_000, 10**6))
             for n in range(count))
    call_each(server, "GET", ((one, "") for one in paths))


def read_feed(site: Site, cursor: str) -> None:
    page = {"cursor": cursor, "more": True}
    while page["more"]:
        page = get(site["comps"], f"/v1/opportunities/changes?comparables=0&cursor={page['cursor']}")


def send_emails(site: Site, zips: range) -> None:
    """Makes every search of some ZIPs send an email."""
    evaluated = metric(site["alerts"], "alerts_evaluated_total")
    homes = [one for zip_code in zips for one in workload.matching_homes(zip_code)]
    site.post(homes)
    goal = evaluated + len(homes)
    wait_until("matched", lambda: metric(site["alerts"], "alerts_evaluated_total") >= goal, TIMEOUT_S)
    site.send_digests(zips)


def change_costs(site: Site, postgres: Path) -> Costs:
    site.start_store(nodes=3)
    idle = site.cost(10e6, lambda: time.sleep(10), settle=False)
    site.post(itertools.chain(workload.sales(SALES), cuts(OFFERS)))
    alone = site.cost(8_000, lambda: site.enqueue(cuts(8_000)))
    site.start_services(postgres)
    search_bytes = site.save_searches(whole_zips=20, indexed_zips=ZIPS)
    listings = OFFERS + len(SALES)
    index = sum(file.stat().st_size for file in (site.directory / "search-0").rglob("*"))
    profile_bytes = site.table_bytes("profiles") / listings
    request = site.cost(400, lambda: browse(site["console"], "/api/search", 400), settle=False)
    cursor = get(site["comps"], "/v1/opportunities/changes")["cursor"]
    change = site.cost(OFFERS, lambda: site.enqueue(cuts(OFFERS)))
    feed = site.cost(OFFERS, lambda: read_feed(site, cursor), settle=False)["comps"]
    cursor = get(site["comps"], "/v1/opportunities/changes")["cursor"]
    site.post(cuts(500, factor=0.7))
    site.settle()
    read = request["store"] / 20
    return {
        "idle_cores_per_node": idle["store"] / 3,
        "ingest_us_per_kb": change["ingesters"] / KB,
        "read_us": read,
        "stream_us": max(change["store"] - alone["store"] - read, 0) / STREAMS,
        "warehouse_us_per_kb": change["warehouse"] / KB,
        "backup_us_per_kb": change["backup"] / KB,
        "kafka_us_per_kb": change["kafka"] / KB,
        "index_us": change["search"] / 2,
        "index_bytes_per_searchable_listing": index / listings,
        "embedded_query_us": request["search"],
        "comps_us_per_change": (change["comps"] - feed) / 2,
        "feed_us_per_change": feed,
        "feed_us_per_flag": site.cost(500, lambda: read_feed(site, cursor), settle=False)["comps"],
        "console_us_per_change": change["console"] / 2,
        "console_us_per_request": request["console"],
        "alerts_us_per_change": change["alerts"],
        "postgresql_us_per_change": change["PostgreSQL"],
        "postgresql_bytes_per_search": search_bytes,
        "postgresql_bytes_per_listing": profile_bytes,
    }


def user_costs(site: Site) -> Costs:
    zips = range(FIRST_ZIP + 1, FIRST_ZIP + 4)
    logs = ["log_entries_.*", "log_texts_.*"]
    before = [site.table_bytes(tables) for tables in logs]
    email = site.cost(len(zips) * SEARCHES_PER_ZIP, lambda: send_emails(site, zips))
    entry, text = ((site.table_bytes(tables) - empty) / len(zips) / SEARCHES_PER_ZIP
                   for tables, empty in zip(logs, before, strict=True))
    account = [("/v1/users/ada/account", "")]
    call_each(site["alerts"], "PUT", account)
    check = site.cost(3_000, lambda: call_each(site["alerts"], "GET", account * 3_000), settle=False)
    return {
        "alerts_us_per_email": email["alerts"],
        "postgresql_us_per_email": email["PostgreSQL"],
        "postgresql_bytes_per_email": entry,
        "postgresql_bytes_per_email_text": text,
        "postgresql_us_per_request": check["PostgreSQL"],
    }


def validate(site: Site, costs: Costs) -> dict[str, dict[str, float]]:
    """Predicts a minute of changes, searches and emails together, and then runs it."""
    seconds, rate, requests, zips = 60, 300, 10, range(FIRST_ZIP + 15, FIRST_ZIP + 17)
    users = ZIPS * SEARCHES_PER_ZIP
    # The warehouse merges its files once, but the run ends before it clusters them and before the
    # backup's next snapshot. No price in it is flagged.
    local = costs | {"compaction_us": MERGE_SHARE * costs["compaction_us"], "flagged_share": 0,
                     "snapshot_rows_per_change": 0, "email_peak_factor": 1}
    (site.directory / "costs.json").write_text(json.dumps(local))
    flags = {"listings": OFFERS + len(SALES), "bytes": round(KB * 1e3), "rate": rate, "zips": ZIPS,
             "users": users, "requests": requests, "costs": site.directory / "costs.json",
             "emails": round(len(zips) * SEARCHES_PER_ZIP / seconds * 86_400 / users, 3)}
    words = [f"--{name}={text}" for name, text in flags.items()]
    plan = json.loads(subprocess.check_output([site.platbook, "plan", "-o", "json", *words]))
    predicted = {one["name"]: one["cores"] for one in plan["components"]}
    predicted["store"] = predicted.pop("routers") + plan["node_cores"]

    def run() -> None:
        send_emails(site, zips)
        started = time.monotonic()
        for second in range(seconds):
            time.sleep(max(started + second - time.monotonic(), 0))
            site.enqueue(cuts(rate))
            browse(site.servers["console"][second % 2], "/api/search", requests)

    used = site.cost(seconds * 1e6, run)
    return {name: {"predicted_cores": round(cores, 3), "used_cores": round(used[name], 3),
                   "ratio": round(cores / used[name], 2)} for name, cores in predicted.items()}


def small_batches(site: Site) -> None:
    """Prints the store's busy cores for the same changes in one and in ten bursts per second. The
    plan has no cost per batch, because batches grow with the load."""
    seconds, rate = 15, 300

    def run(bursts: int) -> None:
        started = time.monotonic()
        for burst in range(1, seconds * bursts + 1):
            site.enqueue(cuts(rate // bursts))
            time.sleep(max(started + burst / bursts - time.monotonic(), 0))

    cores = [site.cost(seconds * 1e6, partial(run, bursts), settle=False)["store"] for bursts in (1, 10)]
    print(f"store cores with 1 and 10 bursts per second: {cores}", file=sys.stderr)


def instant_delays(site: Site) -> None:
    """Prints how long an instant alert takes, alone and with 10,980 digests due."""
    def time_alert(zip_code: int) -> float:
        search = json.dumps({"email": "ada@example.com", "zip": str(zip_code)})
        call_each(site["alerts"], "PUT", [(f"/v1/users/{zip_code}/searches/home", search)])
        started = time.monotonic()
        site.post([home(zip_code * 100, zip_code)])
        path = f"/v1/users/{zip_code}/mails"
        wait_until("it is sent", lambda: get(site["alerts"], path)["mails"], TIMEOUT_S)
        return round(time.monotonic() - started, 1)

    zips = range(FIRST_ZIP + 4, FIRST_ZIP + 13)
    site.post(one for zip_code in zips for one in workload.matching_homes(zip_code))
    site.settle()
    alone = [time_alert(30_000 + n) for n in range(3)]
    goal = metric(site["alerts"], "alerts_sent_total") + len(zips) * SEARCHES_PER_ZIP / 2
    site.send_digests(zips)
    behind: list[float] = []
    while metric(site["alerts"], "alerts_sent_total") < goal and len(behind) < 20:
        behind.append(time_alert(31_000 + len(behind)))
    print(f"seconds for an instant alert: {alone} alone, {behind} behind digests", file=sys.stderr)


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


def unwatched_changes(site: Site) -> None:
    """Checks that ten times the live streams at most double the console's cost of other changes."""
    site.start_store(nodes=1)
    console = site.serve("console", "console")
    site.settle()
    pages: list[socket.socket] = []
    costs = []
    for count in 100, 1_000:
        pages += open_pages(console, range(len(pages), count))
        costs.append(site.cost(100_000, lambda: site.post(
            home(n, FIRST_ZIP + n % ZIPS, False, ListPrice=len(pages)) for n in range(100_000)
        ))["console"])
    print(f"microseconds per change with 100 and 1,000 streams: {costs}", file=sys.stderr)
    assert costs[1] <= 2 * costs[0]


def dense_zip_costs(site: Site) -> Costs:
    """Changes every listing of a full ZIP seven times, as a day at the design peak does."""
    numbers = range(200_000, 200_000 + LISTINGS_PER_ZIP)
    site.sql("TRUNCATE histories, history_places")
    for turn in range(7):
        site.post(home(n, FIRST_ZIP, False, ListPrice=workload.value(n) - turn * 500) for n in numbers)
        site.settle()
    site.sql("VACUUM FULL histories")
    pairs = SEARCHES_PER_ZIP / 2 * LISTINGS_PER_ZIP
    digests = site.cost(pairs, lambda: site.send_digests(range(FIRST_ZIP, FIRST_ZIP + 1)))
    site.stop("alerts", "comps")

    def read_zip(is_cached: bool) -> float:
        def read() -> int:
            site.post([home(numbers[0], 20_020, ListPrice=random.randrange(10**6))])
            query = "" if is_cached else f"?max_price={random.randrange(10**8, 10**9)}"
            return call_each(site["store"], "GET", [(f"/v1/zips/20020/listings{query}", "")])

        return site.cost(read() / 100, lambda: [read() for _ in range(10)], settle=False)["store"]

    console = site.serve("console", "console")
    console.wait_ready()
    before = memory(console)
    pages = open_pages(console, range(900))
    return {
        "digest_us_per_listing": digests["alerts"],
        "postgresql_us_per_digest_listing": digests["PostgreSQL"],
        "postgresql_bytes_per_history": site.table_bytes("histor.*") / LISTINGS_PER_ZIP,
        "zip_cached_us_per_kb": read_zip(is_cached=True),
        "zip_uncached_us_per_kb": read_zip(is_cached=False),
        "console_bytes_per_stream": (memory(console) - before) / len(pages),
    }


def opensearch_costs(site: Site) -> Costs:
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
    change = site.cost(8_000, lambda: site.post(cuts(8_000)))
    return {
        "indexer_us": change["indexer"],
        "opensearch_us_per_change": change["OpenSearch"],
        "search_api_us": request["api"],
        "opensearch_us_per_query": request["OpenSearch"],
        "opensearch_bytes_per_listing": index["store"]["size_in_bytes"] / index["docs"]["count"],
    }


def market_costs(site: Site) -> Costs:
    """Uses one full market of short listings, a fifth of which are offers."""
    offers = LISTINGS_PER_MARKET // 5

    def offer(numbers: range, cut: int, is_public: bool = True) -> None:
        site.post(home(n, 20_000 + n % 73, False, ListPrice=workload.value(n) - cut,
                       InternetEntireListingDisplayYN=is_public) for n in numbers)

    site.start_store(nodes=1)
    site.post(workload.sales(range(offers, LISTINGS_PER_MARKET), is_full=False))
    offer(range(offers), 0)
    comps = site.serve("comps", "comps", "--data", "NAME")
    site.settle()
    comps.kill()
    comps.start()
    started = time.monotonic()
    comps.wait_ready()
    print(f"comps was ready {time.monotonic() - started:.1f} s after a kill", file=sys.stderr)
    before = memory(comps)
    sale = workload.sales(range(10**6, 10**6 + 1))
    refit = site.cost(LISTINGS_PER_MARKET, lambda: site.post(sale))["comps"]
    size = (memory(comps, "VmHWM") - before) / LISTINGS_PER_MARKET
    scored = site.cost(40_000, lambda: offer(range(40_000), 500))["comps"]
    # A hidden offer is stored but not scored, like an offer in another replica's market.
    stored = site.cost(40_000, lambda: offer(range(40_000), 900, is_public=False))["comps"]
    return {"comps_refit_us_per_listing": refit, "comps_bytes_per_listing": size,
            "comps_store_us": stored, "comps_score_us": scored - stored}


def warehouse_costs(platbook: str) -> Costs:
    script = Path(__file__).parent.parent / "warehouse_costs.py"
    found = json.loads(subprocess.check_output([sys.executable, script, f"{platbook}-warehouse"]))
    names = ["round_us_per_listing", "round_us_per_change", "checkpoint_us_per_entry"]
    return {name: found[name] for name in names} | {
        "compaction_us": 10 * (2 * found["merge_us_per_kb"] + found["cluster_us_per_kb"]),
        "warehouse_list_bytes_per_file": found["list_bytes_per_file"],
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--platbook", required=True, help="path of an optimised platbook command")
    parser.add_argument("--postgres", required=True, type=Path, help="PostgreSQL's bin directory")
    parser.add_argument("--costs", required=True, type=Path, help="the file of costs to update")
    parser.add_argument("--errors", required=True, type=Path, help="where to write the validation")
    parser.add_argument("--only", nargs="+", default=["warehouse", "market", "streams", "services"])
    options = parser.parse_args()
    # Inherited settings could direct the services to a real cluster or email relay.
    for name in [name for name in os.environ if name.startswith(("PLATBOOK_", "AWS_"))]:
        del os.environ[name]
    os.environ.update(PLATBOOK_CONFIG=os.devnull, AWS_EC2_METADATA_DISABLED="true",
                      AWS_ACCESS_KEY_ID="x", AWS_SECRET_ACCESS_KEY="x", AWS_REGION="us-east-1")
    costs: Costs = json.loads(options.costs.read_text())
    errors: dict[str, dict[str, float]] = {}

    def record(found: Costs) -> None:
        found = {name: float(f"{cost:.3g}") for name, cost in found.items()}
        print(json.dumps(found), flush=True)
        costs.update(found)
        options.costs.write_text(json.dumps(costs, indent=2, sort_keys=True) + "\n")

    def services(site: Site) -> None:
        record(change_costs(site, options.postgres))
        record(user_costs(site))
        errors.update(validate(site, costs))
        print(json.dumps(errors), flush=True)
        options.errors.write_text(json.dumps(errors, indent=2) + "\n")
        small_batches(site)
        site.stop("search", "console", "warehouse", "backup", "kafka")
        instant_delays(site)
        record(dense_zip_costs(site))
        record(opensearch_costs(site))

    steps: dict[str, Callable[[Site], None]] = {
        "warehouse": lambda site: record(warehouse_costs(site.platbook)),
        "market": lambda site: record(market_costs(site)),
        "streams": unwatched_changes,
        "services": services,
    }
    for step in options.only:
        with tempfile.TemporaryDirectory(prefix="platbook-capacity-") as directory:
            site = Site(options.platbook, Path(directory))
            try:
                steps[step](site)
            finally:
                site.stop()
    return any(not 1 / FACTOR_MAX <= one["ratio"] <= FACTOR_MAX for one in errors.values())


if __name__ == "__main__":
    sys.exit(main())
