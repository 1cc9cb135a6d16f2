"""Verifies every service against the store, and restores the backup in parallel."""

import shutil
import subprocess
import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass

from rigs.launcher import free_port

from .deployment import CALL_ERRORS
from .supervision import SINKS, Installation
from .traffic import Traffic

PARTS = 2


@dataclass(frozen=True)
class Contents:
    """Identifies the listings of a cluster, whatever their order."""

    listings: int
    checksum: int


class Verification:
    def __init__(self, site: Installation, traffic: Traffic, check: Callable[[str, bool, str], None]) -> None:
        self.site = site
        self.traffic = traffic
        self.check = check

    def verify_services(self) -> None:
        """Of the replicas that each have their own copy, only the killed ones are verified."""
        site = self.site
        within = ["--within", str(round(site.settings.drain_seconds_max / 4))]
        commands = {
            "cluster": ["--deadline-ms", "60000"],
            "search": [*(site["search"].name if word == "NAME" else word for word in site.index), *within],
            "comps": ["--comps", site["comps"].url],
            "warehouse": ["--warehouse", "tables", *within],
            "backup": ["--from", "backup"],
            **({"kafka": site.topic} if site.topic and not site.broker else {}),
        }
        started = time.monotonic()
        running = {name: site.launch(f"verify-{name}", name, "verify", *flags) for name, flags in commands.items()}
        try:
            wrong = self.traffic.outdated()
            detail = f"{len(wrong)} of {len(self.traffic.editions)} changed listings differ {wrong[:3] or ''}"
            self.check("the store has the last change of every listing", not wrong, detail.strip())
        except CALL_ERRORS as error:
            self.check("the store has the last change of every listing", False, str(error))
        for name, process in running.items():
            problem = site.finish(f"verify-{name}", process)
            self.check(f"verify {name}", not problem, problem or f"done after {time.monotonic() - started:.0f} s")

    def contents(self, router: str) -> Contents:
        listings = checksum = 0
        with (self.site.directory / "export.log").open("a") as log:
            export = subprocess.Popen([self.site.platbook, "export", "--router", router],
                                      stdout=subprocess.PIPE, stderr=log, bufsize=1 << 20)
        self.site.commands.append(export)
        assert export.stdout
        while lines := export.stdout.readlines(1 << 20):
            listings += len(lines)
            checksum += sum(map(zlib.crc32, lines))
        if export.wait():
            raise RuntimeError(f"the export failed:\n{self.site.log_tail('export.log')}")
        return Contents(listings, checksum)

    def restore(self) -> None:
        """Restores into one node, after freeing the memory and the disk space of the services."""
        site = self.site
        site.stop("ingesters", *SINKS, "PostgreSQL")
        original = self.contents(site["routers"].url)
        site.stop("nodes", "routers")
        if shutil.disk_usage(site.directory).free < site.settings.disk_bytes / 3:
            site.results.notes.append("The data of search and comps was deleted to make room for the restore.")
            for server in site.servers["search"] + site.servers["comps"]:
                shutil.rmtree(site.directory / server.name, ignore_errors=True)
        port, router = free_port(), f"127.0.0.1:{free_port()}"
        node = site.serve("restored", "node", "--id", "1", "--data", "NAME", "--peers", f"1=127.0.0.1:{port}",
                          "--router", router, *site.node_flags(), port=port)
        node.wait_ready()
        started = time.monotonic()
        parts = [site.launch(f"restore-{part}", "restore", "--from", "backup", "--router", f"http://{router}",
                             "--part", f"{part}/{PARTS}", "--exchange", "exchange",
                             "--scratch-dir", ".", "--memory-mib", "512") for part in range(PARTS)]
        # A part waits indefinitely for one that has failed.
        site.wait(lambda: [] if any(one.poll() for one in parts) else ["the restore"] * any(
            one.poll() is None for one in parts), site.settings.load_seconds_max)
        for process in parts:
            process.kill()
        problems = [site.finish(f"restore-{part}", process) for part, process in enumerate(parts)]
        site.component("restored").first_load_seconds = seconds = round(time.monotonic() - started, 1)
        name = f"a restore in {PARTS} parts equals the store"
        if any(problems):
            return self.check(name, False, "\n".join(filter(None, problems)))
        restored = self.contents(f"http://{router}")
        self.check(name, restored == original and restored.listings == site.settings.listings,
                   f"{restored.listings:,} of {original.listings:,} listings in {seconds:.0f} s, "
                   f"{'the same' if restored == original else 'another'} checksum")
