"""Sends requests to the replicas of one service, with retries and failover."""

import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar

import httpx

from . import _records
from ._connections import Connections, log
from ._errors import BadResponse, BrokenStream, InvalidArgument, PlatbookError
from ._json import MALFORMED, decode_object
from ._process import Process
from ._retry import Failure, Retry, classify
from ._settings import is_confidential

T = TypeVar("T")

CONNECT_TIMEOUT_S = 3.0
# Lets the server's own 503 or 504 arrive before the client gives up.
RESPONSE_GRACE_S = 0.5
SERVER_DEADLINE_MS_MAX = 60_000
STREAM_IDLE_S = 30.0
RESPONSE_BYTES_MAX = 128 << 20
# No listing is longer than 1 MiB.
LINE_BYTES_MAX = 4 << 20
JSON = {"Content-Type": "application/json"}
NDJSON = "application/x-ndjson"


@dataclass(frozen=True)
class Call:
    """A request that may be sent any number of times."""

    method: str
    path: str
    params: Mapping[str, Any] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = field(default=None, repr=False)


class Transport:
    """Uses one replica until it fails, and then the next."""

    def __init__(self, connections: Connections, urls: tuple[str, ...]) -> None:
        exposed = [url for url in urls if not is_confidential(url)]
        if exposed and connections.token() is not None:
            raise InvalidArgument(f"{exposed[0]}: refusing to send a bearer token without TLS")
        self.deadline_s = connections.settings.deadline_s
        self._connections = connections
        self._urls = urls
        self._current = 0

    def read(self, call: Call, parse: Callable[[bytes, httpx.Headers], T]) -> T:
        """Makes a call whose effect, if it has one, the caller need not know after a failure."""
        return self._repeat(lambda retry: self.attempt(call, parse, retry), tracks_doubt=False)

    def write(self, call: Call, parse: Callable[[bytes, httpx.Headers], T], in_doubt: bool) -> T:
        """Makes an idempotent call. `in_doubt` says that an earlier one may have applied it."""
        return self._repeat(
            lambda retry: self.attempt(call, parse, retry), tracks_doubt=True, in_doubt=in_doubt
        )

    def document(self, call: Call) -> dict[str, Any]:
        return self.read(call, lambda body, _: decode_object(body))

    def try_once(self, call: Call) -> None:
        """Makes one short attempt at a call whose failure does not matter."""
        with suppress(Failure):
            self.attempt(call, lambda *_: None, Retry(min(self.deadline_s, CONNECT_TIMEOUT_S)))

    def lines(self, call: Call) -> Generator[bytes, None, None]:
        """Streams the lines of a response, or its stored listings. Only opening it is retried."""
        index, response = self._repeat(
            lambda retry: self._open(call, retry, is_stream=True), tracks_doubt=False
        )
        is_binary = response.headers.get("Content-Type") == _records.MEDIA_TYPE
        process = Process()
        try:
            for line in (_records.listings if is_binary else split_lines)(response.iter_bytes()):
                yield line
                process.require("the stream")
        except httpx.RequestError as error:
            raise self._lost(index, error) from error
        finally:
            response.close()

    def attempt(self, call: Call, parse: Callable[[bytes, httpx.Headers], T], retry: Retry) -> T:
        """Makes one attempt, and raises `Failure` unless it succeeds."""
        ends = time.monotonic() + retry.left_s() + RESPONSE_GRACE_S
        index, response = self._open(call, retry, is_stream=False)
        try:
            body = _collect(response, ends)
        except httpx.RequestError as error:
            raise Failure(self._lost(index, error), in_doubt=True) from error
        try:
            return parse(body, response.headers)
        except MALFORMED as error:
            cause = BadResponse(f"unexpected response from {self._urls[index]}: {error!r}")
            self._leave(index)
            raise Failure(cause, in_doubt=True, is_final=True) from error

    def _repeat(
        self, attempt: Callable[[Retry], T], *, tracks_doubt: bool, in_doubt: bool = False
    ) -> T:
        retry = Retry(self.deadline_s)
        while True:
            try:
                return attempt(retry)
            except Failure as failure:
                in_doubt |= tracks_doubt and failure.in_doubt
                delay_s = retry.delay_s(failure)
                if delay_s is None:
                    error: PlatbookError = failure.error(in_doubt)
                    break
                log.debug("retrying in %.2f s: %s", delay_s, failure)
            time.sleep(delay_s)
        raise error

    def _open(self, call: Call, retry: Retry, *, is_stream: bool) -> tuple[int, httpx.Response]:
        """Returns a successful response whose body is unread, and the replica that sent it."""
        index = self._current
        token = self._connections.token()
        left_s = retry.left_s()
        ends = time.monotonic() + left_s + RESPONSE_GRACE_S
        deadline_ms = max(1, min(int(left_s * 1000), SERVER_DEADLINE_MS_MAX))
        headers = {**call.headers, "X-Deadline-Ms": str(deadline_ms)}
        if token is not None:
            headers["Authorization"] = f"Bearer {token}"
        # Connecting gets only a share of the time, so that an unreachable host is not the last.
        connect_s = min(CONNECT_TIMEOUT_S, self.deadline_s / len(self._urls), left_s + 0.1)
        wait_s = STREAM_IDLE_S if is_stream else left_s + RESPONSE_GRACE_S
        pool = self._connections.pool()
        try:
            request = pool.build_request(
                call.method,
                self._urls[index] + call.path,
                params=call.params or None,
                headers=headers,
                content=call.body,
                timeout=httpx.Timeout(wait_s, connect=connect_s),
            )
            response = pool.send(request, stream=True)
        except httpx.InvalidURL as error:
            raise InvalidArgument(f"cannot build the request: {error}") from error
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:
            self._leave(index)
            cause = ConnectionError(f"cannot connect to {self._urls[index]}: {error}")
            raise Failure(cause, in_doubt=False) from error
        except httpx.RequestError as error:
            raise Failure(self._lost(index, error), in_doubt=True) from error
        if response.is_success:
            return index, response
        problem = _problem(response, ends)
        failure = classify(response.status_code, problem, response.headers.get("Retry-After", ""))
        # This replica may be draining or partitioned, or its clock may be behind.
        if response.is_server_error or problem.get("code") == "sent_in_future":
            self._leave(index)
        if response.status_code == 401 and self._connections.token() != token:
            failure.is_final = False
        raise failure

    def _leave(self, index: int) -> None:
        if self._current == index:
            self._current = (index + 1) % len(self._urls)

    def _lost(self, index: int, error: Exception) -> BrokenStream:
        self._leave(index)
        return BrokenStream(f"the connection to {self._urls[index]} was lost: {error!r}")


def _collect(response: httpx.Response, ends: float) -> bytes:
    body = bytearray()
    try:
        for chunk in response.iter_bytes():
            body += chunk
            if len(body) > RESPONSE_BYTES_MAX:
                raise httpx.ReadError(f"the response exceeds {RESPONSE_BYTES_MAX} bytes")
            # The timeouts of httpx apply to each read, not to the whole response.
            if time.monotonic() > ends:
                raise httpx.ReadTimeout("the response arrives too slowly")
    finally:
        response.close()
    return bytes(body)


def _problem(response: httpx.Response, ends: float) -> dict[str, Any]:
    try:
        return decode_object(_collect(response, ends))
    except (httpx.RequestError, ValueError):
        return {}


def split_lines(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Splits at line feeds only. `Response.iter_lines` also splits at U+2028 within a listing."""
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield from filter(None, lines)
        if len(rest) > LINE_BYTES_MAX:
            raise BadResponse(f"a line of the response exceeds {LINE_BYTES_MAX} bytes")
    if rest:
        raise BrokenStream("the last line of the response is truncated")
