"""Creates the stored sample of release 2c6a736a, or checks that other programs continue from it.

    release_2c6a736a.py create PROGRAMS
    release_2c6a736a.py check PROGRAMS

PROGRAMS is a directory; `ops/setup/released.sh 2c6a736a` builds the release's programs.
PYTHONPATH must have the Python client that belongs to them. `create` also needs `../python` there.

The sample has the parts that `release_25d5e924.py` describes, with a node at format level 8. It adds
a version that was published out of order, an absent offer, an observed price cut, an imported archive,
the office of a home in comps, and a saved search with the filters on a listing's history.
`serve_2c6a736a.py` has the sample of `platbook serve`.
"""

import json
import time
from datetime import UTC, datetime
from typing import Any

from installation import WAREHOUSE, Installation, call
from release_25d5e924 import HOME, SixthRelease, prices, ranked
from release_eae539f import DAY_SECONDS, USER, load
from sample import Sample


def send_version(first: float, day: int, price: int) -> None:
    """Sends, now, the version of V1 that was modified `day` days after `first`."""
    modified = datetime.fromtimestamp(int(first) + day * DAY_SECONDS, UTC).isoformat()
    home = {"ListingKey": "V1", "PostalCode": "10005", "StandardStatus": "Active"}
    call("router", "PUT", "/v1/listings/V1", home | {"ListPrice": price, "ModificationTimestamp": modified})


def load_export(site: Installation, asking: dict[str, int]) -> None:
    """Loads the full export of a source, which has these keys and prices."""
    rows = "".join(f"{key},10006,Active,{price}\n" for key, price in asking.items())
    (site.data / "export.csv").write_text(f"ListingKey,PostalCode,StandardStatus,ListPrice\n{rows}")
    site.run("load", "export.csv", "--restart", "--track-history", "--mark-absent")


def check_export(site: Installation) -> None:
    """Another cut adds to the stored history, and the absent offer returns with its export."""
    assert "@platbook.absent_since" in call("router", "GET", "/v1/listings/W5")
    load_export(site, {f"W{number}": 455_000 for number in range(2, 6)} | {"W1": 435_000})
    history = call("router", "GET", "/v1/listings/W1")["@platbook.history"]
    assert (history["first_price"], history["cuts"]) == (455_000, 2), history
    assert "@platbook.absent_since" not in call("router", "GET", "/v1/listings/W5")


def import_archive(site: Installation, asking: dict[str, int]) -> None:
    """Imports versions of A1, a home that the store has never had, with these dates and prices."""
    home = {"ListingKey": "A1", "PostalCode": "10007", "StandardStatus": "Active"}
    versions = [home | {"ListPrice": price, "ModificationTimestamp": f"{day}T12:00:00Z"} for day, price in asking.items()]
    (site.data / "archive.ndjson").write_text("\n".join(map(json.dumps, versions)))
    site.run("warehouse", "import-versions", "archive.ndjson", "--warehouse", "warehouse")


class SeventhRelease(SixthRelease):
    tables = (*SixthRelease.tables, "listing_sales")
    has_current_derivation = True

    def fill_store(self) -> None:
        super().fill_store()
        load([HOME | {"ListingKey": "O1", "PostalCode": "98121", "UnparsedAddress": "3 Office Lane", "ListOfficeName": "Elm"}])

    def fill_alerts(self, server: str) -> None:
        super().fill_alerts(server)
        search = {"email": "u1@example.com", "zip": "98197", "min_cuts": 1, "back_on_market": True, "office": "elm"}
        call(server, "PUT", f"{USER}/searches/stale", search)

    def create_additions(self, site: Installation) -> dict[str, Any]:
        # These writes come first, because the earlier parts record the listings.
        first = time.time() - 5 * DAY_SECONDS
        for day, price in [(0, 500_000), (4, 470_000), (1, 490_000)]:
            send_version(first, day, price)
        export = {f"W{number}": 455_000 for number in range(1, 6)}
        load_export(site, export)
        del export["W5"]
        load_export(site, export | {"W1": 445_000})
        import_archive(site, {"2024-05-06": 500_000, "2024-07-01": 470_000})
        return super().create_additions(site) | {"first_modified": first}

    def check_additions(self, site: Installation, released: Any) -> None:
        assert prices(site, "V1") == [500_000, 490_000, 470_000]
        assert prices(site, "A1") == [500_000, 470_000]
        super().check_additions(site, released)
        check_export(site)
        # Each of these versions belongs between two that the release has stored.
        send_version(released["first_modified"], 2, 480_000)
        import_archive(site, {"2024-06-03": 480_000})
        site.run(*WAREHOUSE.split(), "--until-now")
        assert prices(site, "V1") == [500_000, 490_000, 480_000, 470_000]
        assert prices(site, "A1") == [500_000, 480_000, 470_000]

    def check_office_filter(self) -> None:
        assert ranked("office=elm").keys() == {"O1"}


if __name__ == "__main__":
    SeventhRelease().main(Sample("release-2c6a736a", "127.0.0.101"), __doc__)
