"""Reads the history and the positions in a resume token. The client never builds a token.

The format is that of `protocol/src/token.rs`. The router verifies the checksum.
"""

import base64
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

VERSION = 1
FOLLOW = 1
CATCH_UP = 3


@dataclass(frozen=True)
class Position:
    history: str
    """The cluster and its incarnation. Revisions are comparable only within one history."""
    followed: dict[int, int]
    """The last change that was delivered, for each shard that is past its snapshot."""
    reached: dict[int, int]
    """The same for every shard, counting the changes that an unfinished snapshot includes."""


def history_name(cluster: int, incarnation: int) -> str:
    return f"{cluster:032x}-{incarnation}"


def decode(token: str) -> Position:
    """Raises `ValueError` if the token is malformed or has another version."""
    # The eras and the seal of a group follow the first dot.
    data = base64.urlsafe_b64decode(token.partition(".")[0] + "==")
    if len(data) < 17 or data[0] != VERSION:
        raise ValueError("not a resume token that this client supports")
    rest = iter(data[17:])
    history = history_name(int.from_bytes(data[1:17], "little"), _varint(rest))
    _varint(rest)  # The epoch of the shard map.
    followed = {}
    reached = {}
    shard = -1
    for _ in range(_varint(rest)):
        shard += 1 + _varint(rest)
        phase = _varint(rest)
        if phase == CATCH_UP:
            _varint(rest)
        seq = reached[shard] = _varint(rest)
        if phase == FOLLOW:
            followed[shard] = seq
        else:
            bytes(islice(rest, min(_varint(rest), len(data))))  # The cursor of the snapshot.
    return Position(history, followed, reached)


def cluster_of(token: str) -> str:
    return decode(token).history.partition("-")[0]


def has_eras(token: str) -> bool:
    """Returns whether the store can tell that it has lost the changes of `token`."""
    return ".~" in token


def _varint(rest: Iterator[int]) -> int:
    value = 0
    for index, byte in enumerate(rest):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value
    raise ValueError("the resume token is truncated")
