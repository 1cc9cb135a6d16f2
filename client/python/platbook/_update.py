"""Changes some fields of stored listings.

The store accepts only whole listings. An update reads one, merges the fields, and writes the result
on the condition that the revision is the same, so it never undoes a write to another field.
"""

import time
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

import httpx

from . import _reads, _values, _write
from ._bulk import BulkError, BulkFailure, BulkReport, Update, count_failure, id_in
from ._errors import (
    AccessDenied,
    InvalidArgument,
    PlatbookError,
    PreconditionFailed,
    Refused,
    Unavailable,
)
from ._history import History
from ._json import Listing, decode_object, segment
from ._merge import merge
from ._origins import changed_fields
from ._projections import Loss, is_computed, missing_id, stale, warn
from ._retry import Failure, Retry
from ._rows import Row, record
from ._transport import Call, Transport
from ._write import Write, Written

CONCURRENT_UPDATES = 16


def update(router: Transport, history: History, change: Update, only_if: object = None) -> Written:
    key = _values.listing_id(change.id)
    fields, remove = _arguments(change)
    required = _values.plain(only_if)
    if required is not None and type(required) is not int:
        raise InvalidArgument(f"only_if: {only_if!r} is not a revision")
    row = record(change.fields)
    origin = row.origin if isinstance(row, Row) else None
    retry = Retry(router.deadline_s)
    while True:
        body, stored, revision = router.read(Call("GET", f"/v1/listings/{segment(key)}"), _parse)
        if required not in (None, revision):
            detail = f"listing {key} has revision {revision}, not {required}"
            problem = {"code": "precondition_failed", "detail": detail, "revision": str(revision)}
            raise PreconditionFailed(412, problem)
        is_summary = origin is not None and origin.is_summary and "revision" in fields
        if (is_computed(fields) or is_summary) and not is_computed(stored):
            raise InvalidArgument(
                f"the computed values of a search result or summary would overwrite those of {key};"
                " pass only the fields that you have changed"
            )
        if origin is not None:
            named = {name: value for name, value in stored.items() if name in fields}
            found = stale(history.frame(origin), key, fields, named, lambda: _reads.cluster(router))
            if isinstance(found, Loss):
                warn([(key, found)], "pass only the columns that you have changed")
            elif found is not None:
                raise found
        merged = merge(body, fields, remove)
        if merged is None:
            return Written("unchanged", revision)
        write = replace(Write.create(key, {}, only_if=revision), body=merged)
        try:
            written = _write.send(router, write)
        except PreconditionFailed as conflict:
            # A conflict after a lost response is an `UnknownOutcome`, so this write had no effect.
            if required is not None:
                raise
            delay_s = retry.delay_s(Failure(conflict, in_doubt=False))
            if delay_s is None:
                raise Unavailable(f"listing {key} changed during every attempt") from conflict
            time.sleep(delay_s)
        else:
            history.note_put(key, merged, changed_fields(stored, decode_object(merged)))
            return written


def _arguments(change: Update) -> tuple[Listing, set[str]]:
    given = record(change.fields)
    if not isinstance(given, Mapping):
        raise InvalidArgument(f"expected a mapping of fields, not {type(given).__name__}")
    fields = {name: value for name, value in given.items() if not _values.is_missing(value)}
    remove = set(_values.listed(change.remove))
    if both := remove.intersection(fields):
        raise InvalidArgument(f"cannot both set and remove {min(both)}")
    return fields, remove


def _parse(body: bytes, headers: httpx.Headers) -> tuple[bytes, Listing, int]:
    return body, decode_object(body), int(headers["Platbook-Revision"])


def update_many(
    router: Transport, history: History, rows: Iterable[Any], id_field: str
) -> BulkReport:
    def attempt(change: Update) -> Written | PlatbookError:
        if not change.id:
            return InvalidArgument(missing_id(change.fields, id_field))
        try:
            return update(router, history, change)
        except PlatbookError as error:
            return error

    report = BulkReport()
    with ThreadPoolExecutor(CONCURRENT_UPDATES) as threads:
        for batch in _batches(rows, id_field):
            for index, result in zip(batch, threads.map(attempt, batch.values()), strict=True):
                if isinstance(result, Written):
                    report.outcomes[result.outcome] += 1
                    continue
                is_rejection = _concerns_one_listing(result)
                count_failure(report, BulkFailure(index, batch[index], result), is_rejection)
                if not is_rejection:
                    report.stopped_at = max(batch) + 1
            if report.stopped_at is not None:
                break
    if report.failures:
        raise BulkError(report)
    return report


def _concerns_one_listing(error: PlatbookError) -> bool:
    if isinstance(error, Refused):
        return error.status < 500 and not isinstance(error, AccessDenied)
    return isinstance(error, InvalidArgument) or isinstance(error.__cause__, PreconditionFailed)


def _batches(rows: Iterable[Any], id_field: str) -> Iterator[dict[int, Update]]:
    """Cuts the input. A batch runs concurrently, so a repeated ID must start the next one."""
    batch: dict[int, Update] = {}
    for index, row in enumerate(rows):
        change = _change(row, id_field)
        if len(batch) == CONCURRENT_UPDATES or any(one.id == change.id for one in batch.values()):
            yield batch
            batch = {}
        batch[index] = change
    if batch:
        yield batch


def _change(row: Any, id_field: str) -> Update:
    """Returns an update with a textual ID, which is empty if the row has no valid one."""
    if isinstance(row, Update):
        return replace(row, id=id_in({id_field: row.id}, id_field) or "")
    if not isinstance(row, Mapping):
        return Update("", row)
    # A summary is recognized by its `id`. Elsewhere, an ID that became a number must not be stored.
    omitted = None if is_computed(row) else id_field
    fields = {name: value for name, value in row.items() if name != omitted}
    if isinstance(row, Row):
        fields = Row(fields.items(), row.columns, row.origin)
    return Update(id_in(row, id_field) or "", fields)
