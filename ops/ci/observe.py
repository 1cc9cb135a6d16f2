"""Runs nextest, and notes which of the workspace's programs each test starts.

    observe.py TIER REPORT COMMAND...

The observations are written next to REPORT, the place to which the run's JUnit report is moved. They
are also added to the cache, so `make test-changed` knows them even if the committed record is stale.

Tests start programs through scripts and through other programs, often with an empty environment, so
the processes are found in /proc and traced to their ancestors. inotify tells when to look: a
program that only prints its help runs for milliseconds.
"""

import ctypes
import os
import select
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

import records
from workspace import OBSERVED, packages

IN_OPEN = 0x20
# The fixed part of `struct inotify_event`, which ends with the length of the name.
EVENT = struct.Struct("iIII")
# The kernel keeps this much of a program's name.
NAME_BYTES = 15
# A process gets its name shortly after its file is opened. It is sought often during this time.
SEARCH_SECONDS = 0.1
SEARCH_INTERVAL_SECONDS = 0.001
# Copies of the programs cause no event, and are found by looking at this interval.
IDLE_INTERVAL_SECONDS = 0.25


class Start(NamedTuple):
    binary: str
    test: str
    program: str


def read(pid: str, file: str) -> bytes:
    """Returns the beginning of a file in /proc, or nothing if the process has ended."""
    try:
        descriptor = os.open(f"/proc/{pid}/{file}", os.O_RDONLY)
        try:
            return os.read(descriptor, 1 << 17 if file == "environ" else 512)
        finally:
            os.close(descriptor)
    except OSError:
        return b""


def process_ids() -> set[str]:
    return {name for name in os.listdir("/proc") if name.isdigit()}


def test_of(pid: str) -> tuple[str, str] | None:
    """Returns the binary and the name of the test from which a descendant of this process descends."""
    ancestors = []
    while pid != str(os.getpid()):
        ancestors.append(pid)
        fields = read(pid, "stat").rpartition(b")")[2].split()
        if not fields:
            return None
        pid = fields[1].decode()
    for ancestor in reversed(ancestors):
        variables = dict(entry.partition("=")[::2] for entry in os.fsdecode(read(ancestor, "environ")).split("\0"))
        if "NEXTEST_TEST_NAME" in variables:
            return variables["NEXTEST_BINARY_ID"], variables["NEXTEST_TEST_NAME"]
    return None


class Observer:
    def __init__(self, directory: Path, programs: Collection[str]) -> None:
        self.programs = {name.encode()[:NAME_BYTES]: name for name in programs}
        self.starts: set[Start] = set()
        # The name of each process at the last scan.
        self.names: dict[str, bytes] = {}
        # Processes that are older than the run cannot belong to it.
        self.ignored = process_ids()
        libc = ctypes.CDLL(None, use_errno=True)
        self.events = libc.inotify_init1(os.O_CLOEXEC)
        if self.events < 0 or libc.inotify_add_watch(self.events, bytes(directory), IN_OPEN) < 0:
            raise OSError(ctypes.get_errno(), f"cannot watch {directory}")

    def opened(self, seconds: float) -> set[str]:
        """Waits for programs to be opened, and returns their names."""
        ready, _, _ = select.select([self.events], [], [], seconds)
        events = os.read(self.events, 1 << 16) if ready else b""
        names = set()
        while events:
            end = EVENT.size + EVENT.unpack_from(events)[-1]
            names.add(os.fsdecode(events[EVENT.size:end].rstrip(b"\0")))
            events = events[end:]
        return names.intersection(self.programs.values())

    def scan(self) -> set[str]:
        """Notes the programs that have started since the last scan, and returns their names."""
        pids = process_ids()
        self.ignored &= pids
        names, found = {}, set()
        for pid in pids - self.ignored:
            names[pid] = read(pid, "comm").rstrip()
            program = self.programs.get(names[pid])
            # A process changes its name when `platbook` executes the program of a subcommand.
            if program and self.names.get(pid) != names[pid]:
                found.add(program)
                if test := test_of(pid):
                    self.starts.add(Start(*test, program))
        self.names = names
        return found

    def follow(self, process: subprocess.Popen[bytes]) -> None:
        deadlines: dict[str, float] = {}
        while process.poll() is None:
            opened = self.opened(SEARCH_INTERVAL_SECONDS if deadlines else IDLE_INTERVAL_SECONDS)
            now = time.monotonic()
            deadlines |= dict.fromkeys(opened, now + SEARCH_SECONDS)
            found = self.scan()
            deadlines = {name: until for name, until in deadlines.items() if name not in found and until > now}


def remember(tier: str, report: Path) -> None:
    """Adds the observations to the cache, and reports those that the committed record lacks."""
    starts = records.read_run(tier, report).starts
    records.write_starts(OBSERVED, records.merged(records.read_starts(OBSERVED), starts))
    recorded = records.read_starts(records.PROGRAMS)
    for module, programs in sorted(starts.items()):
        if missing := programs - recorded.get(module, programs):
            names = ", ".join(sorted(missing))
            print(f"note: {module.binary} {module.name} also starts {names}; run `make record-tests`")


def main(tier: str, report: Path, command: list[str]) -> int:
    programs = [program for package in packages() for program in package.programs]
    observer = Observer(Path(os.environ["CARGO_TARGET_DIR"]) / "debug", programs)
    written = records.REPORTS / "quick/junit.xml"
    for stale in (written, report):
        stale.unlink(missing_ok=True)
    with subprocess.Popen(command) as process:
        # Ctrl-C also reaches nextest, which stops the tests and writes its report.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        observer.follow(process)
    records.write_rows(report.with_suffix(".programs"), "test binary, test, program", observer.starts)
    if written.exists():
        written.replace(report)
        # A run that failed or was interrupted may have seen only part of a module.
        if process.returncode == 0:
            remember(tier, report)
    return process.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), sys.argv[3:]))
