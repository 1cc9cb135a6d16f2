"""Runs every service in its group under a memory cap, and watches lag, memory and exits."""

import contextlib
import json
import math
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import yaml

from rigs.launcher import Process, free_port
from rigs.processes import MockKafka, Server, session

from . import accounting
from .deployment import CALL_ERRORS, Client, Site
from .results import Component, LagSample, Results
from .settings import MISSION_LISTINGS, MISSION_PLAN

CHART = Path(__file__).resolve().parents[3] / "ops/helm/platbook/values.yaml"
NODES = 3
COMPS_REPLICAS = 3
# A process needs this much however small its share is.
MEMORY_BYTES_MIN = 1 << 30
FREE_BYTES_MIN = 1 << 30
# The store has machines of its own in production, so the services must not starve it here.
NICENESS = 5
# Idle, alerts and PostgreSQL use less than this in three seconds.
QUIET_CPU_US = 500_000
SINKS = ["search", "indexers", "comps", "alerts", "console", "warehouse", "backup", "kafka"]
# These write in intervals, so it takes long to see that they have caught up.
ARCHIVES = ["warehouse", "backup"]
DIRECTORIES = {"PostgreSQL": "postgres", "warehouse": "tables", "backup": "backup"}
monitor = Client(timeout_s=10)


class Abort(Exception):
    """The run cannot continue."""


@dataclass
class Environment:
    """The programs and servers that a run uses."""

    platbook: str
    postgres: Path
    directory: Path
    cgroups: accounting.Cgroups | None
    opensearch: str | None
    # Bootstrap brokers, or `mock`.
    kafka: str | None


def memory_caps(platbook: str, listings: int) -> dict[str, int]:
    """Returns the memory of one replica. A component whose memory grows with the installation gets
    its share of the national plan, and any other the limit of the Helm chart."""
    plan = json.loads(subprocess.check_output([platbook, "plan", "-o", "json", *MISSION_PLAN]))
    comps = next(one for one in plan["components"] if one["name"] == "comps")
    national = {
        "nodes": plan["nodes"] * plan["memory_bytes_per_node"] / NODES,
        "comps": comps["replicas"] * comps["memory_bytes"] / COMPS_REPLICAS,
        "PostgreSQL": plan["assumed"]["memory_bytes"],
    }
    chart = yaml.safe_load(CHART.read_text())
    chart["indexers"] = chart["search"]
    limits = {name: chart[name]["resources"]["limits"]["memory"] for name in ["routers", "ingesters", *SINKS]}
    caps = {name: int(text[:-2]) << {"Mi": 20, "Gi": 30}[text[-2:]] for name, text in limits.items()}
    return caps | {name: max(round(size * listings / MISSION_LISTINGS), MEMORY_BYTES_MIN)
                   for name, size in national.items()}


