"""Provides a script with the servers and files that its release's Rust test provided.

    python -m rigs.released.fixtures FIXTURE PROGRAMS RELEASE_TREE COMMAND...

The fixture works in the current directory, and fills placeholders such as `{address}` in COMMAND.
"""

import datetime
import json
import os
import re
import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path

from ..launcher import Process, free_port, run, until
from .release import ROOT

TIMEOUT_S = 300
# The demo's router and services listen on consecutive ports.
DEMO_PORTS = range(8_080, 8_089)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


def call(url: str, method: str = "GET", body: object = None) -> bytes:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    with OPENER.open(request, timeout=TIMEOUT_S) as response:
        return bytes(response.read())


def home(key: str, **fields: object) -> dict[str, object]:
    place = {"PostalCode": "98103", "City": "Seattle", "StateOrProvince": "WA"}
    offer = {"StandardStatus": "Active", "ListPrice": 500_000, "BedroomsTotal": 3}
    return {"ListingKey": key, **place, **offer, **fields}


def days_ago(days: int) -> str:
    return str(datetime.datetime.now(datetime.UTC).date() - datetime.timedelta(days))


def write_lines(name: str, listings: Iterable[Mapping[str, object]]) -> str:
    Path(name).write_text("".join(json.dumps(one) + "\n" for one in listings))
    return name


