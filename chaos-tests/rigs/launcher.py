"""Starts, awaits and stops the processes of the Python rigs. It needs only the standard library."""

import contextlib
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

# The timers that .config/nextest.toml gives to a test, for rigs that build their own environment.
TIMERS = {
    name: os.environ[name]
    for name in ("PLATBOOK_HEARTBEAT_MS", "PLATBOOK_ELECTION_MS", "PLATBOOK_DEADLINE_MS")
    if name in os.environ
}


def claimed_ports() -> Iterator[int]:
    """Yields ports from ranges of a hundred, claimed as by `free_addresses` in ops/installation/src/ports.rs."""
    with contextlib.ExitStack() as claims:
        for first in range(18_000 + os.getpid() % 100 * 100, 32_000, 100):
            try:
                claims.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", first))
            except OSError:
                continue
            yield from range(first, first + 100)


unused_ports = claimed_ports()
ports_lock = threading.Lock()


def free_port() -> int:
    """Returns a port that neither another test nor an outgoing connection takes while its process is down."""
    with ports_lock:
        for port in unused_ports:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) != 0:
                    return port
    raise OSError("no free port")


class Process(subprocess.Popen[bytes]):
    """A background process. Its output is appended to `log`, or else joins that of the rig."""

    def __init__(self, name: str, command: Sequence[str | Path], log: Path | None = None, **options: Any) -> None:
        self.name, self.log = name, log
        with log.open("ab") if log else contextlib.nullcontext() as output:
            super().__init__(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)

    def check(self) -> None:
        """Raises an error with the end of the log if the process has exited."""
        if self.poll() is not None:
            tail = self.log.read_text(errors="replace")[-2000:] if self.log else ""
            raise RuntimeError(f"{self.name} exited with {self.returncode}\n{tail}")

    def await_ready(self, is_ready: Callable[[], object], seconds: float) -> None:
        def holds() -> object:
            self.check()
            return is_ready()

        until(f"{self.name} is ready", holds, seconds)

    def crash(self) -> None:
        self.kill()
        self.wait()

    def stop(self, seconds: float) -> int:
        """Asks the process to shut down, and returns its exit status."""
        self.terminate()
        return self.wait(seconds)


def run(*command: str, **options: Any) -> str:
    """Returns the output of a command, or exits with its errors."""
    done = subprocess.run(command, capture_output=True, text=True, **options)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} exited with {done.returncode}: {done.stdout[-2000:]}{done.stderr}")
    return done.stdout


def until(what: str, holds: Callable[[], object], seconds: float = 300) -> None:
    """Polls a condition. It may fail with an I/O error while a server is starting."""
    started, failure = time.monotonic(), None
    while (waited := time.monotonic() - started) < seconds:
        try:
            if holds():
                return
        except OSError as error:
            failure = error
        # Some conditions start a command, which competes with the awaited work for the cores.
        time.sleep(min(0.1 + waited / 50, 1))
    raise TimeoutError(f"timed out after {seconds} s waiting until {what}") from failure
