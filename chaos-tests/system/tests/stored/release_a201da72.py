"""Creates the stored sample of release a201da72, or checks that other programs continue from it.

    release_a201da72.py create PROGRAMS    writes release-a201da72.tar.gz and its contract
    release_a201da72.py check PROGRAMS
    release_a201da72.py check-data PROGRAMS    omits the contract, which a later sample covers

PROGRAMS is a directory; `ops/setup/released.sh --all a201da72` builds the release's programs.

The sample has the parts that `release_eae539f.py` describes, with a node at format level 5. It adds
the key of a conditional write, a user's entries and a search with refinements.
"""

from collections.abc import Iterator
from typing import Any

import contract
from contract_eae539f import sign_in
from installation import Installation, call, request
from release_eae539f import USER, Release

ENTRIES = {
    "notes": {"text": "Ask about the roof."},
    "dismissals": {"text": "Too small", "price": 480_000},
    "valuations": {"text": "area=1700"},
    "visits": {"text": "1"},
}
REQUESTS: list[tuple[Any, ...]] = [
    ("router", "GET", "/v1/explain/S3"),
    ("router", "GET", "/v1/zips/98103/listings?view=summary"),
    ("search", "GET", "/v1/search/revisions/S3"),
    ("comps", "GET", "/v1/comps/revisions/S3"),
    ("comps", "GET", "/v1/opportunities?format=brief"),
    ("alerts", "GET", f"{USER}/entries/dismissals"),
    ("console", "GET", "/api/estimates?ids=S1,S3"),
    ("console", "GET", "/api/leads"),
    ("console", "GET", "/api/rankings?city=Seattle"),
    ("console", "GET", "/api/related/S3"),
    ("console", "GET", "/api/operations/explain/S3"),
]
ACCOUNT_REQUESTS: list[tuple[str, str, Any]] = [
    ("PUT", "/api/account/entries/notes/S3", ENTRIES["notes"]),
    ("GET", "/api/account/entries/notes", None),
    ("DELETE", "/api/account/entries/notes/S3", None),
]
COMMANDS = [
    "plan --listings 200M --users 100M",
    "cluster repair-clock",
    "cluster republish S3",
    "sql --at warehouse @sale_to_list 98103",
]


def facts(site: Installation) -> Iterator[str]:
    yield from contract.responses(REQUESTS)
    session = {"Cookie": sign_in()}
    yield from contract.responses(("public-console", *each, session) for each in ACCOUNT_REQUESTS)
    yield from contract.outputs(site, COMMANDS)
    yield from contract.columns(site, ["listing_sales"])


class FourthRelease(Release):
    level = 5
    alerts_paths = tuple(f"{USER}/entries/{kind}" for kind in ENTRIES)
    store_paths = ("/v1/zips/98103/listings?view=summary",)

    def fill_store(self) -> None:
        document = {"ListingKey": "C1", "PostalCode": "10002"}
        response = request("router", "PUT", "/v1/listings/C1", document, {"If-None-Match": "*"})
        assert response.status == 200, response

    def fill_alerts(self, server: str) -> None:
        for kind, content in ENTRIES.items():
            assert request(server, "PUT", f"{USER}/entries/{kind}/S3", content).status == 204
        search = {"email": "u1@example.com", "zip": "98199", "keywords": ["garden", "-auction"]}
        call(server, "PUT", f"{USER}/searches/refined", search | {"when": "daily"})

    def observe(self, site: Installation) -> set[str]:
        return super().observe(site) | set(facts(site))


if __name__ == "__main__":
    FourthRelease().main("release-a201da72", "127.0.0.96", __doc__)
