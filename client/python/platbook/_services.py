"""Calls the search and comps services."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from . import _values
from ._errors import InvalidArgument
from ._json import Listing, decode_object, encode, segment
from ._rows import Fields, record
from ._transport import JSON, Call, Transport
from ._values import Key, Parameter

PAGE_MAX = 100


@dataclass(frozen=True)
class Hit:
    """A listing that matches a search."""

    id: str
    listing: Listing = field(repr=False)
    """Empty if the search had `body=False`."""
    highlights: list[str]


@dataclass(frozen=True)
class SearchPage:
    """One page of a search."""

    total: int
    hits: list[Hit]
    cursor: str | None
    """Pass this as `cursor` for the next page."""
    at: int
    """The results include every write acknowledged before this time, in Unix milliseconds."""
    details: dict[str, Any] = field(repr=False)
    """The rest of the response, such as `facets`, `interpretation` and `unmatched`."""


@dataclass(frozen=True)
class Estimate:
    """A valuation. Its amounts are `None` if the service abstained; `details` then says why."""

    estimate: int | None
    p10: int | None
    p90: int | None
    confidence: str | None
    asking_price: int | None
    details: dict[str, Any] = field(repr=False)
    """The whole response, including `comparables` and `reasons`."""


@dataclass(frozen=True)
class Opportunity(Estimate):
    """A listing whose asking price is well below its estimate."""

    id: str
    discount: float | None
    """How far the asking price is below the estimate, as a fraction of the estimate."""
    score: float | None
    """The same distance in standard deviations."""
    level: str | None
    """`possible`, `strong` or `suspect`; `None` if the home is cheap only after repair."""
    kind: str | None
    """`bargain` or `renovation`."""
    after_repair: int | None
    """The estimate in good condition, if the home needs repair."""
    caveats: list[str]
    """Stated facts that can explain the price, such as `needs_work`."""
    listing: Listing = field(repr=False)


def search(service: Transport, parameters: Mapping[str, Parameter]) -> SearchPage:
    call = Call("POST", "/v1/search", headers=JSON, body=encode(_values.parameters(parameters)))
    return service.read(call, lambda body, _: _page(decode_object(body)))


def _page(page: dict[str, Any]) -> SearchPage:
    hits = [
        Hit(hit["id"], hit.get("listing", {}), hit.get("highlights", []))
        for hit in page.pop("hits")
    ]
    return SearchPage(page.pop("total"), hits, page.pop("cursor", None), page.pop("at"), page)


def estimate(
    service: Transport, subject: "Key | Fields", parameters: Mapping[str, Parameter]
) -> Estimate:
    params = _values.parameters(parameters)
    home = record(subject)
    if isinstance(home, Mapping):
        call = Call("POST", "/v1/estimates", params, JSON, encode(home))
    else:
        call = Call("GET", f"/v1/estimates/{segment(_values.listing_id(home))}", params)
    return service.read(call, lambda body, _: _estimate(decode_object(body)))


def _estimate(valuation: dict[str, Any]) -> Estimate:
    return Estimate(
        estimate=valuation["estimate"],
        p10=valuation.get("p10"),
        p90=valuation.get("p90"),
        confidence=valuation.get("confidence"),
        asking_price=valuation["asking_price"],
        details=valuation,
    )


def opportunities(service: Transport, parameters: Mapping[str, Parameter]) -> list[Opportunity]:
    params = _values.parameters(parameters)
    limit = params.pop("limit", None)
    if limit is not None and (type(limit) is not int or limit < 1):
        raise InvalidArgument(f"limit: expected a positive integer, not {limit!r}")
    if "format" in params:
        raise InvalidArgument("format: not supported; use to_frame to convert the result")
    found: dict[str, Opportunity] = {}
    while True:
        size = PAGE_MAX if limit is None else min(PAGE_MAX, limit - len(found))
        call = Call("GET", "/v1/opportunities", {**params, "limit": size})
        page, cursor = service.read(call, lambda body, _: _opportunities(decode_object(body)))
        # A refit between two pages can move a listing across the cursor.
        found |= {one.id: one for one in page}
        if cursor is None or len(found) == limit:
            return list(found.values())
        params["cursor"] = cursor


def _opportunities(page: dict[str, Any]) -> tuple[list[Opportunity], str | None]:
    found = [
        Opportunity(
            **vars(_estimate(one)),
            id=one["id"],
            discount=one.get("discount"),
            score=one.get("score"),
            level=one.get("level"),
            kind=one.get("kind"),
            after_repair=(one.get("after_repair") or {}).get("estimate"),
            caveats=one.get("caveats", []),
            listing=one.get("listing") or {},
        )
        for one in page["opportunities"]
    ]
    return found, page.get("cursor")
