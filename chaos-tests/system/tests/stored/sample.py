"""The steps that the samples of all releases share: archiving, comparing and the command line."""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from installation import Installation, address, changes, listings, put

# Comps used to declare that its responses have no further fields, although a release can add some.
CLOSED_RESPONSE = re.compile(r"comps components\.schemas\.\S+\.additionalProperties False")
# Released limits, and the higher ones that must now be declared. Every earlier request still fits.
STRATEGY_LENGTH = "alerts components.schemas.Search.allOf[].properties.strategy.maxLength"
RAISED_LIMITS = {f"{STRATEGY_LENGTH} 1000": f"{STRATEGY_LENGTH} 4000"}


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


def check_upgrade(site: Installation) -> None:
    [upgraded] = site.run("cluster", "finish-upgrade")
    assert upgraded["format"] == site.run("version")[0]["format"]
    put(49, 300_000)
    state = changes()
    site.kill_store()
    site.start_store()
    assert changes() == state


class Sample(NamedTuple):
    """The files `NAME.tar.gz` and `NAME-contract.txt`, and the functions that use them."""

    name: str
    host: str
    # Fills the data directory, stops all processes and returns the release's own responses.
    create: Callable[[Installation], dict[str, Any]]
    # Continues from the data and those responses, and returns the observed contract.
    check: Callable[[Installation, Any], set[str]]
    # The earlier samples whose contracts this one also fulfils.
    covers: tuple[str, ...] = ()

    def file(self, suffix: str) -> Path:
        return Path(__file__).with_name(self.name + suffix)

    def write(self, programs: Path) -> None:
        with tempfile.TemporaryDirectory() as data:
            with Installation(programs, Path(data), self.host) as site:
                expected = self.create(site) | {"time": time.time()}
            Path(data, "expected.json").write_text(json.dumps(expected))
            # RocksDB's diagnostic logs describe the machine.
            options = ["--sparse", "--sort=name", "--owner=0", "--group=0", "--exclude=*db/LOG*"]
            archive = self.file(".tar.gz")
            subprocess.run(["tar", "-czf", archive, *options, "-C", data, "."], check=True)

    def observe(self, programs: Path) -> set[str]:
        with tempfile.TemporaryDirectory() as data:
            subprocess.run(["tar", "-xzf", self.file(".tar.gz"), "-C", data], check=True)
            expected = json.loads(Path(data, "expected.json").read_text())
            with Installation(programs, Path(data), self.host) as site:
                # The programs run a minute after the sample was created, so no retention period
                # has expired.
                site.set_clock(expected["time"] + 60)
                return self.check(site, expected)

    def main(self, usage: str | None) -> None:
        if len(sys.argv) != 3 or sys.argv[1] not in ("create", "check"):
            sys.exit(usage)
        programs = Path(sys.argv[2])
        contract = self.file("-contract.txt")
        if sys.argv[1] == "create":
            self.write(programs)
            # A fact that one of two runs lacks depends on timing.
            facts = self.observe(programs) & self.observe(programs)
            contract.write_text("".join(f"{line}\n" for line in sorted(facts)))
            return
        observed = self.observe(programs)
        files = [contract, *(contract.with_name(f"{name}-contract.txt") for name in self.covers)]
        released = {line for file in files for line in file.read_text().splitlines()}
        missing = sorted({RAISED_LIMITS.get(line, line) for line in released} - observed)
        missing = [line for line in missing if not CLOSED_RESPONSE.fullmatch(line)]
        assert not missing, "released interfaces are missing or changed:\n" + "\n".join(missing)
