"""Turns the rows of pandas frames into listings."""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias

from ._errors import InvalidArgument
from ._json import Listing
from ._origins import ATTRIBUTE, Origin
from ._values import is_frame, is_series, whole

if TYPE_CHECKING:
    import pandas

Fields: TypeAlias = "Mapping[str, Any] | pandas.Series[Any]"

ID_FIELD = "ListingKey"


class Row(dict[str, Any]):
    """A listing from a frame. It says nothing about a field for which the frame had no column."""

    def __init__(
        self, values: Iterable[Any] = (), columns: Iterable[str] = (), origin: object = None
    ) -> None:
        super().__init__(values)
        self.columns = columns
        self.origin = origin if isinstance(origin, Origin) else None


def from_frame(frame: "pandas.DataFrame") -> Iterator[Listing]:
    """Yields each row as a listing, without its index and its missing values."""
    names = _names(frame.columns)
    # `DataFrame.to_json` would round floats to at most 15 digits.
    for values in frame.itertuples(index=False, name=None):
        yield _row(names, values, frame.attrs.get(ATTRIBUTE))


def record(value: Any) -> Any:
    """Converts one row of a frame, and returns any other value as is."""
    if not is_series(value):
        return value
    return _row(_names(value.index), value, value.attrs.get(ATTRIBUTE))


def records(values: Any, id_field: str) -> Iterator[Any]:
    """Iterates over the input of a bulk call. A frame may have its IDs in its index."""
    if isinstance(values, Mapping | str | bytes):
        raise InvalidArgument(f"expected an iterable of listings, not one {type(values).__name__}")
    if not is_frame(values):
        return map(record, values)
    is_indexed = id_field in values.index.names and id_field not in values.columns
    return from_frame(values.reset_index(id_field) if is_indexed else values)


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
