"""The entry point of the library."""

import dataclasses
import datetime
import os
import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from typing import (
    TYPE_CHECKING,
    Any,
    Literal,
    Self,
    SupportsFloat,
    SupportsIndex,
    TypedDict,
    Unpack,
)

from . import _bulk, _changes, _export, _reads, _services, _settings, _update, _values, _write
from ._bulk import BulkReport, Delete, Update, Upsert
from ._changes import Batch
from ._connections import Connections
from ._errors import BrokenStream, InvalidArgument
from ._frames import identified, to_frame
from ._group import Group
from ._history import History
from ._json import Listing, field_list, present
from ._origins import ATTRIBUTE, Origin
from ._projections import before_deletes, compare
from ._reads import Versioned
from ._retry import Failure, Retry
from ._rows import ID_FIELD, Fields, record, records
from ._services import Estimate, Hit, Opportunity, SearchPage
from ._transport import Transport
from ._values import Key, Parameter, Time
from ._write import Condition, Write, Written

if TYPE_CHECKING:
    import pandas


class ZipOptions(TypedDict, total=False):
    """The filters and the projection of a ZIP read."""

    fields: Iterable[str]
    view: Literal["summary"]
    min_price: SupportsFloat
    max_price: SupportsFloat
    min_beds: SupportsFloat
    status: str
    type: str


