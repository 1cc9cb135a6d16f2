"""The two kinds of source that deliver the market day by day: a queue and a RESO Web API."""

import json
import time
from typing import Protocol

from rigs.launcher import until
from rigs.pull.provider import SECRET, Provider

from . import feed
from .listing import Listing
from .shapes import Record
from .site import TIMEOUT_S, Site

STATUSES = ("Active", "Pending")


class Source(Protocol):
    # The process that reads the source.
    server: str
    # The listings that the provider has removed without saying so.
    unannounced: set[str]

    def selects(self, listing: Listing) -> bool:
        """Returns whether the store must have a listing."""

    def publish(self, records: dict[str, Record | None]) -> None:
        """Changes or deletes listings, and waits until the process has read them."""

    def restart(self) -> None:
        """Kills and restarts the process. Afterwards, no removal is unannounced."""


class Queued:
    server = "ingest"

    def __init__(self, site: Site, seed: int) -> None:
        self.site = site
        self.unannounced: set[str] = set()
        self.queue = feed.Queue(site, seed)
        site.start_queue([])

    def selects(self, listing: Listing) -> bool:
        return True

    def publish(self, records: dict[str, Record | None]) -> None:
        bodies = [json.dumps(record or {"ListingKey": key}) for key, record in records.items()]
        self.queue.send_entries([{"MessageBody": body} for body in bodies])
        self.queue.drain()

    def restart(self) -> None:
        self.site.kill(self.server)
        self.site.restart(self.server)
        self.site.wait_ready()


class Pulled:
    """A provider from which `pull` copies only the offers. Only a restart sweeps."""

    server = "pull"

    def __init__(self, site: Site) -> None:
        self.site = site
        self.unannounced: set[str] = set()
        self.provider = Provider()
        (site.directory / "token").write_text(SECRET)
        condition = " or ".join(f"StandardStatus eq '{status}'" for status in STATUSES)
        self.command = ("pull", "--url", self.provider.url, "--token-file", "token", "--source", "market",
                        "--member", "truth", "--filter", condition, "--budget", "none", "--overlap", "3", *site.store)
        site.serve(self.server, *self.command, "--poll-every", "1")

    def selects(self, listing: Listing) -> bool:
        return listing.status in STATUSES

    def publish(self, records: dict[str, Record | None]) -> None:
        with self.provider.lock:
            for key, record in records.items():
                if record:
                    self.provider.listings[key] = record
                    self.unannounced.discard(key)
                elif self.provider.listings.pop(key, None):
                    self.unannounced.add(key)
        # A poll looks for departures from the filter before the start that it reports, and writes them
        # after it has reported it. Only the third report therefore follows a whole poll.
        moment = time.time()
        for _ in range(3):
            moment = self.await_poll(moment)

    def await_poll(self, after: float) -> float:
        def started() -> float:
            return self.site.metric(self.server, "platbook_pull_polled_timestamp_seconds")

        until("another poll has run", lambda: started() > after, TIMEOUT_S)
        return started()

    def restart(self) -> None:
        self.site.kill(self.server)
        # The limit leaves no room for listings that have merely left the filter.
        self.site.run(*self.command, "--until-now", "--sweep-every", "0", "--max-deletes", str(len(self.unannounced)))
        self.unannounced.clear()
        self.site.restart(self.server)
        self.site.wait_ready()
