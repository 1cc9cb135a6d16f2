"""Reads listings by ID and by ZIP."""

import json
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import quote

import httpx

from ._errors import BadResponse, Refused
from ._json import Listing, decode_object, present, segment
from ._records import MEDIA_TYPE
from ._token import cluster_of
from ._transport import NDJSON, Call, Transport

UNASSIGNED_ZIP = "99999"
IDS_MAX = 100
# Proxies commonly limit a request line to 8 KiB.
IDS_BYTES_MAX = 6_000
# The router sends lines for a projection.
FRAMES_OR_LINES = {"Accept": f"{MEDIA_TYPE}, {NDJSON};q=0.9"}


@dataclass(frozen=True)
class Versioned:
    """A listing with the revision that a conditional write can require."""

    listing: Listing = field(repr=False)
    revision: int
    zip: str


def get(router: Transport, listing_id: str, fields: str | None) -> Versioned | None:
    def parse(body: bytes, headers: httpx.Headers) -> Versioned:
        revision = int(headers["Platbook-Revision"])
        return Versioned(decode_object(body), revision, headers["Platbook-Zip"])

    call = Call("GET", f"/v1/listings/{segment(listing_id)}", present(fields=fields))
    try:
        return router.read(call, parse)
    except Refused as error:
        if error.code != "listing_not_found":
            raise
        return None


def cluster(router: Transport) -> str:
    """Identifies the cluster, whose URLs may differ between clients. It needs only `read`."""
    call = Call("GET", f"/v1/zips/{UNASSIGNED_ZIP}/listings", {"limit": 1})
    return router.read(call, lambda _, headers: cluster_of(headers["Platbook-Token"]))


def get_many(router: Transport, ids: Iterable[str], fields: str | None) -> list[Listing | None]:
    # The router splits `ids` before decoding it, so the commas between them must stay literal.
    suffix = "" if fields is None else f"&fields={quote(fields, safe='')}"
    found: list[Listing | None] = []
    for chunk in _chunks(map(segment, ids)):
        call = Call("GET", f"/v1/listings?ids={','.join(chunk)}{suffix}")
        found += router.read(call, partial(_listings, len(chunk)))
    return found


def _chunks(ids: Iterable[str]) -> Iterator[list[str]]:
    chunk: list[str] = []
    size = 0
    for one in ids:
        if chunk and (len(chunk) == IDS_MAX or size + len(one) > IDS_BYTES_MAX):
            yield chunk
            chunk = []
            size = 0
        chunk.append(one)
        size += len(one) + 1
    if chunk:
        yield chunk


def _listings(count: int, body: bytes, _: httpx.Headers) -> list[Listing | None]:
    listings = json.loads(body)
    if not isinstance(listings, list) or len(listings) != count:
        raise ValueError(f"expected an array of {count} listings")
    return listings


def iter_zip(
    router: Transport, zip_code: str, params: Mapping[str, Any]
) -> Generator[Listing, None, None]:
    call = Call("GET", f"/v1/zips/{segment(zip_code)}/listings", params, FRAMES_OR_LINES)
    with closing(router.lines(call)) as lines:
        for line in lines:
            try:
                listing = decode_object(line)
            except ValueError as error:
                raise BadResponse(f"unexpected line in ZIP {zip_code}: {error}") from error
            yield listing
