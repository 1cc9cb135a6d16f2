"""Converts values to and from the JSON and the URLs of requests."""

import datetime
import json
from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias
from urllib.parse import quote

from ._errors import InvalidArgument
from ._values import is_missing, listed, plain

Listing: TypeAlias = dict[str, Any]
"""A listing, with the fields that its provider sent."""

MALFORMED = (ValueError, KeyError, TypeError, AttributeError)
"""What a parser raises when a response has another shape than it expects."""


def encode(document: Mapping[str, Any]) -> bytes:
    """Encodes an object on one line. Dates become ISO 8601 text."""
    if not isinstance(document, Mapping):
        raise InvalidArgument(f"expected a mapping, not {type(document).__name__}")
    try:
        return json.dumps(
            document, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_convert
        ).encode()
    except (TypeError, ValueError) as error:
        remedy = "; omit a NaN, or pass the frame itself" if "Out of range" in str(error) else ""
        raise InvalidArgument(f"cannot encode as JSON: {error}{remedy}") from error


def _convert(value: object) -> object:
    if (converted := plain(value)) is not value:
        return converted
    if is_missing(value):
        return None
    if isinstance(value, datetime.date):
        return value.isoformat()
    if isinstance(value, Mapping):
        return dict(value)
    # An array or a column. Its own `tolist` would turn times into counts of nanoseconds.
    if hasattr(value, "dtype") and isinstance(value, Iterable):
        return list(value)
    raise TypeError(f"a value has the type {type(value).__name__}")


def decode_object(body: bytes) -> dict[str, Any]:
    document = json.loads(body)
    if not isinstance(document, dict):
        raise ValueError("expected a JSON object")
    return document


def segment(text: str) -> str:
    """Encodes an ID or a name as one segment of a path."""
    if not isinstance(text, str) or not text:
        raise InvalidArgument(f"expected a non-empty string, not {text!r}")
    # A URL parser would resolve the segments `.` and `..`.
    return quote(text, safe="").replace(".", "%2E")


def field_list(fields: Iterable[str] | None) -> str | None:
    return None if fields is None else ",".join(listed(fields))


def present(**values: Any) -> dict[str, Any]:
    """Returns the parameters that have a value."""
    return {name: value for name, value in values.items() if value is not None}
