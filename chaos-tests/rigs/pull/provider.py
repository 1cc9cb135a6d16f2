"""A RESO Web API on loopback that imitates each preset's provider, and misbehaves on request."""

import gzip
import json
import random
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit

from .odata import Record, parse, stamp

SECRET = "s3cret/of+the=provider"
JPEG = b"\xff\xd8\xff\xe0"
MODIFIED = "ModificationTimestamp"
FILTERABLE = {"OriginatingSystemName", "MlgCanView", "StandardStatus", MODIFIED, "Bridge" + MODIFIED}
STANDARD = FILTERABLE | {"ListingKey", "PhotosChangeTimestamp", "MediaKey", "ResourceRecordKey", "City"}


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    # `cut` closes the connection in the middle of the body, and `stall` stops sending there.
    fault: str = ""


@dataclass
class Request:
    at: float
    path: str
    headers: dict[str, str]
    size: int = 0


def document(value: Any, status: int = 200) -> Response:
    return Response(status, json.dumps(value).encode(), {"Content-Type": "application/json"})


class Provider:
    """`dialect` is the name of a preset, or `plain` for a server without $orderby and $expand."""

    def __init__(
        self, dialect: str = "reso", clock_offset: float = 0, address: tuple[str, int] = ("127.0.0.1", 0)
    ) -> None:
        self.dialect = dialect
        self.secret = SECRET
        self.clock_offset = clock_offset
        self.listings: dict[str, Record] = {}
        self.media: dict[str, list[Record]] = {}
        self.requests: list[Request] = []
        # Requests that arrived before the end of a Retry-After.
        self.impatient: list[str] = []
        self.blocked_until = 0.0
        self.tokens: dict[str, float] = {}
        self.token_seconds = 3600.0
        self.links: dict[str, dict[str, str]] = {}
        self.random = random.Random(68)
        self.fault_share = 0.0
        self.faults: set[str] = set()
        # Runs before each request, and may replace its response.
        self.intercept: Callable[[str], Response | None] = lambda _: None
        # Changes the JSON of each response.
        self.edit: Callable[[bytes], bytes] = lambda body: body
        # The most records that a page has, whatever $top says. Such a page has no next link.
        self.silent_cap: int | None = None
        self.lock = threading.RLock()
        self.server = ThreadingHTTPServer(address, type("Bound", (Handler,), {"provider": self}))
        self.server.handle_error = lambda *_: None  # type: ignore[method-assign]
        self.origin = f"http://{address[0]}:{self.server.server_port}"
        self.url = f"{self.origin}/odata"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def now(self, seconds_ago: float = 0) -> str:
        return stamp(datetime.fromtimestamp(time.time() + self.clock_offset - seconds_ago, UTC))

    def put(self, key: str, at: str = "", **fields: Any) -> None:
        at = at or self.now()
        base = {"ListingKey": key, "PostalCode": "97057", "StandardStatus": "Active", "ListPrice": 500_000}
        base |= {"OriginatingSystemName": "metro", "PropertyType": "Residential", "PhotosChangeTimestamp": at}
        if self.dialect == "mlsgrid":
            base |= {"MlgCanView": True, "MlgCanUse": ["IDX"], "@odata.id": f"Property('{key}')"}
        with self.lock:
            times = {MODIFIED: at} | ({"Bridge" + MODIFIED: at} if self.dialect == "bridge" else {})
            self.listings[key] = self.listings.get(key, base) | times | fields

    def fill(self, count: int, prefix: str = "L", ties: int = 7) -> None:
        """Adds listings from a day ago, in runs of `ties` with the same timestamp."""
        times = [self.now(86_400 + 10 * run) for run in range(count // ties + 1)]
        for number in range(count):
            self.put(f"{prefix}{number}", times[number // ties])

    def delete(self, key: str) -> None:
        with self.lock:
            if self.dialect == "mlsgrid":
                self.put(key, MlgCanView=False)
            else:
                self.listings.pop(key, None)

    def add_photo(self, key: str, name: str, **fields: Any) -> None:
        with self.lock:
            own = self.media.setdefault(key, [])
            photo = {"MediaKey": name, "ResourceRecordKey": key, "ResourceName": "Property", "Order": len(own)}
            own.append(photo | {MODIFIED: self.now(), "MediaURL": f"{self.origin}/img/{name}"} | fields)

    def live(self) -> dict[str, Record]:
        with self.lock:
            return {key: one for key, one in self.listings.items() if one.get("MlgCanView") is not False}

    def respond(self, request: Request, form: dict[str, str]) -> Response:
        if time.time() < self.blocked_until:
            self.impatient.append(request.path)
        if replaced := self.intercept(request.path):
            return replaced
        fault = ""
        if self.random.random() < self.fault_share:
            fault = self.random.choice(["429", "500", "503", "cut", "stall", "half", "links", "tokens"])
            self.faults.add(fault)
        if fault == "429":
            self.blocked_until = time.time() + 1
            return Response(429, b"slow down", {"Retry-After": "1"})
        if fault in ("500", "503"):
            return Response(int(fault), f"failed for {request.headers.get('authorization')}".encode())
        if fault == "links":
            self.links.clear()
        if fault == "tokens":
            self.tokens.clear()
        response = self.route(request, form)
        if fault == "half" and "/odata/" in request.path:
            response.body = response.body[: len(response.body) // 2]
        response.fault = fault
        return response

    def route(self, request: Request, form: dict[str, str]) -> Response:
        url = urlsplit(request.path)
        if url.path == "/oidc/connect/token":
            if form != {"grant_type": "client_credentials", "scope": "api", "client_id": "me", "client_secret": SECRET}:
                return document({"error": "invalid_client", "received": form}, 400)
            token = f"t0ken-{self.random.getrandbits(64):x}"
            self.tokens[token] = time.time() + self.token_seconds
            return document({"access_token": token, "expires_in": 28_800})
        if url.path.startswith("/img/"):
            if self.dialect == "mlsgrid" and request.headers.get("user-agent") != self.secret:
                return Response(403)
            is_image = not url.path.endswith(".svg")
            return Response(200, JPEG + url.path.encode() if is_image else b"<svg/>", {"Content-Type": "image/jpeg"})
        token = request.headers.get("authorization", "").removeprefix("Bearer ")
        if not (time.time() < self.tokens.get(token, 0) if self.dialect == "trestle" else token == self.secret):
            return document({"error": f"bad token {token}"}, 401)
        options = dict(parse_qsl(url.query))
        if "$skiptoken" in options:
            if options["$skiptoken"] not in self.links:
                return document({"error": "the link has expired"}, 410)
            options = self.links[options["$skiptoken"]]
        try:
            self.check(request, url.path, options)
            return self.query(url.path, options)
        except ValueError as error:
            return document({"error": str(error)}, 400)

    def check(self, request: Request, path: str, options: dict[str, str]) -> None:
        """Raises ValueError for what the imitated provider does not accept."""
        unsupported = {"plain": ["$orderby", "$expand", "$count"], "mlsgrid": ["$orderby"]}.get(self.dialect, [])
        top_max = 5000 if self.dialect == "mlsgrid" and "$expand" not in options else 1000
        if self.dialect == "bridge":
            top_max = 2000 if path.endswith("/replication") else 200
            unsupported = ["$expand", "$orderby", "$skip"]
        if options.keys() & unsupported or int(options.get("$top", 10)) > top_max:
            raise ValueError("unsupported option")
        if self.dialect == "mlsgrid":
            if request.headers.get("accept-encoding") != "gzip":
                raise ValueError("COMPRESSION REQUIRED")
            if "(" not in path and "OriginatingSystemName eq" not in options.get("$filter", ""):
                raise ValueError("OriginatingSystemName is required")

    def query(self, path: str, options: dict[str, str]) -> Response:
        resource = unquote(path.removeprefix("/odata/").removesuffix("/replication"))
        if resource.startswith("Property("):
            found = self.listings.get(resource[9:-1].removeprefix("'").removesuffix("'").replace("''", "'"))
            return document({"@odata.context": "x"} | self.shape(found, options)) if found else Response(404)
        if resource not in ("Property", "Media"):
            return Response(404)
        key = "MediaKey" if resource == "Media" else "ListingKey"
        rows = [one for own in self.media.values() for one in own] if resource == "Media" else self.listings.values()
        matches = parse(options.get("$filter", ""), FILTERABLE if self.dialect == "mlsgrid" else STANDARD)
        default = f"{MODIFIED},{key}" if self.dialect in ("mlsgrid", "bridge") else key
        order = options.get("$orderby", default).split(",")

        def place(row: Record) -> list[str]:
            return [row[name] for name in order]

        after = json.loads(options.get("after", "[]"))
        found_rows = sorted((row for row in rows if matches(row) and place(row) > after), key=place)
        skip, top = int(options.get("$skip", 0)), int(options.get("$top", 10))
        found_rows = found_rows[: self.silent_cap]
        page = found_rows[skip : skip + top]
        body: Record = {"value": [self.shape(row, options) for row in page]}
        if "$count" in options:
            body["@odata.count"] = len(found_rows)
        link = ""
        if len(found_rows) > skip + top and self.dialect in ("bridge", "spark"):
            name = f"{self.random.getrandbits(64):x}"
            self.links[name] = options | {"after": json.dumps(place(page[-1]))}
            link = f"{self.origin}{path}?$skiptoken={name}"
        elif len(found_rows) > skip + top:
            link = f"{self.origin}{path}?" + urlencode(options | {"$skip": skip + top})
        response = document(body | ({"@odata.nextLink": link} if link and self.dialect != "bridge" else {}))
        if link and self.dialect == "bridge":
            response.headers["Link"] = f'<{link}>; rel="next"'
        return response

    def shape(self, row: Record, options: dict[str, str]) -> Record:
        if "$select" in options:
            return {name: row.get(name) for name in options["$select"].split(",")}
        if "$expand" in options or self.dialect == "bridge":
            return row | {"Media": self.media.get(str(row["ListingKey"]), [])}
        return row


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    provider: Provider

    def do_GET(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()))
        request = Request(time.time(), self.path, {name.lower(): value for name, value in self.headers.items()})
        with self.provider.lock:
            self.provider.requests.append(request)
            response = self.provider.respond(request, form)
        body = response.body
        if "/odata/" in self.path and "Content-Encoding" not in response.headers:
            body = gzip.compress(self.provider.edit(body), 1)
            response.headers["Content-Encoding"] = "gzip"
        request.size = len(body)
        self.send_response_only(response.status)
        date = formatdate(time.time() + self.provider.clock_offset, usegmt=True)
        for name, value in ({"Date": date, "Content-Length": str(len(body))} | response.headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.close_connection = response.fault in ("cut", "stall")
        self.wfile.write(body[: len(body) // 2] if self.close_connection else body)
        if response.fault == "stall":
            # This returns when the client gives up.
            with suppress(OSError):
                self.rfile.read(1)

    do_POST = do_GET
