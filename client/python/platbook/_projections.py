"""Keeps a part of a listing from replacing the whole, which could erase a seller's opt-out.

A mark on the results of a read would not survive `{**row}`, a join or a CSV file. A record that
may be a part is therefore compared with the stored listing. There are three kinds:

- A row of a frame, which says nothing about the fields that have no column.
- The public projection or a summary, which is recognized by its computed fields.
- A record that repeats nothing of the stored listing beyond `fields` that this client has read.

A record of a listing that was read into a frame is also checked for outdated values. Any other
record is a whole listing, and is written without a read.
"""

import re
import warnings
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any

from . import _reads
from ._errors import AccessDenied, InvalidArgument, StaleRow, WouldEraseFields
from ._json import Listing, decode_object, encode, field_list
from ._origins import Origin, is_same
from ._rows import ID_FIELD, Row
from ._transport import Transport

SELECTIONS_MAX = 256
FRAMES_MAX = 256
FRAME_ROWS_MAX = 500_000
ID_BYTES_MAX = 255
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")


class Projections:
    """Remembers the latest selections of fields and the latest frames that a client has read."""

    def __init__(self, router: Transport) -> None:
        self._router = router
        self._selections: deque[frozenset[str]] = deque(maxlen=SELECTIONS_MAX)
        self._origins: deque[Origin] = deque(maxlen=FRAMES_MAX)

    def note_frame(self, listings: Mapping[str, Listing], fields: str | None) -> Origin:
        """Returns the origin of a frame, and remembers it for records that lose theirs."""
        origin = Origin.create(_reads.cluster(self._router), listings, fields)
        self._origins.append(origin)
        while len(kept := self._origins.copy()) > 1:
            if sum(len(one.cells) for one in kept) <= FRAME_ROWS_MAX:
                break
            # Another thread may have removed it.
            with suppress(ValueError):
                self._origins.remove(kept[0])
        return origin

    def select(self, fields: Iterable[str] | None) -> str | None:
        """Notes the `fields` of a read, and returns them as its parameter."""
        text = field_list(fields)
        # Unlike the deque, its copy cannot be changed by another thread.
        if text and (names := frozenset(text.split(","))) not in self._selections.copy():
            self._selections.append(names)
        return text

    def withheld(
        self, writes: Sequence[tuple[str | None, Mapping[str, Any]]], id_field: str = ID_FIELD
    ) -> Iterator[tuple[int, InvalidArgument | None]]:
        """Yields the position of each pair of an ID and a record that is not to be written.

        It comes with the error, or with `None` for a row that equals the stored listing.
        """
        origins = list(self._origins.copy())
        cluster = cache(partial(_reads.cluster, self._router))
        selections = list(self._selections.copy())
        doubtful = []
        for position, (key, record) in enumerate(writes):
            was_read = any(key in one.cells for one in origins)
            if not was_read and not _may_be_part(record, selections):
                continue
            if key is None:
                _warn("a record has no ID under `id_field`")
            # The router rejects the write of an invalid ID, but would fail the read of all others.
            elif len(key.encode()) <= ID_BYTES_MAX and not CONTROL.search(key):
                doubtful.append((position, key, record))
        for start in range(0, len(doubtful), _reads.IDS_MAX):
            chunk = doubtful[start : start + _reads.IDS_MAX]
            try:
                found = _reads.get_many(self._router, [key for _, key, _ in chunk], None)
            except AccessDenied as error:
                if error.status != 403:
                    raise
                # A loader needs no permission but `ingest`.
                _warn("the client lacks the `read` permission")
                return
            for (position, key, record), stored in zip(chunk, found, strict=True):
                if stored and (lost := erased(key, record, stored, selections)):
                    yield position, WouldEraseFields(key, lost)
                elif stored and isinstance(record, Row) and is_same(record, stored, id_field):
                    yield position, None
                elif not isinstance(record, Row) or record.origin is None:
                    _warn_if_derived(key, record, stored, origins)
                elif error_of_row := stale(record.origin, key, record, stored, cluster):
                    yield position, error_of_row


def stale(
    origin: Origin,
    key: str,
    record: Mapping[str, Any],
    stored: Listing | None,
    cluster: Callable[[], str],
) -> StaleRow | None:
    """Returns the error if `record` would undo a change in the cluster from which it was read."""
    if key not in origin.cells:
        return None
    fields = [] if stored is None else origin.undone(key, record, stored)
    is_stale = (stored is None or fields) and origin.cluster == cluster()
    return StaleRow(key, fields) if is_stale else None


def _warn_if_derived(
    key: str, record: Mapping[str, Any], stored: Listing | None, origins: list[Origin]
) -> None:
    """Only warns, because a provider's new version can look like a record from an earlier frame."""
    known = [one for one in origins if key in one.cells]
    if not known:
        return
    lost = [name for name, one in (stored or {}).items() if one is not None and name not in record]
    if stored is None:
        effect = "undoes a later delete"
    elif lost and not isinstance(record, Row):
        effect = f"erases {', '.join(lost)}"
    elif undone := {name for one in known for name in one.undone(key, record, stored)}:
        effect = f"undoes a later change to {', '.join(sorted(undone))}"
    else:
        return
    remedy = "pass the frame itself, or replace=True if this is intended"
    warnings.warn(f"{key} was read into a frame, and this write {effect}; {remedy}", stacklevel=2)


def _warn(reason: str) -> None:
    text = f"cannot check whether the write erases stored fields, because {reason}"
    warnings.warn(f"{text}; pass replace=True if the listings are whole", stacklevel=2)


def _may_be_part(record: Mapping[str, Any], selections: list[frozenset[str]]) -> bool:
    is_selected = any(name in record for names in selections for name in names)
    return is_selected or isinstance(record, Row) or is_computed(record)


def is_computed(record: Mapping[str, Any]) -> bool:
    """Returns whether a record has the form of the public projection or of a summary."""
    price = record.get("Price")
    return (
        (isinstance(price, Mapping) and {"amount", "label", "text"} <= price.keys())
        or {"Address", "Features", "Market"} <= record.keys()
        or {"id", "revision"} <= record.keys()
    )


def erased(
    key: str, record: Mapping[str, Any], stored: Listing, selections: list[frozenset[str]]
) -> list[str]:
    """Returns the stored fields that `record` lacks only because it is a part of the listing."""
    lost = [name for name, value in stored.items() if value is not None and name not in record]
    # A source may use the same names as the computed forms.
    if not lost or (is_computed(record) and not is_computed(stored)):
        return lost
    if isinstance(record, Row) and (absent := set(lost).difference(record.columns)):
        return [name for name in lost if name in absent]
    # A caller knows the ID and the ZIP that it has asked for, without reading them.
    repeated = {
        name
        for name, value in decode_object(encode(record)).items()
        if value is not None and stored.get(name) == value
        if str(value) != key and name != "PostalCode"
    }
    for names in selections:
        unread = [name for name in lost if name not in names]
        if unread and repeated <= names and not names.isdisjoint(record):
            return unread
    return []
