"""The processes of one seed, all on loopback."""

import subprocess
from dataclasses import dataclass
from pathlib import Path

import requests
from rigs.launcher import free_port
from rigs.processes import Server, session

from .listing import ZONE

# No check depends on speed. This limit only ends a run that is stuck.
TIMEOUT_S = 180
WAREHOUSE = ("--warehouse", "tables")
WRITER = ("warehouse", *WAREHOUSE, "--member", "truth")
# With the default timers, idle nodes would use most of a seed's CPU time.
RAFT_TIMERS = ("--heartbeat-ms", "300", "--election-ms", "1500")
BACKUP = ("backup", "--to", "backup")


@dataclass(frozen=True)
class Programs:
    """The `platbook` command under test, and the one that serves the queue."""

    product: Path
    queue: Path


def call(method: str, url: str, body: str | None = None, headers: dict[str, str] | None = None) -> requests.Response:
    response = session.request(method, url, data=body, headers=headers, timeout=TIMEOUT_S)
    if not response.ok:
        raise requests.HTTPError(f"{method} {url} returned {response.status_code}: {response.text}")
    return response


class Site:
    def __init__(self, programs: Programs, directory: Path) -> None:
        self.programs = programs
        self.directory = directory
        self.servers: dict[str, Server] = {}

    def serve(self, name: str, *arguments: str, port: int | None = None) -> str:
        program = self.programs.queue if name == "queue" else self.programs.product
        self.servers[name] = Server(name, [str(program), *arguments], port or free_port(), self.directory)
        return self.url(name)

    def start_store(self, prefix: str, nodes: int, shards: int) -> str:
        """Starts a cluster, and returns the URL of its router."""
        ports = {number: free_port() for number in range(1, nodes + 1)}
        peers = ",".join(f"{number}=127.0.0.1:{port}" for number, port in ports.items())
        for number, port in ports.items():
            name = f"{prefix}node-{number}"
            flags = ["--id", str(number), "--data", name, "--peers", peers, "--shards", str(shards)]
            self.serve(name, "node", *flags, *RAFT_TIMERS, port=port)
        addresses = ",".join(f"127.0.0.1:{port}" for port in ports.values())
        router = self.serve(f"{prefix}router", "router", "--nodes", addresses)
        self.servers[f"{prefix}router"].wait_ready()
        return router

    def start_present(self, nodes: int, shards: int) -> None:
        """Starts the store, search and the backup."""
        self.router = self.start_store("", nodes, shards)
        self.store = ("--router", self.router, "--deadline-ms", "60000")
        self.serve("search", "search", *self.store)
        self.serve("backup", *BACKUP, "--every", "2", *self.store)

    def start_queue(self, faults: list[str]) -> None:
        self.queue_url = self.serve("queue", "feed", "serve", *faults) + "/000000000000/listings"
        self.serve("ingest", "ingest", "--queue-url", self.queue_url, "--no-sign-request", "--consumers", "2",
                   "--visibility-seconds", "4", "--router", self.router)

    def start(self, nodes: int, shards: int, commit_seconds: int, queue_faults: list[str]) -> None:
        self.start_present(nodes, shards)
        self.serve("alerts", "alerts", "--smtp", "maildir:mailbox", "--wait", "0", "--backup-dir", "users",
                   "--listing-page", "https://homes.example.com/listing/{id}", *self.store)
        self.start_queue(queue_faults)
        # History starts with the tables' first snapshot, so that must precede the first message.
        self.run(*WRITER, "--until-now", "--time-zone", ZONE.get(), *self.store)
        self.serve("warehouse", *WRITER, "--every", str(commit_seconds), *self.store)
        self.wait_ready()

    def url(self, name: str) -> str:
        return self.servers[name].url

    def wait_ready(self) -> None:
        for server in self.servers.values():
            server.wait_ready()

    def kill(self, *names: str) -> None:
        for name in names:
            # The kill and a restart must not hide that the process had failed by itself.
            self.servers[name].process.check()
            self.servers[name].kill()

    def restart(self, *names: str) -> None:
        for name in names:
            self.servers[name].start()

    def run(self, *arguments: str, statuses: tuple[int, ...] = (0,)) -> str:
        return self.complete(arguments, statuses).stdout

    def log(self, *arguments: str) -> str:
        return self.complete(arguments, (0,)).stderr

    def complete(self, arguments: tuple[str, ...], statuses: tuple[int, ...]) -> subprocess.CompletedProcess[str]:
        done = subprocess.run([self.programs.product, *arguments], cwd=self.directory, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=TIMEOUT_S)
        if done.returncode not in statuses:
            output = (done.stdout + done.stderr)[-2_000:]
            raise RuntimeError(f"platbook {' '.join(arguments)} exited with {done.returncode}: {output}")
        return done

    def metric(self, server: str, name: str) -> float:
        self.servers[server].process.check()
        lines = call("GET", f"{self.url(server)}/metrics").text.splitlines()
        (value,) = [line.split()[-1] for line in lines if line.startswith((name + " ", name + "{"))]
        return float(value)

    def stop(self) -> None:
        for server in self.servers.values():
            server.kill()
