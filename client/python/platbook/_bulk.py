"""Writes many listings in bounded batches, and tracks the outcome of each."""

import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any

from . import _values, _write
from ._errors import (
    AccessDenied,
    InvalidArgument,
    PlatbookError,
    Refused,
    Unavailable,
    UnknownOutcome,
)
from ._history import History
from ._json import Listing, decode_object, encode
from ._projections import before_deletes, compare
from ._retry import OUTCOMES, TEMPORARY_CODES, UNKNOWN_CODES, Failure, Retry
from ._rows import Fields, Row, as_dict, record
from ._transport import NDJSON, Call, Transport
from ._write import CLOCK, Write

BATCH_MESSAGES = 1_000
BATCH_BYTES = 4 << 20
# A larger message would make the router refuse its whole batch.
MESSAGE_BYTES_MAX = 32 << 20
# Beyond this, only failures that end the call or have an unknown outcome are listed.
REJECTIONS_LISTED_MAX = 1_000
NAMES_CACHED_MAX = 4_096


@dataclass(frozen=True)
class Upsert:
    """Creates or replaces a listing. `sent` is in Unix milliseconds, and defaults to now."""

    listing: Mapping[str, Any] = field(repr=False)
    sent: int | None = None


@dataclass(frozen=True)
class Delete:
    """Deletes a listing. `sent` is in Unix milliseconds, and defaults to now."""

    id: str
    sent: int | None = None


@dataclass(frozen=True)
class Update:
    """Sets and removes fields of a stored listing, in `Client.update_many`."""

    id: _values.Key
    fields: Fields = field(repr=False)
    remove: Iterable[str] = ()


@dataclass(frozen=True)
class BulkFailure:
    """A message that is not known to have been processed."""

    index: int
    """The position in the input, from 0."""
    message: Any
    """The `Upsert` or `Delete`, with the send time that makes a retry safe, or the `Update`."""
    error: PlatbookError


@dataclass
class BulkReport:
    """The outcome of `Client.write_many` or `Client.update_many`."""

    outcomes: Counter[str] = field(default_factory=Counter)
    """The number of durable messages by outcome, such as `applied`."""
    warnings: Counter[str] = field(default_factory=Counter)
    """The number of values that were stored but not understood, by kind."""
    failed: int = 0
    """The number of messages that had no effect."""
    unknown: int = 0
    """The number of messages that may have been applied."""
    failures: list[BulkFailure] = field(default_factory=list, repr=False)
    stopped_at: int | None = None
    """If the call gave up, the position in the input from which nothing was sent."""


class BulkError(PlatbookError):
    """Some messages of a bulk write failed or have an unknown outcome. The others are durable."""

    def __init__(self, report: BulkReport) -> None:
        super().__init__(report)
        self.report = report

    def __str__(self) -> str:
        report = self.report
        first = report.failures[0]
        rest = "" if report.stopped_at is None else f", none sent from {report.stopped_at} on"
        counts = f"{report.outcomes.total()} done, {report.failed} failed, {report.unknown} unknown"
        return f"{counts}{rest}; message {first.index}: {first.error}"


@dataclass
class _Line:
    index: int
    message: Upsert | Delete
    id: str | None
    text: bytes | InvalidArgument
    in_doubt: bool = False
    is_unchanged: bool = False
    has_failed: bool = False
    restores: bool = False
    changed: list[str] | None = None
    """The fields that the line changes, if they are known."""


@dataclass(frozen=True)
class _Response:
    outcomes: Counter[str]
    warnings: Counter[str]
    unfinished: dict[int, Failure]
    """The failure of each message that is not done, by its position in the request."""


def write_many(
    router: Transport, history: History, messages: Iterable[Any], id_field: str, is_checked: bool
) -> BulkReport:
    report = BulkReport()
    for batch in _batches(messages, id_field):
        # The time precedes the reads, so that a write which they miss is the newer.
        sent = CLOCK.next_ms()
        deletes = (one.id for one in batch if one.id and isinstance(one.message, Delete))
        before = before_deletes(router, history, deletes)
        stale = report.outcomes["stale"]
        can_continue = _send(router, batch, report, history if is_checked else None, id_field, sent)
        # The response does not say which messages were stale, so any delete may have been.
        _note(history, batch, before if report.outcomes["stale"] == stale else {})
        if not can_continue:
            report.stopped_at = batch[-1].index + 1
            break
    if report.failures:
        raise BulkError(report)
    return report


