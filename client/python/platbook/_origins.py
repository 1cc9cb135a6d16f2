"""Records what a frame held when it was read, to tell its edits from its outdated values."""

import json
import secrets
import zlib
from array import array
from collections.abc import Iterable, Mapping
from typing import Any, Self

from ._json import Listing, decode_object, encode
from ._values import whole

ATTRIBUTE = "platbook"
FLAG_WORDS = frozenset("true false t f yes no y n 1 0".split())


class Origin(str):
    """A checksum of each cell that was read, kept in `DataFrame.attrs`.

    It is a string because pandas compares these attributes, and saves them as JSON in Parquet.
    """

    cluster: str
    fields: frozenset[str] | None
    """The stored fields that were read: `None` for all, and none for summaries."""
    # A frame that release 0.4.0 has pickled lacks this attribute.
    names: frozenset[str] = frozenset()
    """The fields that any of the listings had."""
    cells: "dict[str, array[int]]"

    @classmethod
    def create(cls, cluster: str, listings: Mapping[str, Listing], fields: str | None) -> Self:
        origin = cls(secrets.token_hex(8))
        origin.cluster = cluster
        origin.fields = frozenset(fields.split(",")) if fields else None
        origin.names = frozenset().union(*listings.values())
        origin.cells = {
            key: array("I", map(checksum, one, one.values())) for key, one in listings.items()
        }
        return origin

    @classmethod
    def of_summaries(cls, cluster: str, ids: Iterable[str]) -> Self:
        origin = cls.create(cluster, {key: {} for key in ids}, None)
        origin.fields = frozenset()
        return origin

    @property
    def is_summary(self) -> bool:
        return self.fields == frozenset()

    def __deepcopy__(self, _: object) -> Self:
        # pandas copies the attributes in nearly every operation.
        return self

    def undone(self, key: str, record: Mapping[str, Any], stored: Listing) -> list[str]:
        """Returns the fields whose change since the read `record` would undo."""
        read = set(self.cells[key])
        written = decode_object(encode(record))
        names = []
        for name in stored | written:
            old, new = stored.get(name), written.get(name)
            if self.fields is not None and name not in self.fields:
                continue
            if checksum(name, old) in read or checksum(name, old) == checksum(name, new):
                continue
            # `fillna` and `astype` make an outdated flag look edited. An object may hold flags.
            may_be_flag = isinstance(old, dict) or str(old).lower() in FLAG_WORDS
            if new is None or may_be_flag or checksum(name, new) in read:
                names.append(name)
        return names


def checksum(name: str, value: object) -> int:
    return zlib.crc32(repr((name, whole(value))).encode())


def changed_fields(stored: Listing, record: Mapping[str, Any]) -> list[str]:
    written = decode_object(encode(record))
    return [name for name in stored | written if stored.get(name) != written.get(name)]


def is_same(row: Mapping[str, Any], stored: Listing, id_field: str) -> bool:
    """Compares without what a frame loses: the order of fields, nulls, and `2.0` against `2`."""

    def text(listing: Listing) -> str:
        cells = {name: whole(value) for name, value in listing.items() if value is not None}
        # An export adds this column to a listing that lacks it.
        if id_field not in stored:
            cells.pop(id_field, None)
        return json.dumps(cells, sort_keys=True)

    return text(decode_object(encode(row))) == text(stored)
