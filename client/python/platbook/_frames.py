"""Turns results into pandas frames. pandas is imported on first use."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ._json import Listing
from ._rows import ID_FIELD
from ._services import Hit, Opportunity, SearchPage
from ._values import EXACT_MAX

if TYPE_CHECKING:
    import pandas


def to_frame(
    listings: Iterable[Listing | Hit | Opportunity | None] | SearchPage, *, id_field: str = ID_FIELD
) -> "pandas.DataFrame":
    """Returns one row per result and one column per top-level field. `None` is skipped.

    The ID of a hit or an opportunity is in the column `id_field`, unless its listing has that
    field. An opportunity also has the columns of its valuation.
    """
    try:
        import pandas
    except ImportError as error:
        raise ImportError("frames need pandas; install platbook[pandas]") from error
    items = listings.hits if isinstance(listings, SearchPage) else listings
    rows = [_row(item, id_field) for item in items if item is not None]
    # Code that selects or joins on the ID must also work when nothing matches.
    frame = pandas.DataFrame(rows, columns=None if rows else [id_field])
    # One missing value turns a column of integers into floats, which would round a long ID.
    for name in frame.select_dtypes("float").columns:
        if frame[name].abs().max() >= EXACT_MAX:
            frame[name] = pandas.Series([row.get(name) for row in rows], dtype=object)
    return frame


def identified(listing: Listing, listing_id: str, id_field: str) -> Listing:
    return listing if id_field in listing else {id_field: listing_id, **listing}


def _row(item: Listing | Hit | Opportunity, id_field: str) -> Listing:
    if isinstance(item, Hit):
        return identified(item.listing, item.id, id_field)
    if isinstance(item, Opportunity):
        omitted = ("id", "listing", "details")
        valuation = {name: value for name, value in vars(item).items() if name not in omitted}
        others = {name: value for name, value in item.listing.items() if name not in valuation}
        return identified(valuation | others, item.id, id_field)
    return item