class Client:
    """A connection to a Platbook installation, which threads and worker processes can share.

    A setting that is not passed comes from its `PLATBOOK_*` variable, then from the TOML file in
    `config` or `PLATBOOK_CONFIG`, and otherwise has the default of `platbook dev`.

    Args:
        router: One or more URLs. A call fails over to the next one.
        search: The URLs of the search service.
        comps: The URLs of the comps service.
        tls: A directory with `ca.crt`, and optionally `tls.crt` and `tls.key` for this client.
        bearer_file: A file with a bearer token, which may be renewed at any time.
        bearer_token: A fixed bearer token.
        deadline: Seconds for each call, including its retries; 10 by default.
    """

    def __init__(
        self,
        router: str | Iterable[str] | None = None,
        *,
        search: str | Iterable[str] | None = None,
        comps: str | Iterable[str] | None = None,
        tls: str | os.PathLike[str] | None = None,
        bearer_file: str | os.PathLike[str] | None = None,
        bearer_token: str | None = None,
        deadline: float | None = None,
        config: str | os.PathLike[str] | None = None,
    ) -> None:
        arguments = present(
            router=router,
            search=search,
            comps=comps,
            tls=tls,
            bearer_file=bearer_file,
            deadline_ms=None if deadline is None else deadline * 1000,
        )
        self._settings = _settings.resolve(arguments, config, bearer_token)
        self._connections = Connections(self._settings)
        self._router = Transport(self._connections, self._settings.router)
        self._services: dict[tuple[str, ...], Transport] = {}
        self._history = History()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections."""
        self._connections.close()

    def get(self, listing_id: Key, *, fields: Iterable[str] | None = None) -> Listing | None:
        """Returns a listing, or `None` if it does not exist."""
        key = _values.listing_id(listing_id)
        selected = field_list(fields)
        found = _reads.get(self._router, key, selected)
        self._history.selection(selected).add_ids([] if found is None else [key])
        return None if found is None else found.listing

    def get_versioned(self, listing_id: Key) -> Versioned | None:
        """Returns a listing with its revision, or `None` if it does not exist."""
        return _reads.get(self._router, _values.listing_id(listing_id), None)

    def get_many(
        self, ids: Iterable[Key], *, fields: Iterable[str] | None = None
    ) -> list[Listing | None]:
        """Returns any number of listings in the order of `ids`, with `None` for absent ones."""
        keys = [_values.listing_id(one) for one in _values.listed(ids)]
        selected = field_list(fields)
        found = _reads.get_many(self._router, keys, selected)
        returned = (key for key, one in zip(keys, found, strict=True) if one is not None)
        self._history.selection(selected).add_ids(returned)
        return found

    def zip(self, zip_code: Key, **options: Unpack[ZipOptions]) -> list[Listing]:
        """Returns a snapshot of a ZIP, ordered by ID. An interrupted read starts again."""
        retry = Retry(self._router.deadline_s)
        params = _zip_params(options)
        while True:
            try:
                return list(self._iter_zip(_values.zip_code(zip_code), params))
            except BrokenStream as error:
                delay_s = retry.delay_s(Failure(error, in_doubt=False))
                if delay_s is None:
                    raise
                time.sleep(delay_s)

    def iter_zip(self, zip_code: Key, **options: Unpack[ZipOptions]) -> Iterator[Listing]:
        """Streams a snapshot of a ZIP. Raises `BrokenStream` if it is interrupted."""
        return self._iter_zip(_values.zip_code(zip_code), _zip_params(options))

    def zip_frame(
        self, zip_code: Key, *, id_field: str = ID_FIELD, **options: Unpack[ZipOptions]
    ) -> "pandas.DataFrame":
        """Returns a snapshot of a ZIP as a pandas frame."""
        selected = field_list(options.get("fields"))
        if selected is not None:
            # An iterator can be read only once.
            options["fields"] = selected
        listings = self.zip(zip_code, **options)
        frame = to_frame(listings, id_field=id_field)
        if options.get("view") == "summary":
            ids = (one["id"] for one in listings)
            frame.attrs[ATTRIBUTE] = Origin.of_summaries(_reads.cluster(self._router), ids)
        else:
            found = {key: one for one in listings if (key := _bulk.id_in(one, id_field))}
            frame.attrs[ATTRIBUTE] = self._note_frame(found, selected)
        return frame

    def export(
        self, *, zips: Iterable[Key] | None = None, fields: Iterable[str] | None = None
    ) -> dict[str, Listing]:
        """Returns every listing, or those of `zips`, by ID. It needs the `follow` permission.

        The result includes every write that was acknowledged before the call. An interrupted read
        resumes. For more listings than fit in memory, use `changes(live=False)`.
        """
        selected = field_list(fields)
        found = _export.export(self._router, _zip_list(zips), selected)
        self._history.selection(selected).add_ids(found)
        return found

    def export_frame(
        self,
        *,
        zips: Iterable[Key] | None = None,
        fields: Iterable[str] | None = None,
        id_field: str = ID_FIELD,
    ) -> "pandas.DataFrame":
        """Returns the result of `export` as a pandas frame, with the IDs in `id_field`."""
        selected = field_list(fields)
        found = self.export(zips=zips, fields=selected)
        rows = (identified(one, key, id_field) for key, one in found.items())
        frame = to_frame(rows, id_field=id_field)
        frame.attrs[ATTRIBUTE] = self._note_frame(found, selected)
        return frame

    def put(
        self,
        listing_id: Key,
        listing: Fields,
        *,
        only_if: Condition | None = None,
        sent: Time | None = None,
        replace: bool = False,
    ) -> Written:
        """Creates a listing, or replaces all of its fields. `update` changes only some.

        `only_if` is the revision that the listing must have, `"present"` or `"absent"`. `sent`
        replaces the current time, in Unix milliseconds, for a change that already has one.

        Raises:
            WouldEraseFields: Unless `replace`, `listing` is a projection or lacks an opt-out.
            StaleRow: Unless `replace`, `listing` is a row that another writer has overtaken.
            PreconditionFailed: The condition did not hold.
            UnknownOutcome: The write may have been applied. Any other error means it was not.
        """
        if listing is None:
            raise InvalidArgument("expected a listing, not None")
        write = Write.create(listing_id, listing, only_if=only_if, sent=sent)
        changed = None
        if not replace and not (isinstance(only_if, str) and only_if == "absent"):
            ordered = [] if only_if is None and sent is None else [0]
            writes = [(write.id, record(listing))]
            for comparison in compare(self._router, self._history, writes, ordered=ordered):
                if comparison.refusal is not None:
                    raise comparison.refusal
                changed = comparison.changed
                if comparison.restores:
                    write = dataclasses.replace(write, condition="absent")
        return self._send(write, changed)

    def update(
        self,
        listing_id: Key,
        fields: "Fields | None" = None,
        *,
        remove: Iterable[str] = (),
        only_if: SupportsIndex | None = None,
    ) -> Written:
        """Sets and removes top-level fields of a stored listing, and keeps the others.

        A NaN, NaT or NA leaves its field as it is. If another write intervenes, the fields are
        merged into the new version, unless `only_if` requires a revision.

        Raises:
            Refused: With the code `listing_not_found`, the listing does not exist.
            PreconditionFailed: The listing does not have the revision in `only_if`.
            UnknownOutcome: The update may have been applied. Any other error means it was not.
        """
        change = Update(listing_id, {} if fields is None else fields, remove)
        return _update.update(self._router, self._history, change, only_if)

    def delete(
        self, listing_id: Key, *, only_if: Condition | None = None, sent: Time | None = None
    ) -> Written:
        """Deletes a listing, even an absent one. The options and errors are those of `put`."""
        return self.send(Write.create(listing_id, None, only_if=only_if, sent=sent))

    def send(self, write: Write) -> Written:
        """Sends a write, such as that of an `UnknownOutcome`."""
        return self._send(write, None)

    def write_many(
        self,
        messages: "Iterable[Fields | Upsert | Delete] | pandas.DataFrame",
        *,
        id_field: str = ID_FIELD,
        replace: bool = False,
    ) -> BulkReport:
        """Writes any number of listings and deletes, or the rows of a frame, in bounded memory.

        Messages with the same ID, found under `id_field`, are sent in order. The deadline applies
        to each batch. A rejected message does not stop the others.

        Each listing replaces the stored one. Unless `replace`, a projection or a row without a
        stored opt-out is rejected with `WouldEraseFields`, and a row that would undo another
        writer's change with `StaleRow`. A row that loses other data is written with a warning, and
        one that equals the stored listing is not sent.

        Raises:
            BulkError: Some messages failed or have an unknown outcome; its `report` lists them.
        """
        rows = records(messages, id_field)
        return _bulk.write_many(self._router, self._history, rows, id_field, not replace)

    def update_many(
        self, rows: "Iterable[Fields | Update] | pandas.DataFrame", *, id_field: str = ID_FIELD
    ) -> BulkReport:
        """Calls `update` for each row, whose ID is under `id_field`, in bounded memory.

        Rows with the same ID are applied in order. A rejected row does not stop the others.

        Raises:
            BulkError: Some rows failed or have an unknown outcome; its `report` lists them.
        """
        return _update.update_many(self._router, self._history, records(rows, id_field), id_field)

    def search(
        self,
        q: str | None = None,
        *,
        view: Literal["public", "full"] = "public",
        **params: Parameter,
    ) -> SearchPage:
        """Returns one page. `params` are those of `/v1/search`; a list allows several values."""
        return _services.search(self._search, {"q": q, "view": view, **params})

    def iter_search(
        self,
        q: str | None = None,
        *,
        view: Literal["public", "full"] = "public",
        **params: Parameter,
    ) -> Iterator[Hit]:
        """Yields the hits of all pages. `limit` is the size of a page."""
        params = {"limit": _services.PAGE_MAX, **params}
        while True:
            page = self.search(q, view=view, **params)
            yield from page.hits
            if page.cursor is None:
                return
            params["cursor"] = page.cursor

    def estimate(
        self,
        subject: "Key | Fields",
        *,
        view: Literal["public", "full"] = "public",
        **params: Parameter,
    ) -> Estimate:
        """Values the listing with an ID, or one that is not stored."""
        return _services.estimate(self._comps, subject, {"view": view, **params})

    def opportunities(
        self,
        *,
        limit: int | None = None,
        view: Literal["public", "full"] = "public",
        **params: Parameter,
    ) -> list[Opportunity]:
        """Returns all underpriced listings, or the first `limit`, starting with the best.

        `params` are those of `/v1/opportunities`, such as `zip`, `min_discount` and `kind`.
        """
        return _services.opportunities(self._comps, {"limit": limit, "view": view, **params})

    def changes(
        self,
        token: str | datetime.datetime | None = None,
        *,
        zips: Iterable[Key] | None = None,
        fields: Iterable[str] | None = None,
        live: bool = True,
        give_up_after: float | None = None,
    ) -> Generator[Batch, None, None]:
        """Yields a snapshot and then every change, or the changes after a batch's `token`.

        `token` may also be `"now"` or a time with a zone. Unless `live`, the stream ends at the
        latest change. It reconnects for ever, or raises `Unavailable` after `give_up_after`
        seconds without a connection. If the position has expired, or the store was restored or
        rewound, a new snapshot begins with `Batch.reset`.
        """
        listed = _zip_list(zips)
        selected = field_list(fields)
        self._history.selection(selected).add_zips(listed)
        selection = present(zip=listed or None, fields=selected)
        if token is not None and not isinstance(token, str):
            token = _values.zoned("token", token).isoformat()
        start = token or _changes.BEGINNING
        return _changes.follow(self._router, start, selection, live, give_up_after)

    def group(
        self,
        name: str,
        *,
        start: Literal["beginning", "now"] = "beginning",
        zips: Iterable[Key] | None = None,
        fields: Iterable[str] | None = None,
    ) -> Group:
        """Names a consumer group. Its first member creates it with `start` and `zips`."""
        listed = _zip_list(zips)
        selected = field_list(fields)
        self._history.selection(selected).add_zips(listed)
        return Group(self._router, name, start, tuple(listed), selected)

    @property
    def _search(self) -> Transport:
        return self._service(self._settings.search)

    @property
    def _comps(self) -> Transport:
        return self._service(self._settings.comps)

    def _service(self, urls: tuple[str, ...]) -> Transport:
        # In Python 3.11, `cached_property` takes a lock that a fork could leave held.
        if urls not in self._services:
            self._services[urls] = Transport(self._connections, urls)
        return self._services[urls]

    def _iter_zip(self, zip_code: str, params: dict[str, Any]) -> Generator[Listing, None, None]:
        selection = self._history.selection(params.get("fields"))
        with closing(_reads.iter_zip(self._router, zip_code, params)) as listings:
            for listing in listings:
                if not selection.has_all:
                    if key := _bulk.id_in(listing, ID_FIELD):
                        selection.add_ids([key])
                    else:
                        selection.add_zips([zip_code])
                yield listing

    def _note_frame(self, listings: dict[str, Listing], fields: str | None) -> Origin:
        origin = Origin.create(_reads.cluster(self._router), listings, fields)
        self._history.note_frame(origin)
        self._history.selection(fields).add_ids(listings)
        return origin

    def _send(self, write: Write, changed: list[str] | None) -> Written:
        before = before_deletes(self._router, self._history, [] if write.body else [write.id])
        written = _write.send(self._router, write)
        # After any other outcome, the stored state is that of an earlier or a later write.
        if written.outcome in ("applied", "duplicate", "suspect"):
            if write.body is None:
                self._history.note_delete(write.id, before)
            else:
                self._history.note_put(write.id, write.body, changed)
        return written


def _zip_params(options: ZipOptions) -> dict[str, Any]:
    return _values.parameters({**options, "fields": field_list(options.get("fields"))})


def _zip_list(zips: Iterable[Key] | None) -> list[str]:
    if zips is None:
        return []
    listed = [*dict.fromkeys(map(_values.zip_code, _values.listed(zips)))]
    # The router would take an empty list for all ZIPs.
    if not listed:
        raise InvalidArgument("zips: expected at least one ZIP, or None for all")
    return listed
