"""Holds the connection pool and the credentials, and reloads those that are renewed on disk."""

import functools
import logging
import os
import re
import ssl
import threading
from pathlib import Path

import httpx

from ._errors import InvalidArgument
from ._process import Process
from ._settings import Settings

log = logging.getLogger("platbook")

TLS_FILES = ("ca.crt", "tls.crt", "tls.key")


class _Local:
    """What a forked process must not use: the sockets, and a lock that may be held for ever."""

    def __init__(self) -> None:
        self.process = Process()
        self.lock = threading.Lock()
        # Streams may still be reading from a pool with earlier certificates.
        self.pools: list[httpx.Client] = []
        self.by_thread: dict[threading.Thread, httpx.Client] = {}

    def pool(self, context: ssl.SSLContext) -> httpx.Client:
        """Returns the pool of this thread, which takes over that of an ended one if it can."""
        # A shared pool can close a connection as expired just after another thread has taken it.
        thread = threading.current_thread()
        if thread not in self.by_thread:
            ended = next(iter(self.by_thread.keys() - threading.enumerate()), None)
            if ended is None:
                self.pools.append(_pool(context))
            self.by_thread[thread] = self.pools[-1] if ended is None else self.by_thread.pop(ended)
        return self.by_thread[thread]


class Connections:
    """Shared by all threads and services of one client. A copy opens its own connections."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._token = _read_token(settings)
        self._modified = _modification_times(settings.tls)
        self._context = _context(settings.tls)
        self._local = _Local()
        self._is_closed = False

    def __reduce__(self) -> tuple[type["Connections"], tuple[Settings]]:
        return Connections, (self.settings,)

    def token(self) -> str | None:
        try:
            self._token = _read_token(self.settings)
        except InvalidArgument as error:
            # Another program may be replacing the file.
            log.warning("keeping the previous bearer token: %s", error)
        return self._token

    def pool(self) -> httpx.Client:
        local = self._own()
        with local.lock:
            if self._is_closed:
                raise InvalidArgument("the client is closed")
            modified = _modification_times(self.settings.tls)
            if modified != self._modified:
                self._modified = modified
                try:
                    self._context = _context(self.settings.tls)
                    local.by_thread.clear()
                except InvalidArgument as error:
                    log.warning("keeping the previous certificates: %s", error)
            return local.pool(self._context)

    def close(self) -> None:
        local = self._own()
        with local.lock:
            self._is_closed = True
            for pool in local.pools:
                pool.close()

    def _own(self) -> _Local:
        # If two threads get here at once, one pool serves a single request and is then collected.
        if not self._local.process.is_current():
            self._local = _Local()
        return self._local


def _read_token(settings: Settings) -> str | None:
    token = settings.bearer_token
    if settings.bearer_file is not None:
        try:
            token = settings.bearer_file.read_text("utf-8-sig", errors="replace").strip()
        except OSError as error:
            raise InvalidArgument(f"cannot read the bearer token: {error}") from error
    if token is not None and not re.fullmatch(r"[!-~]+", token):
        raise InvalidArgument("the bearer token must be non-empty, printable ASCII without spaces")
    return token


def _modification_times(directory: Path | None) -> list[int]:
    times = []
    for path in [directory / name for name in TLS_FILES] if directory else []:
        try:
            times.append(path.stat().st_mtime_ns)
        except OSError:
            times.append(0)
    return times


@functools.lru_cache(maxsize=1)
def _system_context(_pid: int, _paths: ssl.DefaultVerifyPaths) -> ssl.SSLContext:
    """Parsing the system's authorities costs more than many requests. The arguments are the key."""
    return ssl.create_default_context()


def _context(directory: Path | None) -> ssl.SSLContext:
    if directory is None:
        return _system_context(os.getpid(), ssl.get_default_verify_paths())
    try:
        context = ssl.create_default_context(cafile=directory / "ca.crt")
        if any((directory / name).exists() for name in ("tls.crt", "tls.key")):
            context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
    except OSError as error:
        names = ", ".join(TLS_FILES)
        raise InvalidArgument(f"cannot load {names} from {directory}: {error}") from error
    return context


def _pool(context: ssl.SSLContext) -> httpx.Client:
    # Each stream holds a connection, so a limit on their number could block every other call.
    limits = httpx.Limits(max_connections=None, max_keepalive_connections=None)
    # Like the `platbook` command, this uses no proxy or `.netrc` and follows no redirect.
    return httpx.Client(verify=context, trust_env=False, follow_redirects=False, limits=limits)
