"""Checks that the programs in a directory continue from the stored sample of release 25d5e924.

    release_25d5e924.py check PROGRAMS

The sample has the parts that `release_61b3f478.py` describes, with a node at format level 7. It adds
a late message and its place in the history, suspects that only a sketch reveals, the checkpoints of
`pull` and its watch, a relisted home with a note and costs, a search with a strategy, a roster, and
a certificate of the public port. `serve_25d5e924.py` has the sample of `platbook serve`.
"""

import shutil
import ssl
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple

from installation import TIMEOUT, WAREHOUSE, Installation, address, call, request, wait
from release_61b3f478 import FifthRelease
from release_eae539f import ALERTS, DAY_SECONDS, USER, load
from sample import Sample, includes

from rigs.launcher import free_port

TERMS = "plan=home&down=20&mortgage=6&insurance=1200"
HOME = {
    "ListingKey": "H1",
    "PostalCode": "98120",
    "ListPrice": 520_000,
    "StandardStatus": "Active",
    "PropertyType": "Residential",
    "LivingArea": 1550,
    "UnparsedAddress": "12 Relisted Road",
    "Latitude": 47.601,
    "Longitude": -122.301,
    "View": ["Lake"],
    "TaxAnnualAmount": 4_800,
    "AssociationFee": 150,
    "AssociationFeeFrequency": "Monthly",
}
# Rankings that need the stored costs, the earlier listing of H2, and the cut that comps has seen.
RANKINGS = {"zip=98120&back_on_market=true": "H2", "zip=98103&min_cuts=1&min_price=480000": "S3"}


class Certificate(NamedTuple):
    """What a console has obtained from an ACME authority."""

    directory_url: str
    pem: str


def send_price(sent: float, price: int) -> None:
    document = {"ListingKey": "T1", "PostalCode": "10003", "StandardStatus": "Active"}
    headers = {"Platbook-Sent": str(int(sent * 1000))}
    response = request("router", "PUT", "/v1/listings/T1", document | {"ListPrice": price}, headers)
    assert response.status == 200, response


def prices(site: Installation, key: str) -> list[int]:
    rows = site.sql(f"SELECT price FROM listing_events WHERE id = '{key}' AND price IS NOT NULL ORDER BY day")
    return [int(row["price"]) for row in rows]


def create_late_message() -> float:
    """Sends three prices of T1, the second of them last. Returns the send time of the first."""
    first = time.time() - 5 * DAY_SECONDS
    for day, price in [(0, 500_000), (4, 470_000), (1, 490_000)]:
        send_price(first + day * DAY_SECONDS, price)
    return first


def check_late_message(site: Installation, first: float) -> None:
    """Placing another late price needs the store's trail and the warehouse's ledger."""
    assert prices(site, "T1") == [500_000, 490_000, 470_000]
    send_price(first + 2 * DAY_SECONDS, 480_000)
    site.stop("warehouse")
    site.run(*WAREHOUSE.split(), "--until-now")
    assert prices(site, "T1") == [500_000, 490_000, 480_000, 470_000]


def put_of_system(key: str, system: str) -> None:
    home = {"ListingKey": key, "PostalCode": "10004", "StandardStatus": "Active"}
    load([home | {"OriginatingSystemName": system}])


def check_sketch() -> None:
    """Only the sketch in the register of K2 says which MLS the key belongs to."""
    put_of_system("K2", "coast")
    suspects = request("router", "GET", "/v1/suspects").text
    assert suspects.count("key_conflict") == 2, suspects


def checkpoints() -> dict[str, Any]:
    names = call("router", "GET", "/v1/checkpoints")["names"]
    assert sorted(name.split(".")[0] for name in names) == ["pull", "pull-budget", "watch"], names
    return {name: call("router", "GET", f"/v1/checkpoints/{name}") for name in names}


def relist_home() -> None:
    load([HOME | {"StandardStatus": "Canceled"}, HOME | {"ListingKey": "H2"}])
    for server in ALERTS:
        notes = f"{USER}/entries/notes"
        wait("the note follows its home", lambda: '"H2"' in request(server, "GET", notes).text)


