"""Follows the change stream as a member of a consumer group."""

import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

from . import _token
from ._connections import log
from ._errors import BrokenStream, InvalidArgument, PlatbookError, Refused, Unavailable
from ._events import Change, deliveries
from ._json import decode_object, encode, present, segment
from ._process import Process
from ._recovery import HEARTBEAT_S, IDLE_BATCH_S, Reconnector, current_history, is_lost
from ._transport import JSON, Call, Transport

HEADERS = {**JSON, "Prefer": "ownership"}
TEMPORARY = ("stale_generation", "group_full", "disk_full")
# These follow a restore or a rewind, which the router may report a moment later.
MAY_BE_REPLACED = ("group_not_found", "token_cluster", "token_incarnation", "token_future")
REPLACEMENT_WAIT_S = 5.0
SESSION_S = 15


@dataclass(frozen=True)
class GroupBatch:
    """Changes of the member's shards. The batch is acknowledged when the next one is requested."""

    changes: list[Change]
    token: str
    history: str
    """Changes with a restore or a rewind, after which all stored versions are meaningless."""
    snapshot_begins: bool
    """A snapshot of one shard follows this batch. It omits the listings that were deleted."""
    snapshot_ends: bool
    """The snapshot of one shard is complete after this batch."""


@dataclass(frozen=True)
class Group:
    """A consumer group, which gives each shard to one member. `Client.group` returns one."""

    _router: Transport = field(repr=False)
    name: str
    start: str
    zips: tuple[str, ...]
    fields: str | None

    def consume(
        self,
        member: str,
        token: str | None = None,
        *,
        live: bool = True,
        session: int = SESSION_S,
        give_up_after: float | None = None,
    ) -> Generator[GroupBatch, None, None]:
        """Creates the group unless it exists, joins it, and yields its changes at least once.

        A batch whose loop body raises or breaks is delivered again. `member` must be unique in the
        group. `token` is that of the last batch that this member has stored; with it, a restore
        or a rewind is noticed even if it happened while the process was not running. The other
        members take over `session` seconds after a crash. `live` and `give_up_after` are as in
        `Client.changes`, for the shards that the member has.
        """
        stored = [] if token is None else [token]
        return Member(self, member, lambda: stored, live, session, give_up_after).run()

    def status(self) -> dict[str, Any]:
        """Returns the members, offsets and lag."""
        return self._router.document(Call("GET", self._path()))

    def delete(self) -> None:
        """Deletes the group, so that the store no longer retains changes for it."""
        try:
            # A router sends no content. A page comes from another server.
            call = Call("DELETE", self._path())
            self._router.write(call, lambda body, _: decode_object(body or b"{}"), in_doubt=False)
        except PlatbookError as error:
            # An attempt whose response was lost may have deleted it.
            refusal = error if isinstance(error, Refused) else error.__cause__
            if not (isinstance(refusal, Refused) and refusal.code == "group_not_found"):
                raise

    def _path(self, rest: str = "") -> str:
        return f"/v1/groups/{segment(self.name)}{rest}"

    def _post(self, rest: str, **document: Any) -> Call:
        return Call("POST", self._path(rest), headers=HEADERS, body=encode(present(**document)))


