"""Runs a one-node cluster with two routers, from the program in `PLATBOOK_BIN`."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

import httpx
from rigs.launcher import free_port

import platbook

PACKAGE = Path(__file__).resolve().parents[1]
ROOT = PACKAGE.parents[1]
TIMEOUT_S = 120
ROUTERS = ("router-1", "router-2")


def wait(what: str, is_reached: Callable[[], object]) -> None:
    ends = time.monotonic() + TIMEOUT_S
    while not is_reached():
        assert time.monotonic() < ends, f"timed out waiting until {what}"
        time.sleep(0.2)


class Cluster:
    """Its processes and files are removed when `case` ends."""

    def __init__(self, case: unittest.TestCase) -> None:
        self.dir = Path(case.enterContext(tempfile.TemporaryDirectory()))
        self.binary = os.environ["PLATBOOK_BIN"]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._addresses: dict[str, str] = {}
        self.env = {
            "PLATBOOK_ROUTER": ",".join(map(self.url, ROUTERS)),
            "PLATBOOK_LOG": "error,openraft=off",
            "PYTHONPATH": str(PACKAGE),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        self.client = platbook.Client(
            self.env["PLATBOOK_ROUTER"],
            search=self.url("search"),
            comps=self.url("comps"),
            deadline=60,
        )
        case.addCleanup(self.client.close)
        case.addCleanup(lambda: self.kill(*reversed(self.processes)))

    def address(self, name: str) -> str:
        if name not in self._addresses:
            self._addresses[name] = f"127.0.0.1:{free_port()}"
        return self._addresses[name]

    def url(self, name: str) -> str:
        return f"http://{self.address(name)}"

    def run(self, command: str) -> str:
        args = [self.binary, *command.split()]
        return subprocess.check_output(
            args, cwd=self.dir, env=self.env, text=True, timeout=TIMEOUT_S
        )

    def spawn(self, name: str, *args: str | Path) -> None:
        env = {**self.env, "PLATBOOK_PARENT": str(os.getpid())}
        self.processes[name] = subprocess.Popen(args, cwd=self.dir, env=env)

    def example(self, name: str, script: str, *args: str) -> None:
        self.spawn(name, sys.executable, ROOT / "docs/examples" / script, *args)

    def serve(self, name: str, command: str, ready: str | None = None) -> None:
        self.spawn(name, self.binary, *command.split(), "--listen", self.address(name))

        def is_ready() -> bool:
            assert self.processes[name].poll() is None, f"{name} has exited"
            try:
                return httpx.get(f"{self.url(ready or name)}/readyz", trust_env=False).is_success
            except httpx.RequestError:
                return False

        wait(f"{name} is ready", is_ready)

    def start_node(self, flags: str = "", ready: str | None = None) -> None:
        limits = "--shards 2 --memory-max 268435456 --log-segment-bytes 8388608"
        peers = f"--peers 1={self.address('node')}"
        self.serve("node", f"node --id 1 --data node {peers} {limits} {flags}", ready)

    def start_router(self, name: str) -> None:
        self.serve(name, f"router --nodes {self.address('node')}")

    def start(self) -> None:
        self.start_node()
        for name in ROUTERS:
            self.start_router(name)

    def replace_disk(self, snapshot: str | None) -> None:
        """Restarts the store from a copy of its data directory, or as a new cluster."""
        self.kill(*ROUTERS, "node")
        shutil.rmtree(self.dir / "node")
        if snapshot is not None:
            (self.dir / snapshot).rename(self.dir / "node")
        self.start()

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.processes.pop(name)
            process.kill()
            process.wait()
