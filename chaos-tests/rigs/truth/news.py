"""Which emails a series of deliveries may cause, and which it must.

The service combines changes that arrive close together, so the exact emails depend on timing. These
two bounds do not, and they coincide for a listing with one piece of news or only late versions.
"""

from . import oracle
from .listing import Listing
from .market import Change


class News:
    """The changes that can have become the present since the arrival of `received`."""

    def __init__(self, received: list[Change]) -> None:
        self.before = oracle.latest(received)
        self.present = dict(self.before)
        self.fresh: list[Change] = []

    def add(self, batch: list[Change]) -> None:
        """Adds changes that arrived in any order, but after all earlier batches."""
        fresh = {one for one in batch if one.id not in self.present or self.present[one.id].due < one.due}
        self.fresh += fresh
        self.present |= oracle.latest(fresh)

    def permitted(self) -> list[Listing]:
        """Returns the versions that an email may show. Each can cause one email."""
        return [change.listing for change in self.fresh if change.listing and change.listing.is_public]

    def required(self) -> list[Listing]:
        """Returns the versions that are news whichever of the earlier ones they replaced."""
        found = []
        for key, (*earlier, last) in oracle.lives(self.fresh).items():
            if last.listing and last.listing.is_public:
                replaced = [self.before.get(key), *earlier]
                if all(is_news(change.listing if change else None, last.listing) for change in replaced):
                    found.append(last.listing)
        # An expiry is no news while the home is for sale under another listing. If that one has news
        # too, one of the two is reported.
        versions = [change.listing for change in (*self.before.values(), *self.fresh) if change.listing]
        with_news = {listing.id for listing in found}
        offered = {one.home for one in versions if one.is_public and one.status == "Active" and one.id not in with_news}
        return [listing for listing in found if listing.status != "Expired" or listing.home not in offered]


def is_news(old: Listing | None, new: Listing) -> bool:
    """Applies "Events" of docs/reference/saved-searches.md, for a search that covers every ZIP."""
    if not old or not old.is_public:
        return new.status == "Active"
    if old.status != new.status:
        return old.is_inventory or new.status == "Active"
    return new.status == "Active" and new.price < old.price
