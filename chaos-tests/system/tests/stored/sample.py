"""The steps that the samples of all releases share: archiving, unpacking and comparing."""

import json
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from installation import Installation, address, changes, listings, put


def includes(found: Any, released: Any) -> bool:
    """Compares JSON values, allowing new fields and any order of list elements."""
    if isinstance(released, dict):
        return all(key in found and includes(found[key], released[key]) for key in released)
    if isinstance(released, list):
        return len(found) == len(released) and all(has(found, item) for item in released)
    return bool(found == released)


def has(rows: list[Any], released: Any) -> bool:
    return any(includes(row, released) for row in rows)


def check_restore(site: Installation, expected: dict[str, Any], *flags: str) -> None:
    reports = site.run("backup", "verify", "--from", "backup")
    assert [report["faults"] for report in reports] == [[]], reports
    site.start_store("empty-")
    site.run("restore", "--from", "backup", "--router", f"http://{address('empty-router')}", *flags)
    assert listings("empty-router") == expected
    site.kill_store("empty-")
    shutil.rmtree(site.data / "empty-node")


def check_restart(site: Installation) -> None:
    """What the current programs add to the sample survives a crash."""
    put(49, 300_000)
    state = changes()
    site.kill_store()
    site.start_store()
    assert changes() == state


class Sample(NamedTuple):
    """The file `NAME.tar.gz`, and the loopback address that its data names."""

    name: str
    host: str

    @property
    def archive(self) -> Path:
        return Path(__file__).with_name(f"{self.name}.tar.gz")

    def create(self, programs: Path, fill: Callable[[Installation], dict[str, Any]]) -> None:
        """`fill` writes the data, stops all processes and returns the release's own responses."""
        assert not self.archive.exists(), "a stored sample is never replaced"
        with tempfile.TemporaryDirectory() as data:
            with Installation(programs, Path(data), self.host) as site:
                expected = fill(site) | {"time": time.time()}
            Path(data, "expected.json").write_text(json.dumps(expected))
            # RocksDB's diagnostic logs describe the machine.
            options = ["--sparse", "--sort=name", "--owner=0", "--group=0", "--exclude=*db/LOG*"]
            subprocess.run(["tar", "-czf", self.archive, *options, "-C", data, "."], check=True)

    def check(self, programs: Path, resume: Callable[[Installation, Any], None]) -> None:
        """`resume` continues from a copy of the data, and receives the release's responses."""
        with tempfile.TemporaryDirectory() as data:
            subprocess.run(["tar", "-xzf", self.archive, "-C", data], check=True)
            expected = json.loads(Path(data, "expected.json").read_text())
            with Installation(programs, Path(data), self.host) as site:
                # The programs run a minute after the sample was created, so no retention period
                # has expired.
                site.set_clock(expected["time"] + 60)
                resume(site, expected)
