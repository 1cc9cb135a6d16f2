"""Reads every listing once, from the change stream, which resumes after a failure or a split."""

from . import _changes, _reads
from ._connections import log
from ._events import Change
from ._json import Listing, present
from ._transport import Transport


def export(router: Transport, zips: list[str], fields: str | None) -> dict[str, Listing]:
    """Returns the listings in the order of their IDs."""
    selection = present(zip=zips or None, fields=fields)
    latest: dict[str, Change] = {}
    position = _changes.BEGINNING
    # A listing can move from a shard that is still unread to one that has ended. The second pass
    # has only the changes since the first, and finds it there.
    for _ in range(2):
        for batch in _changes.follow(router, position, selection, False, router.deadline_s):
            if batch.reset:
                latest.clear()
            for change in batch.changes:
                if change.version >= latest.get(change.id, change).version:
                    latest[change.id] = change
            position = batch.token
            log.info("export: %d listings read", len(latest))
    wanted = {text.partition("-")[0] for text in zips}
    listings = {}
    for key, change in sorted(latest.items()):
        if change.listing is not None:
            listings[key] = change.listing
        elif change.moved_to is not None and (not wanted or change.moved_to in wanted):
            # The stream ended between the two halves of a move.
            found = _reads.get(router, key, fields)
            if found is not None and (not wanted or found.zip in wanted):
                listings[key] = found.listing
    return listings