def _note(history: History, batch: list[_Line], before: Mapping[str, Listing | None]) -> None:
    for line in batch:
        if line.id is None or line.has_failed or not history.frames_with(line.id):
            continue
        if isinstance(line.message, Delete):
            history.note_delete(line.id, before)
        else:
            history.note_put(line.id, encode(line.message.listing), line.changed)


def _batches(
    messages: Iterable[Mapping[str, Any] | Upsert | Delete], id_field: str
) -> Iterator[list[_Line]]:
    """Cuts the input. A batch has one send time, so a repeated ID must start the next one."""
    batch: list[_Line] = []
    ids: set[str] = set()
    size = 0
    for index, item in enumerate(messages):
        message = item if isinstance(item, Upsert | Delete) else Upsert(item)
        if isinstance(item, Upsert) and (row := record(item.listing)) is not item.listing:
            message = replace(item, listing=row)
        listing_id = _id_of(message, id_field)
        if listing_id in ids or len(batch) == BATCH_MESSAGES or size >= BATCH_BYTES:
            yield batch
            batch = []
            ids.clear()
            size = 0
        line = _Line(index, message, listing_id, _encode(message))
        batch.append(line)
        size += len(line.text) if isinstance(line.text, bytes) else 0
        if listing_id is not None:
            ids.add(listing_id)
    if batch:
        yield batch


def _id_of(message: Upsert | Delete, id_field: str) -> str | None:
    if isinstance(message, Delete):
        return id_in({id_field: message.id}, id_field)
    return id_in(message.listing, id_field) if isinstance(message.listing, Mapping) else None


def id_in(listing: Mapping[str, Any], id_field: str) -> str | None:
    """Finds the ID as the router does, for which `listing_key` is `ListingKey`."""
    value = listing.get(id_field)
    if value is None:
        wanted = _folded(id_field)
        value = next((listing[name] for name in listing if _folded(name) == wanted), None)
    try:
        return _values.listing_id(value)
    except InvalidArgument:
        return None


@lru_cache(maxsize=NAMES_CACHED_MAX)
def _folded(name: object) -> str:
    return re.sub(r"[ _.?-]", "", str(name)).lower()


def _encode(message: Upsert | Delete) -> bytes | InvalidArgument:
    document: dict[str, Any] = {}
    try:
        if message.sent is not None:
            document["sent"] = _values.unix_ms("sent", message.sent)
        if isinstance(message, Delete):
            document |= {"op": "delete", "id": _values.whole(message.id)}
        elif isinstance(message.listing, Mapping):
            document |= {"op": "upsert", "listing": message.listing}
        else:
            return InvalidArgument(f"expected a listing, not {type(message.listing).__name__}")
        text = encode(document) + b"\n"
    except InvalidArgument as error:
        return error
    if len(text) > MESSAGE_BYTES_MAX:
        return InvalidArgument(f"the listing has {len(text)} bytes, and the store accepts 1 MiB")
    return text


def _compare(
    router: Transport, history: History, batch: list[_Line], id_field: str
) -> PlatbookError | None:
    """Marks the lines that are not to be sent. Returns the error if the store cannot be read."""
    upserts = [
        (line, line.message.listing)
        for line in batch
        if isinstance(line.message, Upsert) and isinstance(line.text, bytes)
    ]
    try:
        writes = [(line.id, one) for line, one in upserts]
        ordered = {at for at, (line, _) in enumerate(upserts) if line.message.sent is not None}
        for comparison in compare(router, history, writes, id_field, ordered):
            line = upserts[comparison.position][0]
            line.restores = comparison.restores
            line.changed = comparison.changed
            if comparison.refusal is not None:
                line.text = comparison.refusal
            # The store must learn of an explicit send time, to order other writes by it.
            line.is_unchanged = comparison.is_unchanged and line.message.sent is None
    except PlatbookError as error:
        return error
    return None


