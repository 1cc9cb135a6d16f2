"""Keeps a write from losing data by accident.

A mark on the results of a read would not survive `{**row}`, a join or a CSV file. A record is
therefore compared with the stored listing if it may be only a part of it, or outdated:

- A row of a frame, or a record of a listing that this client has read into one.
- The public projection or a summary, which is recognized by its computed fields.
- A record with one of the `fields` that this client has read.

It is refused if it comes from a projection, lifts an opt-out, or undoes another writer's change.
Any other loss may be deliberate, and gets a warning. Any other record is written without a read.
"""

import inspect
import re
import traceback
import warnings
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from itertools import takewhile
from typing import Any

from . import _reads
from ._errors import (
    AccessDenied,
    InvalidArgument,
    PlatbookError,
    StaleRow,
    StaleUndo,
    WouldEraseFields,
    field_names,
)
from ._history import Frame, History, Selection
from ._json import Listing, decode_object, encode
from ._opt_outs import is_opt_out
from ._origins import changed_fields, is_same
from ._rows import ID_FIELD, Row
from ._transport import Transport
from ._values import is_missing

ID_BYTES_MAX = 255
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
SUMMARY_VALUES = ("price", "status", "type", "beds", "baths", "area", "lat", "lon")


@dataclass(frozen=True)
class Loss:
    """What a write loses, possibly on purpose."""

    effect: str
    """Continues "writing ID", and is followed by the fields."""
    fields: Sequence[str] = ()
    remedy: str | None = None
    """Replaces the usual advice."""


RESTORES = Loss("undoes this client's delete", remedy='use put with only_if="absent" if intended')
MAY_RESTORE = Loss(
    "follows this client's delete, and its `sent` or `only_if` may leave it deleted",
    remedy='use put with only_if="absent" to restore it',
)


@dataclass(frozen=True)
class Comparison:
    position: int
    """The position among the writes that were compared."""
    refusal: InvalidArgument | None
    is_unchanged: bool
    """Whether the record is a row that equals the stored listing."""
    changed: list[str] | None
    """The fields that the record changes, if its listing is stored and in a recent frame."""
    restores: bool
    """Whether the record undoes a delete, and must be written on the condition `"absent"`.

    The store would otherwise ignore a listing that was last modified before its delete.
    """


def compare(
    router: Transport,
    history: History,
    writes: Sequence[tuple[str | None, Mapping[str, Any]]],
    id_field: str = ID_FIELD,
    ordered: Container[int] = (),
) -> list[Comparison]:
    """Compares those pairs of an ID and a record that need it, and issues the warnings.

    `ordered` has the positions of the writes whose send time or condition the caller has chosen.
    """
    cluster = cache(partial(_reads.cluster, router))
    selections = list(history.selections.copy())
    doubtful = {}
    for position, (key, record) in enumerate(writes):
        if not history.frames_with(key) and not _may_be_part(record, selections):
            continue
        if key is None:
            _issue(f"cannot check the write: {missing_id(record, id_field)}")
        # The router rejects the write of an invalid ID, but would fail the read of all others.
        elif len(key.encode()) <= ID_BYTES_MAX and not CONTROL.search(key):
            doubtful[position] = key
    comparisons = []
    losses = []
    for position, key, stored in _stored(router, doubtful):
        record = writes[position][1]
        findings = _findings(history, selections, key, record, stored, cluster)
        if position in ordered:
            findings = [MAY_RESTORE if one is RESTORES else one for one in findings]
        refusal = next((one for one in findings if isinstance(one, InvalidArgument)), None)
        is_unchanged = False
        if stored and isinstance(record, Row) and refusal is None:
            is_unchanged = is_same(record, stored, id_field)
        changed = None
        if stored is not None and history.frames_with(key):
            changed = changed_fields(stored, record)
        restores = refusal is None and RESTORES in findings
        comparisons.append(Comparison(position, refusal, is_unchanged, changed, restores))
        if refusal is None and not is_unchanged:
            losses += [(key, one) for one in findings if isinstance(one, Loss)]
    warn(losses, "pass replace=True if this is intended")
    return comparisons


def missing_id(record: object, id_field: str) -> str:
    """Explains why a record has no ID."""
    origin = record.origin if isinstance(record, Row) else None
    if origin is not None and origin.is_summary:
        return "the frame has summaries, whose IDs are in the column `id`"
    if origin is not None and origin.fields is not None and id_field not in origin.fields:
        cause = f"the frame was read with `fields` that do not include {id_field}"
        return f"{cause}; read that field too, and merge the rows with update_many"
    return f"expected a record with an ID in {id_field}; add it, or name its field in `id_field`"


