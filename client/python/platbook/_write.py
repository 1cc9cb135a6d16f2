"""An idempotent write to one listing."""

import os
import secrets
import threading
import time
from dataclasses import dataclass, field, replace
from typing import Literal, Self, SupportsIndex

from . import _values
from ._errors import InvalidArgument, UnknownOutcome
from ._json import decode_object, encode, segment
from ._rows import Fields, record
from ._transport import JSON, Call, Transport
from ._values import Key, Time

Condition = SupportsIndex | Literal["present", "absent"]
"""The revision that a listing must have, or whether it must exist."""

# A larger step back is a correction of the clock, which later writes must follow.
CLOCK_LEAD_MS_MAX = 10_000


class Clock:
    """Issues send times that increase strictly, because the store cannot order equal ones."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last_ms = 0

    def after_fork(self) -> None:
        """Replaces the lock, which a thread of the parent may have held."""
        self._lock = threading.Lock()

    def next_ms(self) -> int:
        with self._lock:
            now_ms = time.time_ns() // 1_000_000
            is_repeated = 0 <= self._last_ms - now_ms < CLOCK_LEAD_MS_MAX
            self._last_ms = self._last_ms + 1 if is_repeated else now_ms
            return self._last_ms


CLOCK = Clock()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=CLOCK.after_fork)


@dataclass(frozen=True)
class Written:
    """The durable result of a write."""

    outcome: Literal["applied", "unchanged", "duplicate", "stale", "suspect"]
    revision: int | None


@dataclass(frozen=True)
class Write:
    """A write that is applied at most once, however often it is passed to `Client.send`."""

    id: str
    body: bytes | None = field(repr=False)
    """The JSON of the listing, or `None` for a delete."""
    sent: int
    """The time of the first attempt, in Unix milliseconds."""
    condition: Condition | None = None
    nonce: int | None = None
    """Tells a conditional write from an identical one of another client."""
    in_doubt: bool = False
    """Whether an earlier call may have applied the write."""

    @classmethod
    def create(
        cls,
        listing_id: Key,
        listing: "Fields | None",
        *,
        only_if: Condition | None = None,
        sent: Time | None = None,
    ) -> Self:
        """Creates a put, or a delete if `listing` is `None`.

        Equal writes with the same explicit `sent` count as retries of one write.
        """
        key = _values.listing_id(listing_id)
        body = None if listing is None else encode(record(listing))
        condition = _values.plain(only_if)
        if sent is not None:
            return cls(key, body, _values.unix_ms("sent", sent), condition)
        return cls(key, body, CLOCK.next_ms(), condition, secrets.randbits(64))


def send(router: Transport, write: Write) -> Written:
    headers = {**JSON, "Platbook-Sent": str(write.sent), **_condition_header(write.condition)}
    if write.condition is not None and write.nonce is not None:
        headers["Platbook-Write-Id"] = str(write.nonce)
    method = "DELETE" if write.body is None else "PUT"
    call = Call(method, f"/v1/listings/{segment(write.id)}", headers=headers, body=write.body)
    try:
        return router.write(call, lambda body, _: _written(body), write.in_doubt)
    except UnknownOutcome as error:
        error.write = replace(write, in_doubt=True)
        raise


def _condition_header(condition: Condition | None) -> dict[str, str]:
    if condition is None:
        return {}
    if _values.is_missing(condition):
        raise InvalidArgument("only_if: the revision is missing")
    if condition == "present":
        return {"If-Match": "*"}
    if condition == "absent":
        return {"If-None-Match": "*"}
    if type(condition) is not int:
        raise InvalidArgument(f"only_if: {condition!r} is not a revision, 'present' or 'absent'")
    return {"If-Match": f'"{condition}"'}


def _written(body: bytes) -> Written:
    document = decode_object(body)
    revision = document.get("revision")
    return Written(document["outcome"], None if revision is None else int(revision))