def ranked(filters: str) -> dict[str, Any]:
    page = call("comps", "GET", f"/v1/offers?{filters}&{TERMS}")
    return {home["id"]: home["offer"]["figures"] for home in page["offers"]}


def served_certificate(site: Installation, directory_url: str, port: int) -> str:
    """Starts a console with an automatic certificate, and returns the one that it presents."""
    flags = f"""--alerts http://{address('alerts')} --sign-in --session-key {'0' * 32}
        --public-listen 127.0.0.1:{port} --public-url https://homes.localhost:{port}
        --acme-data acme --acme-directory {directory_url} --acme-ca acme-ca.pem"""
    site.start("acme-console", f"console {flags}", "/healthz")

    def presented() -> str:
        # This does not verify the certificate, which expires by the real clock.
        return ssl.get_server_certificate(("127.0.0.1", port), timeout=TIMEOUT)

    def is_stored() -> bool:
        return any(presented() in file.read_text() for file in site.data.glob("acme/*/*.pem"))

    wait("the console presents a stored certificate", is_stored)
    return presented()


def create_certificate(site: Installation) -> Certificate:
    from pebble import Pebble

    port = free_port()
    with tempfile.TemporaryDirectory() as work, Pebble(Path(work), port) as authority:
        shutil.copy(authority.ca, site.data / "acme-ca.pem")
        url = f"https://{authority.address('acme')}/dir"
        certificate = Certificate(url, served_certificate(site, url, port))
        site.stop("acme-console")
    return certificate


def check_certificate(site: Installation, released: Certificate) -> None:
    """The authority no longer exists, so the console cannot obtain another certificate."""
    assert served_certificate(site, released.directory_url, free_port()) == released.pem
    site.kill("acme-console")


class SixthRelease(FifthRelease):
    alerts_paths = (*FifthRelease.alerts_paths, "/v1/roster")

    def fill_store(self) -> None:
        super().fill_store()
        load([HOME])
        for key, system in [("K1", "metro"), ("K1", "coast"), ("K2", "metro")]:
            put_of_system(key, system)

    def fill_alerts(self, server: str) -> None:
        super().fill_alerts(server)
        assert request(server, "PUT", f"{USER}/entries/notes/H1", {"text": "Lake"}).status == 204
        search = {"email": "u1@example.com", "zip": "98198", "strategy": f"{TERMS}&max_payment=3000"}
        call(server, "PUT", f"{USER}/searches/budget", search)
        roster = {"replaces": call(server, "GET", "/v1/roster")["version"], "text": "{}"}
        assert request(server, "PUT", "/v1/roster", roster).status < 300

    def create_additions(self, site: Installation) -> dict[str, Any]:
        # These writes come first, because the earlier parts record the listings.
        first_sent = create_late_message()
        relist_home()
        released = super().create_additions(site)
        for filters, key in RANKINGS.items():
            wait(f"comps ranks {key}", lambda: key in ranked(filters))
        return released | {
            "first_sent": first_sent,
            "checkpoints": checkpoints(),
            "figures": ranked("zip=98120"),
            "certificate": create_certificate(site),
        }

    def check_additions(self, site: Installation, released: Any) -> None:
        assert checkpoints() == released["checkpoints"]
        super().check_additions(site, released)
        for filters, key in RANKINGS.items():
            assert key in ranked(filters), filters
        assert includes(ranked("zip=98120"), released["figures"])
        self.check_office_filter()
        check_sketch()
        check_certificate(site, Certificate(*released["certificate"]))
        check_late_message(site, released["first_sent"])

    def check_office_filter(self) -> None:
        """The rows that comps stored have no office, so this filter would miss them."""
        assert request("comps", "GET", f"/v1/offers?zip=98120&office=elm&{TERMS}").status == 400


if __name__ == "__main__":
    SixthRelease().main(Sample("release-25d5e924", "127.0.0.98"), __doc__)
