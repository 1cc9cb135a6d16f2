"""Checks that the programs in a directory continue from the stored sample of release a201da72.

    release_a201da72.py check PROGRAMS

The sample has the parts that `release_eae539f.py` describes, with a node at format level 5. It adds
the key of a conditional write, a user's entries and a search with refinements.
"""

from installation import call, request
from release_eae539f import USER, Release
from sample import Sample

ENTRIES = {
    "notes": {"text": "Ask about the roof."},
    "dismissals": {"text": "Too small", "price": 480_000},
    "valuations": {"text": "area=1700"},
    "visits": {"text": "1"},
}


class FourthRelease(Release):
    alerts_paths: tuple[str, ...] = tuple(f"{USER}/entries/{kind}" for kind in ENTRIES)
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


if __name__ == "__main__":
    FourthRelease().main(Sample("release-a201da72", "127.0.0.96"), __doc__)
