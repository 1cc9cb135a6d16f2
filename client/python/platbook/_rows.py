"""Turns the rows of pandas frames into listings.

Within the client, a row is a `Row`, which knows its frame. A caller gets a plain `dict`, because
serializers such as `yaml.safe_dump` reject a subclass. To recognize that `dict` in a later write,
the client remembers its address. Python reuses the address once the `dict` is freed, so two of its
keys are string objects of their own, whose identity tells it from a successor.
"""

import weakref
from collections import OrderedDict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from ._errors import InvalidArgument
from ._json import Listing
from ._origins import ATTRIBUTE, Origin
from ._values import is_frame, is_series, whole

if TYPE_CHECKING:
    import pandas

Fields: TypeAlias = "Mapping[str, Any] | pandas.Series[Any]"

ID_FIELD = "ListingKey"
MARKS_MAX = 500_000


class Row(dict[str, Any]):
    """A listing from a frame. It says nothing about a field for which the frame had no column."""

    def __init__(
        self, values: Iterable[Any] = (), columns: Collection[str] = (), origin: object = None
    ) -> None:
        super().__init__(values)
        self.columns = columns
        self.origin = origin if isinstance(origin, Origin) else None


class _Mark(NamedTuple):
    keys: tuple[str, ...]
    columns: Collection[str]
    origin: "weakref.ref[Origin] | None"


_marks: OrderedDict[int, _Mark] = OrderedDict()


def from_frame(frame: "pandas.DataFrame") -> Iterator[Listing]:
    """Yields each row as a listing, without its index and its missing values."""
    yield from map(as_dict, _rows(frame))


def as_dict(row: Row) -> Listing:
    """Returns a plain copy, which `record` turns into a `Row` again."""
    # Python has only one object for each string of a single character.
    names = [name for name in row if len(name) > 1]
    # The second key remains if the caller removes the first, which is usually the ID.
    copies = {name: name[:1] + name[1:] for name in names[:1] + names[-1:]}
    listing = {copies.get(name, name): value for name, value in row.items()}
    origin = None if row.origin is None else weakref.ref(row.origin)
    _marks.pop(id(listing), None)
    _marks[id(listing)] = _Mark(tuple(copies.values()), row.columns, origin)
    if len(_marks) > MARKS_MAX:
        _marks.popitem(last=False)
    return listing


def _rows(frame: "pandas.DataFrame") -> Iterator[Row]:
    names = _names(frame.columns)
    # `DataFrame.to_json` would round floats to at most 15 digits.
    for values in frame.itertuples(index=False, name=None):
        yield _row(names, values, frame.attrs.get(ATTRIBUTE))


def record(value: Any) -> Any:
    """Converts one row of a frame, and returns any other value as is."""
    if is_series(value):
        return _row(_names(value.index), value, value.attrs.get(ATTRIBUTE))
    mark = _marks.get(id(value)) if type(value) is dict else None
    if mark is not None and any(name is key for name in value for key in mark.keys):
        return Row(value.items(), mark.columns, mark.origin and mark.origin())
    return value


def records(values: Any, id_field: str) -> Iterator[Any]:
    """Iterates over the input of a bulk call. A frame may have its IDs in its index."""
    if isinstance(values, Mapping | str | bytes):
        raise InvalidArgument(f"expected an iterable of listings, not one {type(values).__name__}")
    if not is_frame(values):
        return map(record, values)
    is_indexed = id_field in values.index.names and id_field not in values.columns
    return _rows(values.reset_index(id_field) if is_indexed else values)


def _names(columns: "pandas.Index[Any]") -> list[str]:
    if columns.has_duplicates:
        name = columns[columns.duplicated()][0]
        raise InvalidArgument(f"the frame has several columns named {name!r}")
    return [str(name) for name in columns]


def _row(names: list[str], values: Iterable[Any], origin: object) -> Row:
    import pandas

    cells = zip(names, values, strict=True)
    filled = ((name, whole(one)) for name, one in cells if pandas.isna(one) is not True)
    return Row(filled, names, origin)
