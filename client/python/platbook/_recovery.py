"""What both kinds of consumer do between connections."""

import time

from . import _token
from ._connections import log
from ._errors import BadResponse, PlatbookError, Refused, Unavailable
from ._events import Gap
from ._json import decode_object, encode
from ._retry import BACKOFF_MAX_S, Backoff
from ._transport import JSON, Call, Transport

HEARTBEAT_S = 5
# How often a consumer is given a position that has advanced without any change for it.
IDLE_BATCH_S = 5.0
GAPS_MAX = 3
RESTORE_POLL_S = 0.5
RESTORE_POLLS_PER_MESSAGE = 120


class Reconnector:
    """Paces the connections of a consumer, and ends it when they cannot succeed."""

    def __init__(self, give_up_after_s: float | None) -> None:
        self._give_up_after_s = give_up_after_s
        self._backoff = Backoff()
        self._connected = time.monotonic()
        self._failing_since: float | None = None
        self._gaps = 0

    def on_delivery(self, has_changes: bool) -> None:
        self._failing_since = None
        # Every connection starts with a token, so only changes prove that it is of any use.
        if has_changes:
            self._gaps = 0
            self._backoff = Backoff()

    def pause(self, error: PlatbookError | None) -> None:
        """Waits before the next connection. `error` is `None` if the router ended the last one."""
        now = time.monotonic()
        if error is not None:
            self._gaps += isinstance(error, Gap)
            if self._gaps > GAPS_MAX:
                raise BadResponse(f"the change stream has a gap: {error}") from error
            if self._failing_since is None:
                self._failing_since = now
            limit_s = self._give_up_after_s
            if limit_s is not None and now - self._failing_since >= limit_s:
                raise Unavailable(f"the change stream is unavailable: {error}") from error
            log.warning("reconnecting to the change stream: %s", error)
        if now - self._connected >= BACKOFF_MAX_S:
            self._backoff = Backoff()
        time.sleep(self._backoff.next_s())
        self._connected = time.monotonic()

    def await_restore(self, router: Transport) -> None:
        """Waits until a replacement cluster is restored. Until then it seems to have no listing."""
        started = time.monotonic()
        polls = 0
        while not _is_serving(router):
            limit_s = self._give_up_after_s
            if limit_s is not None and time.monotonic() - started >= limit_s:
                self._failing_since = started
                raise Unavailable("the cluster was replaced and has not been restored")
            if polls % RESTORE_POLLS_PER_MESSAGE == 0:
                log.warning("waiting until the new cluster is restored or has listings")
            polls += 1
            time.sleep(RESTORE_POLL_S)


def _is_serving(router: Transport) -> bool:
    return router.document(Call("GET", "/v1/restore")).get("state") == "serving"


def is_lost(router: Transport, sealed: str) -> bool:
    """Returns whether the store has lost the changes of a group's token."""
    shards = list(_token.decode(sealed).reached)
    if not shards:
        return False
    query = {"from": sealed.rpartition(".")[0], "shard": shards, "live": False, "limit": 1}
    call = Call("POST", "/v1/changes", headers=JSON, body=encode({**query, "body": False}))
    try:
        router.read(call, lambda *_: None)
    except Refused as error:
        return error.code in ("token_incarnation", "token_future")
    return False


def current_history(router: Transport) -> str:
    def parse(body: bytes, _: object) -> str:
        status = decode_object(body)
        return _token.history_name(int(status["cluster"], 16), int(status["incarnation"]))

    return router.read(Call("GET", "/v1/cluster"), parse)
