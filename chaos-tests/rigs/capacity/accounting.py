"""Reads the CPU time, disk traffic and memory of processes from /proc, and caps their memory."""

import os
from dataclasses import dataclass
from pathlib import Path

from .results import Usage

TICK_US = 1e6 / os.sysconf("SC_CLK_TCK")


def read(pid: int, name: str) -> str:
    """Returns nothing if the process has ended."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text()
    except OSError:
        return ""


def numbers(text: str) -> dict[str, int]:
    """Parses lines such as `VmRSS: 120 kB`."""
    lines = (line.split() for line in text.splitlines())
    return {words[0].rstrip(":"): int(words[1]) for words in lines if words[1:] and words[1].isdigit()}


def family(pid: int) -> list[int]:
    """Returns a process and its children."""
    others = (int(name) for name in os.listdir("/proc") if name.isdigit())
    return [pid, *(one for one in others if read(one, "stat").rpartition(")")[2].split()[1:2] == [str(pid)])]


def usage(pids: list[int]) -> Usage:
    """Includes the children that the processes have waited for."""
    total = Usage()
    for pid in pids:
        ticks = sum(map(int, read(pid, "stat").rpartition(")")[2].split()[11:15]))
        io = numbers(read(pid, "io"))
        total = total.plus(Usage(ticks * TICK_US, io.get("write_bytes", 0), io.get("read_bytes", 0)))
    return total


@dataclass
class Memory:
    # What the kernel cannot reclaim. Memory that the processes share counts once.
    needed: int
    # The highest resident size of any one of them, including mapped files.
    peak_resident: int


def memory(pids: list[int]) -> Memory:
    found = [numbers(read(pid, "status")) for pid in pids]
    needed = sum(one.get("RssAnon", 0) for one in found) + max(one.get("RssShmem", 0) for one in found)
    return Memory(needed * 1_024, max(one.get("VmHWM", 0) for one in found) * 1_024)


def machine_memory() -> int:
    return numbers(Path("/proc/meminfo").read_text())["MemTotal"] * 1_024


def disk_bytes(path: Path) -> int:
    total = 0
    for directory, _, names in os.walk(path):
        for name in names:
            try:
                total += os.stat(os.path.join(directory, name)).st_blocks * 512
            except FileNotFoundError:
                pass  # A compaction has deleted it.
    return total


class Cgroups:
    """Caps processes, including their page cache, in children of a cgroup that the user provides."""

    def __init__(self, parent: Path) -> None:
        self.parent = parent
        self.created: set[Path] = set()
        if (parent / "cgroup.subtree_control").exists():
            self.limit_file = "memory.max"
            (parent / "cgroup.subtree_control").write_text("+memory")
        elif (parent / "memory.limit_in_bytes").exists():
            self.limit_file = "memory.limit_in_bytes"
        else:
            raise ValueError(f"--cgroup: {parent} is not a cgroup with the memory controller")

    def cap(self, name: str, pids: list[int], limit_bytes: int) -> None:
        group = self.parent / f"platbook-{os.getpid()}-{name}"
        group.mkdir(exist_ok=True)
        self.created.add(group)
        (group / self.limit_file).write_text(str(limit_bytes))
        for pid in pids:
            try:
                (group / "cgroup.procs").write_text(str(pid))
            except ProcessLookupError:
                pass  # A connection to PostgreSQL has ended.

    def remove(self) -> list[Path]:
        """Returns the cgroups that could not be removed."""
        for group in list(self.created):
            try:
                group.rmdir()
                self.created.remove(group)
            except OSError:
                continue
        return sorted(self.created)
