"""Measures `platbook serve` with its default settings, and fails if it misses a target.

The listings are those of the scale run, with a provider's other fields that bring each to 10 KB.
The input and the data are kept in TMPDIR, which needs about 25 KB for each listing."""

import argparse
import contextlib
import json
import os
import re
import sys
import tempfile
import threading
import time
from collections import Counter
from pathlib import Path

from rigs.launcher import until
from rigs.served import Server, children_of, stat

from . import workload
from .country import Country, key
from .settings import for_size

TARGETS = {"peak_mib": 4_096, "idle_percent": 5, "restart_seconds": 30, "crash_seconds": 30, "page_seconds": 1}
PATIENCE_SECONDS = 4 * 3_600
PAGE_ROUNDS = 10


def family(pid: int) -> list[int]:
    return [pid, *(one for child in children_of(pid) for one in family(child))]


class Peak(threading.Thread):
    """Samples the proportional set size, which includes mapped files and counts shared pages once."""

    def __init__(self, server: Server) -> None:
        super().__init__(daemon=True)
        self.server = server
        self.mib: Counter[str] = Counter()

    def run(self) -> None:
        while True:
            with contextlib.suppress(OSError, IndexError):
                self.mib = max(self.mib, self.sample(), key=Counter.total)
            time.sleep(1)

    def sample(self) -> Counter[str]:
        names = {pid: name for name, pid in self.server.children().items()}
        mib: Counter[str] = Counter()
        for pid in family(self.server.process.pid):
            sizes = Path(f"/proc/{pid}/smaps_rollup").read_text()
            mib[names.get(pid, "other")] += int(re.findall(r"\nPss: +(\d+)", sizes)[0]) // 1_024
        return mib


def cpu_percent(server: Server, seconds: int) -> dict[str, float]:
    """Includes the commands that each process has run and waited for."""
    pids = {"serve": server.process.pid, **server.children()}

    def ticks() -> dict[str, int]:
        return {name: sum(map(int, stat(pid)[11:15])) for name, pid in pids.items()}

    before = ticks()
    time.sleep(seconds)
    assert all(map(stat, pids.values())), server.output()
    scale = 100 / os.sysconf("SC_CLK_TCK") / seconds
    return {name: round((after - before[name]) * scale, 2) for name, after in ticks().items()}


def is_quiet(server: Server) -> bool:
    percent = cpu_percent(server, 15)
    print(f"percent of a core after the load: {percent}", file=sys.stderr)
    return sum(percent.values()) < 20


def generate(path: Path, country: Country, count: int) -> None:
    details = [json.loads("{" + text) for text in workload.DETAILS]
    lines = (line for chunk in country.listings(count) for line in chunk.splitlines())
    with path.open("w") as file:
        for number, line in enumerate(lines):
            print(json.dumps(json.loads(line) | details[number % len(details)], separators=(",", ":")), file=file)


def pages(listing: str, zip_code: int) -> dict[str, str]:
    """Returns the requests behind the main pages."""
    return {
        "home": "/", "search": f"/api/search?q=kitchen&zip={zip_code}", "opportunities": "/api/opportunities",
        "listing": f"/api/listings?ids={listing}", "estimate": f"/api/estimates?ids={listing}",
        "timeline": f"/api/timeline/{listing}", "market": f"/api/markets/{zip_code}",
        "trends": f"/api/trends/{zip_code}", "rankings": "/api/rankings",
    }


def is_complete(status: int, text: str) -> bool:
    """A ranking reports its progress with status 200."""
    return status == 200 and not re.search(r'"pending":[1-9]\d*,"partial"', text)


def slowest(server: Server, country: Country) -> dict[str, float]:
    """Each round asks for another listing and its ZIP, so that few responses come from a cache."""
    seconds: dict[str, float] = {}
    for number in range(PAGE_ROUNDS):
        for name, path in pages(key(number), country.offers["zip"][number]).items():
            began = time.monotonic()
            status, text = server.request(path)
            if not is_complete(status, text):
                # This misses the target, but the remaining figures are still worth having.
                seconds[name] = float("inf")
                print(path, text, (server.data / "logs/console.log").read_text()[-2_000:], file=sys.stderr)
            seconds[name] = max(seconds.get(name, 0), since(began))
    return seconds


def since(began: float) -> float:
    return round(time.monotonic() - began, 2)


def await_pages(server: Server, country: Country, began: float) -> dict[str, float]:
    """Visits the pages in turn, and returns the seconds from `began` until each was complete."""
    seconds = {}
    for name, path in pages(key(0), country.offers["zip"][0]).items():
        until(f"{path} is served", lambda: is_complete(*server.request(path)), PATIENCE_SECONDS)
        seconds[name] = since(began)
    return seconds


def await_history(server: Server, count: int) -> None:
    query = "SELECT count(*) AS n FROM listing_history"

    def has_all() -> bool:
        time.sleep(5)
        return json.loads(server.run("sql", query))["n"] >= count

    until("the derived tables have every listing", has_all, PATIENCE_SECONDS)


def measure(server: Server, count: int, idle_seconds: int) -> list[str]:
    """Prints each figure as a line of JSON, and returns the names of those that miss their target."""
    missed = []

    def report(name: str, value: float, parts: object = None) -> None:
        print(json.dumps({name: round(value, 2), "target": TARGETS.get(name), "parts": parts}), flush=True)
        if value > TARGETS.get(name, value):
            missed.append(name)

    country = Country(for_size(count, searches=1))
    file = server.work / "listings.ndjson"
    generate(file, country, count)
    report("listing_bytes", file.stat().st_size / count)
    peak = Peak(server)
    peak.start()
    began = time.monotonic()
    server.run("load", str(file))
    report("load_seconds", since(began))
    file.unlink()
    began = time.monotonic()
    await_history(server, count)
    report("trends_seconds", since(began))
    # Indexing, valuing and compacting continue for a while after the load. Comps pauses for up to a minute
    # before its last round of fits, so a shorter lull does not show that the work is done.
    until("the work is done", lambda: all(is_quiet(server) for _ in range(5)), PATIENCE_SECONDS)
    idle = cpu_percent(server, idle_seconds)
    report("idle_percent", sum(idle.values()), idle)
    seconds = slowest(server, country)
    report("page_seconds", max(seconds.values()), seconds)
    assert "restarted" not in server.output(), server.output()
    for name, end in (("crash_seconds", server.kill), ("restart_seconds", server.stop)):
        began = time.monotonic()
        end()
        server.start()
        seconds = await_pages(server, country, began)
        report(name, max(seconds.values()), seconds)
    assert peak.mib.total() > 0, "no memory was sampled"
    report("peak_mib", peak.mib.total(), peak.mib)
    return missed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--platbook", type=Path, required=True)
    parser.add_argument("--listings", type=int, default=500_000)
    parser.add_argument("--idle-seconds", type=int, default=120)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        server = Server(Path(work), args.platbook.absolute())
        server.start("--backup", f"{work}/backup")
        try:
            server.sign_in("admin@example.com")
            missed = measure(server, args.listings, args.idle_seconds)
        finally:
            server.stop()
    sys.exit(f"missed: {', '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()
