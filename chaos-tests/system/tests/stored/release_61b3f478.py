"""Checks that the programs in a directory continue from the stored sample of release 61b3f478.

    release_61b3f478.py check PROGRAMS

The sample has the parts that `release_a201da72.py` describes, with a node at format level 6. It
adds the position and a photo of `pull`, a forgotten listing, a shared link and a Python mirror.
"""

import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from typing import Any

import platbook
from installation import Installation, address, call, endpoint, listings, request, sign_in
from release_a201da72 import FourthRelease
from sample import Sample, check_restore, includes

from rigs.pull.provider import SECRET, Provider

SHARED = {"listing": "S3", "edits": "area=1700"}


@contextmanager
def provider(site: Installation) -> Iterator[tuple[Provider, str]]:
    """Yields an empty provider, and the command that pulls from it."""
    # The name of the source and the fingerprint of its position depend on this address.
    source = Provider(clock_offset=site.clock_offset, address=endpoint("provider"))
    site.env["PLATBOOK_PULL_TOKEN"] = SECRET
    with source.server:
        yield source, f"pull --url {source.url} --member one --budget 1000/h"
        source.server.shutdown()


def create_position(site: Installation) -> dict[str, Any]:
    with provider(site) as (source, pull):
        # The listings are an hour apart, so that the overlap of a poll reaches only the newest.
        for hours in range(1, 6):
            source.put(f"P{hours}", source.now(hours * 3_600))
        source.add_photo("P5", "front", ModificationTimestamp=source.now(5 * 3_600))
        [summary] = site.run(*pull.split(), "--until-now")
    assert (summary["written"], summary["photos"]) == (5, 1), summary
    return {"listings": source.listings, "media": source.media}


def check_position(site: Installation, released: Any) -> None:
    with provider(site) as (source, pull):
        source.listings = released["listings"]
        source.media = released["media"]
        source.put("P2", ListPrice=450_000)
        pages: list[bytes] = []

        def keep(page: bytes) -> bytes:
            pages.append(page)
            return page

        source.edit = keep
        site.run(*pull.split(), "--until-now")
        assert call("router", "GET", "/v1/listings/P2")["ListPrice"] == 450_000
        assert not any(b'"P3"' in page for page in pages), "pull copied again instead of resuming"


def forget(site: Installation) -> dict[str, Any]:
    """Forgets F1. Returns a time at which the backup has it, and the other listings of that time."""
    others = listings()
    del others["F1"]
    # `restore --at` takes whole seconds, so the next one must fall between the writes.
    at = datetime.fromtimestamp(int(time.time()) + 1, UTC)
    time.sleep(2)
    call("router", "DELETE", "/v1/listings/F1")
    site.catch_up()
    site.run("warehouse", "forget", "F1", "--warehouse", "warehouse", "--backup", "backup")
    return {"at": at.isoformat(), "listings": others}


def update_mirror(site: Installation) -> int:
    """Brings the mirror up to date, and returns the number of rows that this wrote."""
    with (
        platbook.Client(f"http://{address('router')}", deadline=60) as client,
        closing(platbook.Mirror(site.data / "mirror.db")) as mirror,
    ):
        mirror.follow(client.group("mirror"), "one", live=False, give_up_after=60)
        rows = mirror.db.execute("SELECT id, listing FROM listings WHERE zip IS NOT NULL")
        assert {key: json.loads(listing) for key, listing in rows} == listings()
        return mirror.db.total_changes


class FifthRelease(FourthRelease):
    env = {"PLATBOOK_PHOTOS": "photos"}

    def fill_store(self) -> None:
        super().fill_store()
        call("router", "PUT", "/v1/listings/F1", {"ListingKey": "F1", "PostalCode": "10002"})

    def create_additions(self, site: Installation) -> dict[str, Any]:
        released = {"provider": create_position(site), "forgotten": forget(site)}
        update_mirror(site)
        session = {"Cookie": sign_in("u6@example.com")}
        link = request("public-console", "POST", "/api/account/shares", SHARED, session)
        [card] = call("public-console", "GET", "/api/listings?ids=P5")["listings"]
        [photo] = card["listing"]["Pictures"]
        return released | {"link": json.loads(link.text)["token"], "photo": photo}

    def check_additions(self, site: Installation, released: Any) -> None:
        check_position(site, released["provider"])
        assert request("public-console", "GET", released["photo"]).text.endswith("/img/front")
        assert includes(call("public-console", "GET", f"/api/shares/{released['link']}"), SHARED)
        assert update_mirror(site) < len(listings()), "the mirror read a new snapshot"
        check_restore(site, released["forgotten"]["listings"], "--at", released["forgotten"]["at"])


if __name__ == "__main__":
    FifthRelease().main(Sample("release-61b3f478", "127.0.0.97"), __doc__)