def _send(
    router: Transport,
    batch: list[_Line],
    report: BulkReport,
    history: History | None,
    id_field: str,
    sent: int,
) -> bool:
    """Sends a batch until every message has an outcome. Returns false if the call must stop."""
    outage = None if history is None else _compare(router, history, batch, id_field)
    headers = {"Content-Type": NDJSON, "Platbook-Sent": str(sent)}
    if history is None:
        headers["Prefer"] = "replace"
    lines = []
    for line in batch:
        if line.restores:
            outage = _restore(router, line, report, outage)
            continue
        if line.message.sent is None:
            line.message = replace(line.message, sent=sent)
        if line.is_unchanged:
            report.outcomes["unchanged"] += 1
        elif isinstance(line.text, bytes):
            lines.append(line)
        else:
            _record(report, line, line.text, is_rejection=True)
    if outage is not None:
        for line in lines:
            _record(report, line, outage, is_rejection=False)
        return False
    retry = Retry(router.deadline_s)
    while lines:
        try:
            lines, failure = _attempt(router, lines, headers, retry, report)
        except Failure as failed:
            failure = failed
            for line in lines:
                line.in_doubt |= failed.in_doubt
        if failure is None:
            break
        delay_s = retry.delay_s(failure)
        if delay_s is None:
            for line in lines:
                _record(report, line, failure.error(line.in_doubt), is_rejection=False)
            return False
        time.sleep(delay_s)
    return True


def _restore(
    router: Transport, line: _Line, report: BulkReport, outage: PlatbookError | None
) -> PlatbookError | None:
    """Undoes a delete with a conditional write. Returns the error that stops the call, if any."""
    assert line.id is not None and isinstance(line.message, Upsert)
    if outage is not None:
        _record(report, line, outage, is_rejection=False)
        return outage
    try:
        written = _write.send(router, Write.create(line.id, line.message.listing, only_if="absent"))
    except PlatbookError as error:
        is_refused = isinstance(error, Refused) and error.status < 500
        is_rejection = is_refused and not isinstance(error, AccessDenied)
        _record(report, line, error, is_rejection=is_rejection)
        if isinstance(error, UnknownOutcome):
            # The messages that follow are not sent, so their outcome is known.
            return Unavailable(f"not sent after the write of {line.id} failed")
        return None if is_rejection else error
    report.outcomes[written.outcome] += 1
    return None


def _attempt(
    router: Transport, lines: list[_Line], headers: dict[str, str], retry: Retry, report: BulkReport
) -> tuple[list[_Line], Failure | None]:
    """Returns the lines to send again, and the reason for the last of them."""
    body = b"".join(line.text for line in lines if isinstance(line.text, bytes))
    call = Call("POST", "/v1/listings", headers=headers, body=body)
    response = router.attempt(call, lambda body, _: _parse(body, len(lines)), retry)
    report.outcomes += response.outcomes
    report.warnings += response.warnings
    again = []
    reason = None
    for position, failure in sorted(response.unfinished.items()):
        line = lines[position]
        line.in_doubt |= failure.in_doubt
        if failure.is_final:
            _record(report, line, failure.error(line.in_doubt), is_rejection=True)
        else:
            again.append(line)
            reason = failure
    return again, reason


def _parse(body: bytes, count: int) -> _Response:
    document = decode_object(body)
    unfinished = {}
    for number in document.get("busy", []):
        # The message is recorded and may be visible already.
        busy = PlatbookError("a newer write to the listing is unfinished")
        unfinished[number - 1] = Failure(busy, in_doubt=True)
    for rejection in document.get("rejected", []):
        error = Refused(0, rejection)
        in_doubt = error.code in UNKNOWN_CODES
        is_final = not in_doubt and error.code not in TEMPORARY_CODES
        unfinished[rejection["line"] - 1] = Failure(error, in_doubt=in_doubt, is_final=is_final)
    outcomes = Counter({name: int(document.get(name, 0)) for name in OUTCOMES})
    # A proxy may return any body with a success status.
    if outcomes.total() + len(unfinished) != count or any(not 0 <= at < count for at in unfinished):
        raise ValueError("the response does not account for every message")
    return _Response(outcomes, Counter(document.get("warnings", {})), unfinished)


def _record(report: BulkReport, line: _Line, error: PlatbookError, *, is_rejection: bool) -> None:
    line.has_failed = True
    message = line.message
    if isinstance(message, Upsert) and isinstance(message.listing, Row):
        message = replace(message, listing=as_dict(message.listing))
    count_failure(report, BulkFailure(line.index, message, error), is_rejection)


def count_failure(report: BulkReport, failure: BulkFailure, is_rejection: bool) -> None:
    is_unknown = isinstance(failure.error, UnknownOutcome)
    if is_unknown:
        report.unknown += 1
    else:
        report.failed += 1
    if is_unknown or not is_rejection or len(report.failures) < REJECTIONS_LISTED_MAX:
        report.failures.append(failure)
