"""An exact copy of the listings in SQLite, which the members of a consumer group share.

Four rules keep it exact, and apply to any other database:

- The highest `Change.version` of an ID wins, and a deleted listing keeps its row. Neither repeated
  batches nor the order of the shards then matter.
- A snapshot omits deleted listings. Its start marks every row, storing a row clears the mark, and
  its end looks up the marked rows in the store. They may belong to another shard.
- A restore or a rewind starts a new history, in which revisions can be lower. All versions are then
  reset, and late batches of the old history are dropped.
- The furthest token of each shard is stored with the rows, and every member presents them all, so
  that the store notices a rewind.
"""

import json
import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

from . import _reads, _token
from ._errors import PlatbookError, Unavailable
from ._group import SESSION_S, Group, GroupBatch, Member
from ._process import Process
from ._recovery import Reconnector, current_history

SCHEMA = """
    CREATE TABLE IF NOT EXISTS platbook_rows (
        id TEXT PRIMARY KEY, version INTEGER, zip TEXT, listing TEXT, marks INTEGER);
    CREATE TABLE IF NOT EXISTS platbook_tokens (shard INTEGER PRIMARY KEY, seq INTEGER, token TEXT);
    CREATE TABLE IF NOT EXISTS platbook_history (history TEXT);
    CREATE VIEW IF NOT EXISTS listings AS
        SELECT id, zip, listing FROM platbook_rows WHERE listing IS NOT NULL"""
STORE = """
    REPLACE INTO platbook_rows SELECT :id, :version, :zip, :listing, 0
    WHERE NOT EXISTS (SELECT 1 FROM platbook_rows WHERE id = :id AND version > :version)"""
STORE_TOKEN = """
    REPLACE INTO platbook_tokens SELECT :shard, :seq, :token
    WHERE NOT EXISTS (SELECT 1 FROM platbook_tokens WHERE shard = :shard AND seq > :seq)"""
MARK = "UPDATE platbook_rows SET marks = marks + 1 WHERE listing IS NOT NULL"
MARKED = "SELECT id, version, marks FROM platbook_rows WHERE id > ? AND marks ORDER BY id LIMIT ?"
# Adding 1 turns an upsert into a delete. A row that has been touched since is left alone.
SETTLE = """
    UPDATE platbook_rows
    SET version = version + :is_gone, listing = iif(:is_gone, NULL, listing), marks = 0
    WHERE id = :id AND version = :version AND marks = :marks"""
SWEEP_ROWS = 1_000
# Another member may be marking every row.
LOCK_TIMEOUT_S = 600


class MirrorOutOfStep(PlatbookError):
    """The group has acknowledged changes that the database does not have."""


class Mirror:
    """Maintains the view `listings(id, zip, listing)` in a SQLite file; `listing` is JSON text."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.db = sqlite3.connect(path, timeout=LOCK_TIMEOUT_S, isolation_level=None)
        """The connection, for the application's own views, indexes and queries."""
        self.db.executescript(SCHEMA)
        self._process = Process()

    def follow(
        self, group: Group, member: str, *, live: bool = True, give_up_after: float | None = None
    ) -> None:
        """Applies the group's changes until it fails or, unless `live`, has caught up."""
        # A child does not inherit the file locks of a SQLite connection.
        self._process.require("the mirror")
        batches = Member(group, member, self._tokens, live, SESSION_S, give_up_after).run()
        with closing(batches):
            for batch in batches:
                reconnector = Reconnector(give_up_after)
                while True:
                    try:
                        self._handle(group, batch)
                        break
                    except Unavailable as error:
                        reconnector.pause(error)

    def close(self) -> None:
        self.db.close()

    def _tokens(self) -> list[str]:
        return [row[0] for row in self.db.execute("SELECT DISTINCT token FROM platbook_tokens")]

    def _handle(self, group: Group, batch: GroupBatch) -> None:
        with self._transaction():
            if not self._is_in(batch.history) and not self._adopt(group, batch):
                return
            self.db.executemany(STORE, _rows(batch))
            if batch.snapshot_begins:
                self.db.execute(MARK)
            for shard, seq in _token.decode(batch.token).reached.items():
                self.db.execute(STORE_TOKEN, {"shard": shard, "seq": seq, "token": batch.token})
        if batch.snapshot_ends:
            self._sweep(group, batch.history)

    def _is_in(self, history: str) -> bool:
        return self.db.execute("SELECT history FROM platbook_history").fetchall() == [(history,)]

    def _adopt(self, group: Group, batch: GroupBatch) -> bool:
        """Switches to the history of `batch`, unless that has ended already."""
        if current_history(group._router) != batch.history:
            return False
        if not batch.snapshot_begins:
            raise MirrorOutOfStep(
                f"the database lacks the snapshot of the group {group.name}; run "
                f"`platbook group seek {group.name} --to beginning`"
            )
        self.db.execute("DELETE FROM platbook_rows WHERE listing IS NULL")
        self.db.execute("UPDATE platbook_rows SET version = 1")
        self.db.execute("DELETE FROM platbook_tokens")
        self.db.execute("DELETE FROM platbook_history")
        self.db.execute("INSERT INTO platbook_history VALUES (?)", [batch.history])
        return True

    def _sweep(self, group: Group, history: str) -> None:
        last_id = ""
        while rows := self.db.execute(MARKED, [last_id, SWEEP_ROWS]).fetchall():
            present = _find_present(group, [row[0] for row in rows])
            # A replacement cluster that awaits its restore would report every listing as absent.
            if current_history(group._router) != history:
                return
            with self._transaction():
                for (listing_id, version, marks), is_present in zip(rows, present, strict=True):
                    row = {"id": listing_id, "version": version, "marks": marks}
                    self.db.execute(SETTLE, {**row, "is_gone": not is_present})
            last_id = rows[-1][0]

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        # The write lock is taken first, so that what the transaction reads stays true.
        self.db.execute("BEGIN IMMEDIATE")
        with self.db:
            yield


def _rows(batch: GroupBatch) -> Iterator[dict[str, object]]:
    for change in batch.changes:
        listing = None if change.listing is None else json.dumps(change.listing)
        yield {"id": change.id, "version": change.version, "zip": change.zip, "listing": listing}


def _find_present(group: Group, ids: list[str]) -> list[bool]:
    """Returns for each ID whether the store has it within the group's ZIPs."""
    if not group.zips:
        return [one is not None for one in _reads.get_many(group._router, ids, "PostalCode")]
    zips = {text.partition("-")[0] for text in group.zips}
    found = (_reads.get(group._router, one, "PostalCode") for one in ids)
    return [one is not None and one.zip in zips for one in found]