def before_deletes(
    router: Transport, history: History, keys: Iterable[str]
) -> dict[str, Listing | None]:
    """Reads those of the listings that a frame could restore after their delete."""
    wanted = [key for key in keys if history.can_restore(key)]
    # A failed read must not prevent a delete. It only makes the client refuse the undo.
    with suppress(PlatbookError):
        return dict(zip(wanted, _reads.get_many(router, wanted, None), strict=True))
    return {}


def _stored(router: Transport, keys: dict[int, str]) -> Iterator[tuple[int, str, Listing | None]]:
    """Yields each position and ID with the stored listing."""
    pairs = list(keys.items())
    try:
        for start in range(0, len(pairs), _reads.IDS_MAX):
            chunk = pairs[start : start + _reads.IDS_MAX]
            found = _reads.get_many(router, [key for _, key in chunk], None)
            for (position, key), stored in zip(chunk, found, strict=True):
                yield position, key, stored
    except AccessDenied as error:
        if error.status != 403:
            raise
        # A loader needs no permission but `ingest`.
        _issue(
            "cannot check whether the write erases stored fields, because the client lacks the"
            " `read` permission; pass replace=True if the listings are whole"
        )


def _findings(
    history: History,
    selections: list[Selection],
    key: str,
    record: Mapping[str, Any],
    stored: Listing | None,
    cluster: Callable[[], str],
) -> list[InvalidArgument | Loss]:
    if stored is None and isinstance(record, Row) and record.origin is not None:
        removed = history.frame(record.origin).deleted.get(key)
        if removed is not None:
            # The row must pass as if the listing still existed, and keep all of its opt-outs.
            findings = _findings(history, selections, key, record, removed, cluster)
            lost = [name for name in _opt_outs(removed) if not is_opt_out(name, record.get(name))]
            for one in findings:
                lost += one.fields if isinstance(one, StaleRow | WouldEraseFields) else []
            return [StaleUndo(key, [*dict.fromkeys(lost)])] if lost else [RESTORES, *findings]
    erasure = _erased(key, record, stored, selections) if stored else None
    undoing: StaleRow | Loss | None = None
    if isinstance(record, Row) and record.origin is not None:
        undoing = stale(history.frame(record.origin), key, record, stored, cluster)
    else:
        _warn_if_derived(key, record, stored, history.frames_with(key), erasure)
    # The frame has no column for a field that another writer has added.
    if isinstance(undoing, StaleRow) and isinstance(erasure, Loss):
        if not set(undoing.fields).isdisjoint(erasure.fields):
            return [WouldEraseFields(key, list(erasure.fields))]
    emptied = _emptied_opt_outs(record, stored or {})
    lifting = Loss("lifts the opt-out", emptied) if emptied else None
    return [one for one in (erasure, undoing, lifting) if one is not None]


def _opt_outs(stored: Listing) -> list[str]:
    return [name for name, value in stored.items() if is_opt_out(name, value)]


def _emptied_opt_outs(record: Mapping[str, Any], stored: Listing) -> list[str]:
    """Returns the opt-outs for which `record` has an empty cell, a null or blank text."""
    named = {*record, *(record.columns if isinstance(record, Row) else ())}
    emptied = {name: stored[name] for name in stored if name in named and _is_blank(record, name)}
    return _opt_outs(emptied)


def _is_blank(record: Mapping[str, Any], name: str) -> bool:
    value = record.get(name)
    return not value.strip() if isinstance(value, str) else value is None or is_missing(value)


def stale(
    frame: Frame,
    key: str,
    record: Mapping[str, Any],
    stored: Listing | None,
    cluster: Callable[[], str],
) -> StaleRow | Loss | None:
    """Finds the changes since the read that `record` would undo, in the cluster that was read."""
    origin = frame.origin
    if key not in origin.cells:
        return None
    fields = [] if stored is None else origin.undone(key, record, stored)
    if (stored is not None and not fields) or origin.cluster != cluster():
        return None
    if stored is None:
        return StaleRow(key, [])
    kept = [
        name
        for name in fields
        if not frame.has_written(key, name, stored.get(name)) or is_opt_out(name, stored.get(name))
    ]
    return StaleRow(key, kept) if kept else Loss("undoes this client's change to", fields)


