"""Finds the settings as the `platbook` command does: arguments, environment, then a TOML file."""

import ipaddress
import math
import os
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx

from ._errors import InvalidArgument
from ._values import listed

DEFAULTS: Mapping[str, Any] = {
    "router": "http://127.0.0.1:8080",
    "search": "http://127.0.0.1:8081",
    "comps": "http://127.0.0.1:8088",
    "deadline_ms": 10_000,
    "tls": None,
    "bearer_file": None,
}


@dataclass(frozen=True)
class Settings:
    router: tuple[str, ...]
    search: tuple[str, ...]
    comps: tuple[str, ...]
    deadline_s: float
    tls: Path | None
    bearer_file: Path | None
    bearer_token: str | None = field(repr=False)


def resolve(
    arguments: Mapping[str, Any], config: str | os.PathLike[str] | None, bearer_token: str | None
) -> Settings:
    """Combines the sources. `arguments` has the keys of `DEFAULTS` that the caller gave."""
    if bearer_token is not None and "bearer_file" in arguments:
        raise InvalidArgument("pass either bearer_token or bearer_file, not both")
    path = config or os.environ.get("PLATBOOK_CONFIG")
    variables = {key: os.environ.get(f"PLATBOOK_{key.upper()}") for key in DEFAULTS}
    environment = {key: value for key, value in variables.items() if value}
    values = {**DEFAULTS, **(_read_file(Path(path)) if path else {}), **environment, **arguments}
    uses_file = bearer_token is None and values["bearer_file"]
    return Settings(
        router=_urls("router", values["router"]),
        search=_urls("search", values["search"]),
        comps=_urls("comps", values["comps"]),
        deadline_s=_seconds(values["deadline_ms"]),
        tls=Path(values["tls"]) if values["tls"] else None,
        bearer_file=Path(values["bearer_file"]) if uses_file else None,
        bearer_token=bearer_token,
    )


def _read_file(path: Path) -> dict[str, Any]:
    try:
        top = tomllib.loads(path.read_text(encoding="utf-8-sig"))
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read the configuration {path}: {error}") from error
    # A table such as `[router]` configures the server of that name.
    values = {key: value for key, value in top.items() if not isinstance(value, dict)}
    if "routers" in values:
        values["router"] = values["routers"]
    client = top.get("client", {})
    if "tls" in client:
        values.pop("bearer_file", None)
    return {key: value for key, value in {**values, **client}.items() if key in DEFAULTS}


def _seconds(deadline_ms: Any) -> float:
    try:
        seconds = float(deadline_ms) / 1000
    except (TypeError, ValueError):
        seconds = math.nan
    if not 0 < seconds < math.inf:
        raise InvalidArgument(f"the deadline must be a positive number, not {deadline_ms!r} ms")
    return seconds


def _urls(name: str, value: Iterable[str]) -> tuple[str, ...]:
    parts = (part.strip() for text in listed(value) for part in text.split(","))
    urls = tuple(part.rstrip("/") for part in parts if part)
    if not urls:
        raise InvalidArgument(f"{name}: expected at least one URL")
    for url in urls:
        if "@" in url:
            raise InvalidArgument(f"{name}: a URL must not contain credentials; use a bearer token")
        try:
            parsed = httpx.URL(url)
        except httpx.InvalidURL as error:
            raise InvalidArgument(f"{name}: invalid URL {url!r}: {error}") from error
        if parsed.scheme not in ("http", "https") or not parsed.host or parsed.query:
            raise InvalidArgument(f"{name}: expected http://HOST:PORT or https://, not {url!r}")
    return urls


def is_confidential(url: str) -> bool:
    """Returns whether requests to `url` are encrypted or stay on this machine."""
    parsed = httpx.URL(url)
    try:
        is_loopback = ipaddress.ip_address(parsed.host).is_loopback
    except ValueError:
        is_loopback = parsed.host == "localhost"
    return parsed.scheme == "https" or is_loopback
