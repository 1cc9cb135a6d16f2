"""Converts arguments, including the values of NumPy and pandas, without importing either."""

import datetime
import decimal
import math
import sys
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, SupportsFloat, SupportsIndex, TypeAlias, TypeGuard

from ._errors import InvalidArgument

if TYPE_CHECKING:
    import pandas

Key: TypeAlias = str | SupportsIndex
"""An ID or a ZIP, which pandas reads as a number if it has only digits."""
Time: TypeAlias = SupportsIndex | datetime.datetime
"""Unix milliseconds, or a time with a zone."""
Parameter: TypeAlias = str | SupportsFloat | datetime.date | Iterable[str | SupportsFloat] | None

# A float holds every integer below this exactly.
EXACT_MAX = 2**53
EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)
# These take one list of numbers. A sequence for any other parameter repeats it.
COORDINATES = ("bounds", "near", "polygon")
MAY_BE_EMPTY = ("include", "exclude")
INSTANTS = ("min_at", "flagged_since")
# The servers compare these as whole numbers, but a mean or a quantile rarely is one.
WHOLE_RANGES = (
    "price beds area lot year listed price_per_sqft price_cut garage hoa days_on_market cuts"
).split()


def is_frame(value: object) -> "TypeGuard[pandas.DataFrame]":
    return _is_instance(value, "pandas", "DataFrame")


def is_series(value: object) -> "TypeGuard[pandas.Series[Any]]":
    return _is_instance(value, "pandas", "Series")


def _is_instance(value: object, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def is_missing(value: object) -> bool:
    """Returns whether a value is NaN, NaT or NA. `None` is not, because JSON has it."""
    if isinstance(value, float | datetime.date) or _is_instance(value, "numpy", "generic"):
        return bool(value != value)
    return value is not None and value is getattr(sys.modules.get("pandas"), "NA", None)


def plain(value: Any) -> Any:
    """Returns the built-in equivalent of a NumPy scalar or a decimal, and other values as is."""
    if isinstance(value, decimal.Decimal) and value.is_finite():
        return int(value) if value == value.to_integral_value() else float(value)
    if _is_instance(value, "numpy", "ndarray") and value.ndim == 0:
        value = value[()]
    # `item` would turn a duration, or a time in nanoseconds, into a bare count.
    if not _is_instance(value, "numpy", "generic") or value.dtype.kind == "m":
        return value
    if value.dtype.kind == "M" and isinstance(value.item(), int):
        return value.astype("datetime64[us]").item()
    # Widening a 32-bit 47.66 would give 47.65999984741211.
    return float(str(value)) if value.dtype.kind == "f" else value.item()


def whole(value: Any) -> Any:
    """Restores an integer that became a float because its column has a missing value."""
    if isinstance(value, float) and value.is_integer() and abs(value) < EXACT_MAX:
        return int(value)
    return value


def listed(values: Any) -> list[Any]:
    """Lists `values`. A lone number or string is one value, not a sequence of letters."""
    # Iterating over a frame yields the names of its columns.
    if is_frame(values):
        raise InvalidArgument("expected a list or one column, not a frame")
    return list(values) if _is_many(values) else [values]


def _is_many(value: object) -> bool:
    return isinstance(plain(value), Iterable) and not isinstance(value, str | bytes)


def listing_id(value: object) -> str:
    key = whole(plain(value))
    if type(key) is int:
        return str(key)
    if not isinstance(key, str) or not key:
        raise InvalidArgument(f"an ID must be a non-empty string or an integer, not {value!r}")
    return key


def zip_code(value: object) -> str:
    key = whole(plain(value))
    if type(key) is int:
        return f"{key:05}"
    if not isinstance(key, str):
        raise InvalidArgument(f"a ZIP must be a string or an integer, not {value!r}")
    return key


def unix_ms(name: str, value: object) -> Any:
    """Converts a time. The server judges any other value."""
    moment = _scalar(name, value)
    if not isinstance(moment, datetime.date):
        return moment
    return (zoned(name, moment) - EPOCH) // datetime.timedelta(milliseconds=1)


def zoned(name: str, moment: object) -> datetime.datetime:
    # Python takes a time without a zone for local time, and pandas for UTC.
    if not isinstance(moment, datetime.datetime) or moment.tzinfo is None:
        raise InvalidArgument(f"{name}: expected a time with a zone, not {moment!r}")
    return moment


def parameters(values: Mapping[str, object]) -> dict[str, Any]:
    """Converts the filters and options of a query, and omits those that are `None`."""
    return {name: _parameter(name, value) for name, value in values.items() if value is not None}


def _parameter(name: str, value: object) -> Any:
    if not _is_many(value):
        return _single(name, value)
    values = listed(value)
    # The service would take it for no filter, and return everything.
    if not values and name not in MAY_BE_EMPTY:
        raise InvalidArgument(f"{name}: expected at least one value")
    if name in COORDINATES:
        return ",".join(str(_scalar(name, one)) for point in values for one in listed(point))
    return [_single(name, one) for one in values]


def _single(name: str, given: object) -> Any:
    value = _scalar(name, given)
    bound, _, quantity = name.partition("_")
    if name == "zip":
        return zip_code(value)
    if name in INSTANTS:
        return unix_ms(name, value)
    if isinstance(value, datetime.date):
        if quantity != "listed":
            return value.isoformat().removesuffix("T00:00:00")
        # Listing dates are compared as written, so one without a zone is not ambiguous.
        moment = datetime.datetime.fromisoformat(value.isoformat())
        return unix_ms(name, moment.replace(tzinfo=moment.tzinfo or datetime.UTC))
    if isinstance(value, float) and bound in ("min", "max") and quantity in WHOLE_RANGES:
        return math.ceil(value) if bound == "min" else math.floor(value)
    return value


def _scalar(name: str, given: object) -> Any:
    value = plain(given)
    # Dropping the filter instead would return more than the caller has asked for.
    if value is None or is_missing(value) or (isinstance(value, float) and math.isinf(value)):
        raise InvalidArgument(f"{name}: {given!r} is missing or not finite")
    return whole(value)
