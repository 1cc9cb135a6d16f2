"""Restores each part that `platbook doctor` calls backed up, before and after files are damaged."""

import json
import os
import shutil
import signal
from collections.abc import Callable
from pathlib import Path
from random import Random

from rigs.launcher import until

from .listing import now
from .report import Report, Row
from .site import TIMEOUT_S, Site, call

# The server that reports on each part, and the directory that survives the loss of the hosts.
PARTS = {"listings": ("backup", "backup"), "users": ("alerts", "users"), "history": ("warehouse", "tables")}


class Rehearsal:
    def __init__(self, site: Site, report: Report, seed: int) -> None:
        self.site = site
        self.report = report
        self.random = Random(f"backups {seed}")
        self.servers = {part: server for part, (server, _) in PARTS.items() if server in site.servers}
        self.expected = dict.fromkeys(self.servers, "restorable")
        self.restores = 0
        # The path, a field and its value for everything that a user has saved.
        self.saved: list[tuple[str, str, str]] = []

    def save_user(self, name: str, code: str, key: str) -> None:
        user = f"/v1/users/{name}"
        address = f"{name}@example.com"
        note = f"limit {self.random.randrange(10**6)}"
        for path, body in ((f"{user}/searches/home", {"email": address, "zip": [code]}),
                           (f"{user}/entries/notes/{key}", {"text": note})):
            call("PUT", self.site.url("alerts") + path, json.dumps(body))
        self.saved += [(f"{user}/searches/home", "email", address), (f"{user}/entries/notes", "text", note)]

    def restore(self, check_listings: Callable[[str], None]) -> Path:
        """Restores the listings and users' data as of now, and returns the directory of the copies.

        `check_listings` receives the router of the restored store.
        """
        self.restores += 1
        name = f"restored-{self.restores}"
        copies = self.site.directory / name
        self.copy_when_promised(now(), copies)
        router = self.site.start_store(f"{name}-", nodes=1, shards=1)
        self.site.run("restore", "--from", str(copies / "listings"), "--router", router)
        check_listings(router)
        if "users" in self.servers:
            data = ("--data", str(copies / "alerts"))
            self.site.run("alerts", "restore", "--from", str(copies / "users"), *data)
            url = self.site.serve(f"{name}-alerts", "alerts", *data, "--router", router)
            self.site.servers[f"{name}-alerts"].wait_ready()
            found: list[Row] = [(path, field, value) for path, field, _ in self.saved
                                for value in values(call("GET", url + path).json(), field)]
            self.report.compare("users' data", self.saved, found)
        self.site.kill(*(server for server in self.site.servers if server.startswith(name)))
        return copies

    def copy_when_promised(self, moment: int, copies: Path) -> None:
        """Copies each part as soon as it claims `moment`, so that later files cannot make a false claim true."""
        waiting = {part for part, state in self.expected.items() if state == "restorable"}

        def are_copied() -> bool:
            for part in sorted(waiting):
                # The metric is cheaper to poll than the doctor, which must then agree.
                if self.metric(part, "backup_restorable_timestamp_seconds") * 1_000 > moment:
                    process = self.site.servers[self.servers[part]].process
                    process.send_signal(signal.SIGSTOP)
                    try:
                        shutil.copytree(self.site.directory / PARTS[part][1], copies / part, dirs_exist_ok=True)
                    finally:
                        process.send_signal(signal.SIGCONT)
                    waiting.remove(part)
            return not waiting

        until("every part is backed up", are_copied, TIMEOUT_S)
        monitors = ",".join(f"{server}={self.site.url(server)}" for server in self.servers.values())
        doctor = json.loads(self.site.run("doctor", "--monitor", monitors, *self.site.store, statuses=(0, 1)))
        self.report.compare("doctor", [(part, state, state == "restorable") for part, state in self.expected.items()],
                            [(one["part"], one["state"], one.get("until", 0) >= moment) for one in doctor["backups"]])

    def damage_files(self) -> None:
        """Removes or truncates a needed file of each part. Only the history cannot be copied again."""
        directory = self.site.directory
        series = max(directory.glob("backup/0*"))
        self.damage(self.random.choice(sorted(series.glob("*.zst"))))
        if "users" in self.servers:
            self.damage(max(directory.glob("users/alerts-*")))
        if "history" in self.servers:
            files = directory.glob("tables/listing_changes/month=*/*.parquet")
            self.damage(max(files, key=lambda path: path.stat().st_mtime))
            self.expected["history"] = "broken"
            until("the warehouse misses its file", lambda: self.metric("history", "backup_broken"), TIMEOUT_S)
        until("the backup starts a new series", lambda: max(directory.glob("backup/0*")) > series, TIMEOUT_S)

    def damage(self, file: Path) -> None:
        if self.random.random() < 0.5:
            file.unlink()
        else:
            os.truncate(file, self.random.randrange(file.stat().st_size))

    def metric(self, part: str, name: str) -> float:
        return self.site.metric(self.servers[part], f"platbook_{name}")


def values(document: object, field: str) -> list[object]:
    """Returns the values of a field at any depth."""
    if isinstance(document, dict):
        return [document[field]] if field in document else values(list(document.values()), field)
    return [value for item in document for value in values(item, field)] if isinstance(document, list) else []
