"""Keeps a part of a listing from replacing the whole, which could erase a seller's opt-out.

A mark on the results of a read would not survive `{**row}`, a join or a CSV file. A record that
may be a part is therefore compared with the stored listing. There are three kinds:

- A row of a frame, which says nothing about the fields that have no column.
- The public projection or a summary, which is recognized by its computed fields.
- A record that repeats nothing of the stored listing beyond `fields` that this client has read.

Any other record is a whole listing, and is written without a read.
"""

import re
import warnings
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from . import _reads
from ._errors import AccessDenied, WouldEraseFields
from ._json import Listing, decode_object, encode, field_list
from ._rows import Row
from ._transport import Transport

SELECTIONS_MAX = 256
ID_BYTES_MAX = 255
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")


class Projections:
    """Remembers the latest selections of fields that a client has read."""

    def __init__(self, router: Transport) -> None:
        self._router = router
        self._selections: deque[frozenset[str]] = deque(maxlen=SELECTIONS_MAX)

    def select(self, fields: Iterable[str] | None) -> str | None:
        """Notes the `fields` of a read, and returns them as its parameter."""
        text = field_list(fields)
        # Unlike the deque, its copy cannot be changed by another thread.
        if text and (names := frozenset(text.split(","))) not in self._selections.copy():
            self._selections.append(names)
        return text

    def refusals(
        self, writes: Sequence[tuple[str | None, Mapping[str, Any]]]
    ) -> Iterator[tuple[int, WouldEraseFields]]:
        """Yields the position of each pair of an ID and a record that must not be written."""
        selections = list(self._selections.copy())
        doubtful = []
        for position, (key, record) in enumerate(writes):
            if not _may_be_part(record, selections):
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