class Member:
    """One process's membership, across connections.

    `stored` returns the tokens whose changes the destination has, which are of one history.
    """

    def __init__(
        self,
        group: Group,
        name: str,
        stored: Callable[[], list[str]],
        live: bool,
        session_s: int,
        give_up_after_s: float | None,
    ) -> None:
        self._group = group
        self._router = group._router
        self._name = name
        self._path = group._path(f"/members/{segment(name)}")
        self._live = live
        self._session_s = session_s
        self._reconnector = Reconnector(give_up_after_s)
        self._stored = stored
        # The latest token for each shard, which may since have passed to another member.
        self._received: dict[int, str] = {}
        try:
            self._history = next((_token.decode(token).history for token in stored()), None)
        except ValueError as error:
            raise InvalidArgument(f"invalid resume token: {error}") from error
        self._is_created = False
        self._refused_since: float | None = None
        self._is_handling = False

    def run(self) -> Generator[GroupBatch, None, None]:
        # The member belongs to the process that starts the loop.
        process = Process()
        with self._membership(process):
            while True:
                failure: PlatbookError | None = None
                try:
                    self._prepare()
                    if (yield from self._connect(process)):
                        return
                except Refused as error:
                    if not self._recover(error):
                        raise
                    failure = error
                except (BrokenStream, Unavailable) as error:
                    failure = error
                self._reconnector.pause(failure)

    def _prepare(self) -> None:
        """Creates the group at the first start, and again in each new history."""
        history = current_history(self._router)
        if self._history not in (None, history):
            self._reconnector.await_restore(self._router)
            history = current_history(self._router)
            self._received.clear()
            self._is_created = False
        self._history = history
        if not self._is_created:
            self._await_declaration()
            group = self._group
            settings = {"from": group.start, "mode": "state", "zip": list(group.zips) or None}
            self._router.document(group._post("", **settings))
            self._is_created = True

    def _await_declaration(self) -> None:
        """Raises `Unavailable` if an undeclared rewind has erased the group and stored changes.

        The store cannot verify the seals of an erased group, so `seen` would prove nothing, and a
        new group would deliver lower revisions within the same history.
        """
        tokens = [one for one in self._stored() if _token.decode(one).history == self._history]
        if not tokens or self._group_exists():
            return
        if any(is_lost(self._router, token) for token in tokens):
            raise Unavailable(
                f"the store was rewound to before the group {self._group.name} was created; run "
                "`platbook cluster declare-rewind`"
            )

    def _group_exists(self) -> bool:
        try:
            self._group.status()
        except Refused as error:
            if error.code != "group_not_found":
                raise
            return False
        return True

    def _connect(self, process: Process) -> Generator[GroupBatch, None, bool]:
        """Processes one connection. Returns whether it has reached the end of a finite stream."""
        # The group's offsets are rewound with the disks, so only these tokens can prove a loss.
        # A router that issues none with eras does not accept the parameter.
        seen = sorted(filter(_token.has_eras, {*self._stored(), *self._received.values()}))
        query = {
            "member": self._name,
            "session": self._session_s,
            "fields": self._group.fields,
            "live": self._live,
            "heartbeat": HEARTBEAT_S,
            "seen": seen or None,
        }
        acknowledged_at = -IDLE_BATCH_S
        acknowledged = None
        with closing(self._router.lines(self._group._post("/changes", **query))) as lines:
            for delivery in deliveries(lines):
                if delivery.history != self._history:
                    raise BrokenStream("the cluster was replaced")
                self._received |= dict.fromkeys(delivery.shards, delivery.token)
                self._refused_since = None
                self._reconnector.on_delivery(bool(delivery.changes))
                begins = delivery.control == "resync-begin"
                ends = delivery.control == "state-end" and delivery.shard is not None
                is_last = delivery.control in ("end", "reassigned")
                is_due = is_last or time.monotonic() - acknowledged_at >= IDLE_BATCH_S
                has_content = bool(delivery.changes) or begins or ends
                if has_content:
                    self._is_handling = True
                    yield GroupBatch(
                        delivery.changes, delivery.token, delivery.history, begins, ends
                    )
                    process.require("the stream")
                    self._is_handling = False
                if has_content or (is_due and delivery.token != acknowledged):
                    acknowledged = delivery.token
                    self._router.document(self._group._post("/ack", token=delivery.token))
                    acknowledged_at = time.monotonic()
                if is_last:
                    return delivery.control == "end"
        return False

    def _recover(self, error: Refused) -> bool:
        """Returns whether another connection may succeed."""
        if error.code in MAY_BE_REPLACED:
            if self._refused_since is None:
                self._refused_since = time.monotonic()
            try:
                if current_history(self._router) != self._history:
                    self._refused_since = None
                    return True
            except Unavailable:
                return True
            return time.monotonic() - self._refused_since < REPLACEMENT_WAIT_S
        return error.code in TEMPORARY

    @contextmanager
    def _membership(self, process: Process) -> Iterator[None]:
        """Keeps the session while the caller handles a batch, and leaves the group at the end."""
        stopped = threading.Event()
        renewer = threading.Thread(target=self._renew, args=[stopped], daemon=True)
        renewer.start()
        try:
            yield
        finally:
            # A forked worker that exits must not end its parent's membership.
            if process.is_current():
                stopped.set()
                renewer.join(self._router.deadline_s)
                # Without this, the session only takes longer to expire.
                with suppress(PlatbookError):
                    if self._is_created:
                        self._router.try_once(Call("DELETE", self._path))

    def _renew(self, stopped: threading.Event) -> None:
        # The router renews a session only for as long as its stream is being read.
        call = Call("POST", self._path, {"session": self._session_s}, HEADERS)
        while not stopped.wait(max(self._session_s / 3, 1)):
            try:
                if self._is_handling:
                    self._router.document(call)
            except PlatbookError as error:
                log.debug("cannot renew the session: %s", error)