def _warn_if_derived(
    key: str,
    record: Mapping[str, Any],
    stored: Listing | None,
    frames: list[Frame],
    erasure: WouldEraseFields | Loss | None,
) -> None:
    """Only warns, because a provider's new version can look like a record from an earlier frame."""
    if not frames or isinstance(erasure, WouldEraseFields):
        return
    if stored is None:
        effect = "undoes a later delete, unless the listing was last modified before that"
    elif erasure is None and not isinstance(record, Row) and (lost := _lacking(record, stored)):
        effect = f"erases {', '.join(lost)}"
    elif undone := {name for one in frames for name in one.origin.undone(key, record, stored)}:
        effect = f"undoes a later change to {', '.join(sorted(undone))}"
    else:
        return
    remedy = "pass the frame itself, or replace=True if this is intended"
    _issue(f"{key} was read into a frame, and this write {effect}; {remedy}")


def warn(losses: Sequence[tuple[str, Loss]], remedy: str) -> None:
    """Issues one warning for each effect, because a column is missing in all rows of a frame."""
    for effect in dict.fromkeys(loss.effect for _, loss in losses):
        alike = [(key, loss) for key, loss in losses if loss.effect == effect]
        others = f" and {len(alike) - 1} more" if len(alike) > 1 else ""
        fields = field_names([*dict.fromkeys(name for _, loss in alike for name in loss.fields)])
        text = f"writing {alike[0][0]}{others} {effect} {fields}".rstrip()
        _issue(f"{text}; {alike[0][1].remedy or remedy}")


def _issue(text: str) -> None:
    """Issues a warning that names the caller's line, and not one of this package."""
    stack = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    inside = takewhile(lambda frame: frame.f_globals.get("__package__") == __package__, stack)
    warnings.warn(text, stacklevel=len(list(inside)) + 1)


def _may_be_part(record: Mapping[str, Any], selections: list[Selection]) -> bool:
    is_selected = any(name in record for one in selections for name in one.names)
    return is_selected or isinstance(record, Row) or is_computed(record) or _is_summary(record, {})


def _is_summary(record: Mapping[str, Any], stored: Listing) -> bool:
    """Recognizes a summary whose `id` was renamed, by computed names that are not stored."""
    added = record.keys() - stored.keys()
    has_revision = "revision" in added and str(record["revision"]).isdigit()
    return has_revision and not added.isdisjoint(SUMMARY_VALUES)


def is_computed(record: Mapping[str, Any]) -> bool:
    """Returns whether a record has the form of the public projection or of a summary."""
    price = record.get("Price")
    return (
        (isinstance(price, Mapping) and {"amount", "label", "text"} <= price.keys())
        or {"Address", "Features", "Market"} <= record.keys()
        or {"id", "revision"} <= record.keys()
    )


def _lacking(record: Mapping[str, Any], stored: Listing) -> list[str]:
    return [name for name, value in stored.items() if value is not None and name not in record]


def _erased(
    key: str, record: Mapping[str, Any], stored: Listing, selections: list[Selection]
) -> WouldEraseFields | Loss | None:
    """Finds the stored fields that `record` may lack only because it is a part of the listing."""
    lost = _lacking(record, stored)
    if not lost:
        return None
    # A source may use the same names as the computed forms.
    if (is_computed(record) and not is_computed(stored)) or _is_summary(record, stored):
        return WouldEraseFields(key, lost)
    absent = []
    if isinstance(record, Row):
        # An empty cell erases its field on purpose, but a missing column says nothing.
        columns = set(record.columns)
        absent = [name for name in lost if name not in columns]
        selected = None if record.origin is None else record.origin.fields
        if selected is not None and not selected.issuperset(absent):
            return WouldEraseFields(key, absent)
    doubtful = absent
    for selection in _matching(key, record, stored, selections):
        unread = [name for name in lost if name not in selection.names]
        if unread and selection.includes(key, stored):
            return WouldEraseFields(key, absent or unread)
        doubtful = doubtful or unread
    if not doubtful:
        return None
    # In a record that is incomplete anyway, an empty cell may be the padding of a `concat`.
    lifted = _opt_outs({name: stored[name] for name in doubtful})
    lifted += _emptied_opt_outs(record, stored)
    if lifted:
        return WouldEraseFields(key, [*dict.fromkeys(lifted + doubtful)])
    return Loss("erases", doubtful)


def _matching(
    key: str, record: Mapping[str, Any], stored: Listing, selections: list[Selection]
) -> list[Selection]:
    """Returns the selections beyond which `record` repeats nothing of the stored listing."""
    # A caller knows the ID and the ZIP that it has asked for, without reading them.
    repeated = {
        name
        for name, value in decode_object(encode(record)).items()
        if value is not None and stored.get(name) == value
        if str(value) != key and name != "PostalCode"
    }
    return [one for one in selections if repeated <= one.names and not one.names.isdisjoint(record)]