class Installation(Site):
    def __init__(self, environment: Environment, results: Results) -> None:
        super().__init__(environment.platbook, environment.directory)
        self.environment = environment
        self.results = results
        self.settings = results.settings
        self.caps = memory_caps(self.platbook, self.settings.listings)
        self.niceness = 0 if self.settings.is_test else NICENESS
        # The clock of a resumed run continues from its last phase.
        self.started = time.monotonic() - max((one.started + one.seconds for one in results.phases.values()), default=0)
        # Why the run must end, as a background thread has found.
        self.failure: str | None = None
        self.is_sampling_lag = False
        self.stopped = threading.Event()
        self.index = ["--data", "NAME"]
        self.topic: list[str] = []
        self.commands: list[subprocess.Popen[bytes]] = []
        self.background(self.watch)

    def now(self) -> float:
        return round(time.monotonic() - self.started, 2)

    def say(self, text: str) -> None:
        minutes, seconds = divmod(int(self.now()), 60)
        print(f"{minutes:3}:{seconds:02}  {text}", flush=True)

    def background(self, work: Callable[[], object]) -> threading.Thread:
        """Runs `work` in a thread. An exception in it ends the run."""
        def guarded() -> None:
            try:
                work()
            except Exception as error:
                self.failure = self.failure or f"{type(error).__name__}: {error}"

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def pause(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while not self.failure and (left := end - time.monotonic()) > 0:
            time.sleep(min(left, 0.5))
        if self.failure:
            raise Abort(self.failure)

    def wait(self, pending: Callable[[], list[str]], seconds_max: float) -> list[str]:
        """Waits until nothing is pending, and returns what still is at the time limit."""
        started = reported = time.monotonic()
        while (names := pending()) and (waited := time.monotonic() - started) < seconds_max:
            if time.monotonic() - reported > 60:
                reported = time.monotonic()
                self.say(f"  waiting for {', '.join(names)}")
            self.pause(min(0.2 + waited / 50, 2))
        return names

    def component(self, name: str) -> Component:
        return self.results.components.setdefault(name, Component(memory_bytes_max=self.caps.get(name, 0)))

    def confine(self, component: str, name: str, pids: list[int]) -> None:
        if self.environment.cgroups and component in self.caps:
            self.environment.cgroups.cap(name, pids, self.caps[component])

    def program(self, component: str) -> list[str]:
        is_service = component in SINKS or component == "command"
        return ["nice", "-n", str(self.niceness * is_service), self.platbook]

    def serve(self, component: str, *arguments: str, port: int | None = None) -> Server:
        server = super().serve(component, *arguments, port=port)
        self.component(component).replicas = len(self.servers[component])
        self.confine(component, server.name, [server.process.pid])
        return server

    def restart(self, server: Server) -> None:
        super().restart(server)
        self.confine(server.name.rpartition("-")[0], server.name, [server.process.pid])

    def node_flags(self) -> list[str]:
        # The nodes fill their budget with cache, and share the machine with everything else.
        budget = min(self.caps["nodes"] * 3 // 4, self.results.memory_bytes // 10)
        # The timers of all national shards run on this one machine, which the cuts mix compensates for.
        timers = [] if self.settings.is_production else ["--heartbeat-ms", "800", "--election-ms", "4000"]
        return ["--shards", str(self.settings.shards), "--memory-max", str(budget),
                "--log-bytes-max", str(2 << 30), "--disk-free-percent-min", "0",
                *(["--log-segment-bytes", str(8 << 20)] if self.settings.is_test else timers)]

    def start_cluster(self) -> None:
        # The addresses of the nodes are part of their data, and the ports of comps decide its markets.
        file = self.directory / "ports.json"
        kept = json.loads(file.read_text()) if file.exists() else []
        # All are drawn in any case, so that no other process is given one that an earlier run drew.
        self.ports = kept + [free_port() for _ in range(NODES + COMPS_REPLICAS)][len(kept):]
        file.write_text(json.dumps(self.ports))
        self.start_store(self.ports[:NODES], 2, *self.node_flags())

    def start_database(self) -> None:
        self.database = self.start_postgres(self.environment.postgres, self.caps["PostgreSQL"])
        self.component("PostgreSQL").replicas = 1
        family = accounting.family(self.others["PostgreSQL"])
        self.confine("PostgreSQL", "postgres", family)
        for pid in family:
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, pid, os.getpriority(os.PRIO_PROCESS, 0) + self.niceness)

    def add_comps(self) -> Server:
        return self.serve("comps", "comps", "--data", "NAME", "--group", "comps", "--member", "PORT",
                          "--member-url", "http://127.0.0.1:{member}",
                          port=self.ports[NODES + len(self.servers.get("comps", []))])

    def start_services(self, relay: str) -> None:
        """Starts two members of each. The first ones will be killed, so they serve only each other."""
        if url := self.environment.opensearch:
            (node,) = session.get(f"{url}/_nodes/_local/process", timeout=60).json()["nodes"].values()
            self.others = self.others | {"OpenSearch": node["process"]["id"]}
            self.component("OpenSearch").replicas = 1
            self.index = ["--engine-url", url, "--engine-index", f"scale-{int(time.time())}"]
        if brokers := self.environment.kafka:
            topic = f"scale-{int(time.time())}"
            self.broker = MockKafka(topic) if brokers == "mock" else None
            self.topic = ["--brokers", self.broker.address if self.broker else brokers, "--topic", topic]
        every = self.settings.commit_seconds
        for member in range(2):
            self.serve("ingesters", "ingest", "--queue-url", self.queue_url, "--visibility-seconds", "10")
            search = self.serve("search", "search", *self.index, *(["--role", "api"] if url else []))
            if url:
                self.serve("indexers", "search", *self.index, "--role", "indexer")
            comps = self.add_comps()
            alerts = self.serve("alerts", "alerts", "--database", self.database, "--smtp", relay, "--wait", "0",
                                "--comps", comps.url, "--listing-page", "https://example.com/homes/{id}")
            self.serve("console", "console", "--search", search.url, "--comps", comps.url, "--alerts", alerts.url,
                       "--cache", "NAME")
            self.serve("warehouse", "warehouse", "--warehouse", "tables", "--member", "NAME", "--every", str(every))
            self.serve("backup", "backup", "--to", "backup", "--group", "backup", "--member", "NAME",
                       "--every", str(min(every, 10)))
            if self.topic:
                self.serve("kafka", "kafka", *self.topic, "--part", f"{member}/2")

    def launch(self, name: str, *arguments: str) -> subprocess.Popen[bytes]:
        """Starts a command with its output in a log."""
        log = self.directory / f"{name}.log"
        log.unlink(missing_ok=True)
        self.commands.append(Process(name, [*self.program("command"), *arguments], log, cwd=self.directory))
        return self.commands[-1]

    def finish(self, name: str, process: subprocess.Popen[bytes]) -> str | None:
        """Waits for a command, and describes its failure."""
        if self.wait(lambda: [name] if process.poll() is None else [], self.settings.load_seconds_max):
            process.kill()
        return f"{name} exited with {code}:\n{self.log_tail(f'{name}.log')}" if (code := process.wait()) else None

    def command(self, name: str, *arguments: str) -> str | None:
        return self.finish(name, self.launch(name, *arguments))

    def close(self) -> None:
        self.stopped.set()
        self.failure = self.failure or "the run has ended"
        for process in self.commands:
            process.kill()
            process.wait()
        self.stop()

    def is_ready(self, server: Server) -> bool:
        try:
            monitor.call(server, "GET", "/readyz")
            return True
        except CALL_ERRORS:
            return False

    def has_reached(self, server: Server, moment: float, with_refits: bool = True) -> bool:
        """Returns whether a service has processed everything that the store had at `moment`."""
        try:
            found = monitor.metrics(server)
        except CALL_ERRORS:
            return False
        return (found["sink_position_timestamp_seconds"] >= moment
                and not (with_refits and found["comps_pending_markets"])
                and found.get("alerts_baseline_complete", 1) == 1 and self.is_ready(server))

    def behind(self, components: list[str], moment: float, with_refits: bool = True) -> list[str]:
        return [name for name in components if name != "search" or not self.environment.opensearch
                if not all(self.has_reached(one, moment, with_refits) for one in self.servers.get(name, []))]

    def drain(self, components: list[str]) -> list[str]:
        """Waits until the components have processed the queue. Returns those that have not in time."""
        seconds_max = self.settings.drain_seconds_max
        late = self.wait(lambda: ["ingesters"] if self.queued() else [], seconds_max)
        moment = time.time()
        # Comps uses a market's previous fit while it computes the next.
        late += self.wait(lambda: self.behind(components, moment, with_refits=False), seconds_max)
        return late + self.wait(self.alerts_at_work(), seconds_max)

    def values(self, component: str, metric: str) -> list[float]:
        """Returns a metric of each member, or NaN for one that does not respond."""
        def read(server: Server) -> float:
            try:
                return monitor.metrics(server)[metric]
            except CALL_ERRORS:
                return math.nan

        return list(map(read, self.servers[component]))

    def start_round(self) -> None:
        """Restarts the warehouse, whose members begin with a round, and waits for its first range."""
        for server in self.servers["warehouse"]:
            self.kill(server)
            self.restart(server)

        def pending() -> list[str]:
            has_begun = any(at > 0 for at in self.values("warehouse", "warehouse_derived_timestamp_seconds"))
            return [] if has_begun else ["warehouse"]

        if self.wait(pending, self.settings.drain_seconds_max):
            raise Abort("the warehouse has not begun a round since its restart")

    def alerts_at_work(self) -> Callable[[], list[str]]:
        """The position of alerts advances before it matches the changes, so watch its counters. They
        stand still during a large batch, which shows only as CPU time."""
        def cpu_us() -> float:
            return sum(used.cpu_us for name, used in self.usage().items() if name in ("alerts", "PostgreSQL"))

        last: list[float] = []
        changed, cpu_then = time.monotonic(), cpu_us()

        def pending() -> list[str]:
            nonlocal last, changed, cpu_then
            try:
                found = [monitor.metrics(one) for one in self.servers["alerts"]]
            except CALL_ERRORS:
                return ["alerts"]
            counts = [one[name] for one in found for name in ("alerts_evaluated_total", "alerts_sent_total")]
            is_busy = not self.settings.is_test and cpu_us() - cpu_then > QUIET_CPU_US
            if counts != last or is_busy or any(one["alerts_outbox"] for one in found):
                last, changed, cpu_then = counts, time.monotonic(), cpu_us()
            return ["alerts"] if time.monotonic() - changed < (0.5 if self.settings.is_test else 3) else []

        return pending

    def disk_bytes(self, component: str) -> int:
        paths = [one.name for one in self.servers.get(component, [])] + [DIRECTORIES.get(component, "none")]
        return sum(accounting.disk_bytes(self.directory / path) for path in paths)

    def log_tail(self, name: str) -> str:
        lines = (self.directory / name).read_text(errors="replace").splitlines()
        return "\n".join(f"    {line[:300]}" for line in lines[-15:])

    def watch(self) -> None:
        while not self.stopped.wait(2):
            self.check_processes()
            if shutil.disk_usage(self.directory).free < FREE_BYTES_MIN:
                raise Abort(f"the disk of {self.directory} is full")
            if self.is_sampling_lag:
                self.results.lag.append(LagSample(self.now(), self.lags()))

    def check_processes(self) -> None:
        for name, members in self.servers.items():
            for server in members:
                process = server.process
                if (code := process.poll()) is None:
                    self.record_memory(name, [process.pid])
                elif server.name not in self.down and process is server.process:
                    raise Abort(f"{server.name} exited with {code}:\n{self.log_tail(f'{server.name}.log')}")
        for name, pid in self.others.items():
            if not accounting.read(pid, "stat") and name in self.others:
                log = self.log_tail("postgres/log") if name == "PostgreSQL" else ""
                raise Abort(f"{name} has exited, or runs on another machine\n{log}")
            self.record_memory(name, accounting.family(pid))

    def record_memory(self, name: str, pids: list[int]) -> None:
        memory, component = accounting.memory(pids), self.component(name)
        component.peak_memory_bytes = max(component.peak_memory_bytes, memory.needed)
        component.peak_resident_bytes = max(component.peak_resident_bytes, memory.peak_resident)

    def lags(self) -> dict[str, float]:
        lags: dict[str, float] = {}
        for name in ["ingesters", *SINKS]:
            for server in self.servers.get(name, []):
                try:
                    found = monitor.metrics(server)
                except CALL_ERRORS:
                    continue  # It has been killed.
                lag = found["ingest_lag_seconds" if name == "ingesters" else "sink_lag_seconds"]
                lags[name] = round(max(lags.get(name, 0), lag), 1)
        return lags