class Fixtures:
    """Each fixture returns the values of its placeholders, in the order of their use."""

    def __init__(self, programs: Path, tree: Path, command: list[str]) -> None:
        self.programs = programs
        self.platbook = str(programs / "platbook")
        self.tree = tree
        self.command = command
        self.processes: list[Process] = []

    def _start(self, name: str, *words: str, log: Path | None = None) -> Process:
        # Routine log lines would bury the script's own output.
        env = os.environ | {"PLATBOOK_PARENT": str(os.getpid()), "PLATBOOK_LOG": "warn"}
        self.processes.append(Process(name, [self.platbook, name, *words], log, env=env))
        return self.processes[-1]

    def _serve(self, name: str, *words: str) -> str:
        address = free_address()
        process = self._start(name, *words, f"--listen={address}")
        process.await_ready(lambda: call(f"http://{address}/readyz") is not None, TIMEOUT_S)
        return address

    def _store(self, nodes: int = 1) -> str:
        addresses = {number: free_address() for number in range(1, nodes + 1)}
        peers = ",".join(f"{number}={address}" for number, address in addresses.items())
        for number, address in addresses.items():
            flags = f"--id={number} --data=node-{number} --listen={address} --peers={peers}"
            self._start("node", *flags.split(), "--shards=4")
        router = self._serve("router", f"--nodes={','.join(addresses.values())}")
        os.environ["PLATBOOK_ROUTER"] = f"http://{router}"
        # A router is ready before the shards have leaders.
        until("the store serves", lambda: call(f"http://{router}/v1/listings?ids=a,b,c,d,e,f,g,h"))
        return router

    def _put(self, router: str, listings: Iterable[Mapping[str, object]]) -> None:
        for one in listings:
            call(f"http://{router}/v1/listings/{one['ListingKey']}", "PUT", one)

    def _import(self, file: str, day: str) -> None:
        run(self.platbook, "warehouse", "import", file, "--as-of", day, "--at", "warehouse")
        run(self.platbook, "warehouse", "compact", "--at", "warehouse")

    def ports(self) -> dict[str, list[str]]:
        return {"{port}": [str(free_port()) for _ in range(self.command.count("{port}"))]}

    def cluster(self) -> dict[str, list[str]]:
        return {"{address}": [self._store(nodes=3)]}

    def feed(self) -> dict[str, list[str]]:
        port = free_port()
        process = self._start("feed", "serve", f"--listen=127.0.0.1:{port}")
        process.await_ready(lambda: socket.create_connection(("127.0.0.1", port)), TIMEOUT_S)
        return {"{address}": [f"127.0.0.1:{port}"]}

    def alerts(self) -> dict[str, list[str]]:
        """The user `ada` has one search, and has received one email."""
        router = self._store()
        address = self._serve("alerts", "--data=alerts", "--wait=1")
        user = f"http://{address}/v1/users/ada"
        call(f"{user}/searches/home", "PUT", {"email": "ada@example.com", "zip": "98103"})
        self._put(router, [home("a")])
        until("ada has an email", lambda: json.loads(call(f"{user}/mails"))["mails"])
        return {"{address}": [address]}

    def comps(self) -> dict[str, list[str]]:
        """The listing `offer` has an estimate, well above its price."""

        def house(key: str, number: int, **fields: object) -> dict[str, object]:
            place = {"Latitude": 47.66 + number % 11 / 1000, "Longitude": -122.34}
            kind = {"PropertyType": "Residential", "PropertySubType": "Single Family Residence"}
            return home(key, LivingArea=1_500 + 10 * number, **place, **kind, **fields)

        def sale(number: int) -> dict[str, object]:
            closing = {"ClosePrice": 450_000 + 3_000 * number, "CloseDate": days_ago(number % 90)}
            return house(f"sale-{number}", number, StandardStatus="Closed", **closing)

        self._put(self._store(), [*map(sale, range(120)), house("offer", 50, ListPrice=400_000)])
        address = self._serve("comps", "--data=comps")
        estimate = f"http://{address}/v1/estimates/offer"
        until("the model is fitted", lambda: json.loads(call(estimate))["estimate"])
        return {"{address}": [address]}

    def search(self) -> dict[str, list[str]]:
        lines = (self.tree / "services/search/tests/typed/listings.ndjson").read_text().splitlines()
        self._put(self._store(), map(json.loads, lines))
        return {"{address}": [self._serve("search", "--data=search")]}

    def warehouse(self) -> dict[str, list[str]]:
        """These are the sales of `import` in the release's services/sql/tests/it/analysis.rs."""
        sales = [
            ("a", "012-34", 1, 400_000),
            ("b", "1234", 6, 600_000),
            ("c", "000", 1, 490_000),
            ("d", "000", 6, 450_000),
        ]
        listings = (
            {
                "ListingKey": key,
                "PostalCode": "98103",
                "StandardStatus": "Closed",
                "ParcelNumber": parcel,
                "ListPrice": 500_000,
                "ClosePrice": price,
                "CloseDate": f"2020-{month:02}-15",
                "WaterfrontYN": key == "b",
                "View": ["Lake", "Park"],
                "Note": None,
            }
            for key, parcel, month, price in sales
        )
        self._import(write_lines("sales.ndjson", listings), "2026-12-01")
        return {}

    def statistics(self) -> dict[str, list[str]]:
        """The script itself writes two snapshots, which are imported on two days."""
        script = self.command[: self.command.index("check")]
        run(*script, "write", ".", str(self.tree / "ops/demo/data/king-county-sales.csv.gz"), "20")
        first = days_ago(33)
        second = days_ago(1)
        self._import("1.ndjson", first)
        self._import("2.ndjson", second)
        return {"{first}": [first], "{second}": [second]}

    def package(self) -> dict[str, list[str]]:
        env = os.environ | {"PACK_QUICKLY": "1", "DEB_ONLY": "1"}
        deb = run(str(ROOT / "ops/package/package.sh"), str(self.programs), "package", env=env)
        run("dpkg-deb", "--extract", deb.strip(), "package/root")
        return {"{package}": [str(Path("package/root").resolve())]}

    def demo(self) -> dict[str, list[str]]:
        """The demo is running, and a reader has followed the release's quick start."""
        # This process has claimed a range of ports, and takes no other from it.
        shift = free_port() - DEMO_PORTS[0]
        router = f"127.0.0.1:{DEMO_PORTS[0] + shift}"
        log = Path("demo.log")
        demo = self._start("demo", "--limit=3000", f"--listen={router}", "--data=demo", log=log)
        demo.await_ready(lambda: "open the web application" in log.read_text(), TIMEOUT_S)

        Path("terminal.toml").write_text("output = 'table'")
        env = os.environ | {"PLATBOOK_CONFIG": "terminal.toml"}
        env["PATH"] = f"{self.programs}:{env['PATH']}"
        for name, port in ("ROUTER", 8_080), ("SEARCH", 8_081), ("COMPS", 8_088):
            env[f"PLATBOOK_{name}"] = f"http://127.0.0.1:{port + shift}"

        def prints(script: str, labels: set[str]) -> bool:
            done = subprocess.run(["bash", "-ec", script], env=env, capture_output=True, text=True)
            return done.returncode == 0 and labels <= set(done.stdout.split())

        page = (self.tree / "docs/quickstart.md").read_text()
        for script, output in re.findall(r"```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?", page, re.S):
            moved = re.sub(r"(?<=:)808\d", lambda port: str(int(port[0]) + shift), script)
            # The services learn of a write a little later, so a step waits for its first column.
            labels = set(re.findall(r"^[A-Za-z]\S*", output, re.MULTILINE))
            until(script, partial(prints, moved, labels))
        return {"{address}": [router]}


def main(fixture: str, programs: str, tree: str, *command: str) -> int:
    fixtures = Fixtures(Path(programs), Path(tree), list(command))
    try:
        words = list(command)
        for placeholder, values in getattr(fixtures, fixture)().items():
            uses = [at for at, word in enumerate(words) if placeholder in word]
            for at, value in zip(uses, values, strict=True):
                words[at] = words[at].replace(placeholder, value)
        return subprocess.call(words)
    finally:
        for process in reversed(fixtures.processes):
            process.crash()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
