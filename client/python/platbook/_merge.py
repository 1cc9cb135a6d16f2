"""Changes some fields in the JSON of a listing. Performs no I/O.

The other fields keep their text. Decoding and encoding them would round long decimals, and keep
only the last of two display flags with the same name.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from ._json import encode

DECODER = json.JSONDecoder()
SEPARATOR = re.compile(r"\s*[{:,]?\s*")


def merge(body: bytes, fields: Mapping[str, Any], remove: Collection[str]) -> bytes | None:
    """Returns the changed listing, or `None` if it has these values already."""
    changes = dict(_members(encode(fields).decode()))
    before = list(_members(body.decode()))
    after = [(name, changes.get(name, text)) for name, text in before if name not in remove]
    stored = {name for name, _ in before}
    after += [(name, text) for name, text in changes.items() if name not in stored]
    return None if after == before else ("{" + ",".join(text for _, text in after) + "}").encode()


def _members(text: str) -> Iterator[tuple[str, str]]:
    """Yields the name and the text of each member of a valid object."""
    at = _skip(text, 0)
    while text[at] != "}":
        name, name_end = DECODER.raw_decode(text, at)
        start = _skip(text, name_end)
        _, end = DECODER.raw_decode(text, start)
        yield name, f"{text[at:name_end]}:{text[start:end]}"
        at = _skip(text, end)


def _skip(text: str, at: int) -> int:
    found = SEPARATOR.match(text, at)
    return found.end() if found else at
