"""Adds rate limits and renewal information (RFC 9773) to Pebble, as a proxy in front of it."""

import base64
import json
import re
import ssl
import subprocess
import threading
import time
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from pebble import Pebble

RENEWAL_INFO = "/renewal-info"
PROBLEM = "urn:ietf:params:acme:error:"


def identifier(certificate: bytes) -> str:
    """Returns the name of a DER certificate in RFC 9773, as computed from OpenSSL's output."""
    command = "openssl x509 -inform DER -noout -ext authorityKeyIdentifier -serial".split()
    text = subprocess.run(command, input=certificate, capture_output=True, check=True).stdout.decode()
    key = bytes.fromhex(re.findall(r"(?:[0-9A-F]{2}:){19}[0-9A-F]{2}", text)[0].replace(":", ""))
    number = int(re.findall(r"serial=(\w+)", text)[0], 16)
    serial = number.to_bytes(number.bit_length() // 8 + 1, "big")
    return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in (key, serial))


@dataclass
class Order:
    at: float
    replaces: str | None


@dataclass
class Reply:
    status: int
    body: bytes
    headers: dict[str, str] = field(default_factory=dict)

    def add(self, **fields: Any) -> "Reply":
        return Reply(self.status, json.dumps(json.loads(self.body) | fields).encode(), self.headers)


class Advising(ThreadingHTTPServer):
    def __init__(self, pebble: Pebble) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pebble.ca, pebble.work / "pebble.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.pebble = pebble
        self.origin = f"https://127.0.0.1:{self.server_port}"
        self.flags = ["--acme-directory", f"{self.origin}/dir", "--acme-ca", str(pebble.ca)]
        # The next order is refused with this `Retry-After`.
        self.pause_seconds = 0
        self.revoked: set[str] = set()
        self.replaced: set[str] = set()
        self.asked: list[str] = []
        self.orders: list[Order] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def advise(self, certificate: str) -> Reply:
        self.asked.append(certificate)
        days = (-2, -1) if certificate in self.revoked else (59, 61)
        start, end = (time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + day * 86_400)) for day in days)
        return Reply(200, b"{}", {"Retry-After": "21600"}).add(suggestedWindow={"start": start, "end": end})

    def refuse(self, order: Order) -> Reply | None:
        self.orders.append(order)
        pause, self.pause_seconds = self.pause_seconds, 0
        if pause:
            return Reply(429, b"{}", {"Retry-After": str(pause)}).add(type=PROBLEM + "rateLimited")
        return Reply(409, b"{}").add(type=PROBLEM + "alreadyReplaced") if order.replaces in self.replaced else None


class Handler(BaseHTTPRequestHandler):
    server: Advising

    def do_POST(self) -> None:
        reply = self.reply(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(reply.status)
        for name, value in (reply.headers | {"Content-Length": str(len(reply.body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(reply.body)

    do_GET = do_HEAD = do_POST

    def reply(self, body: bytes) -> Reply:
        if self.path.startswith(RENEWAL_INFO):
            return self.server.advise(self.path.removeprefix(f"{RENEWAL_INFO}/"))
        if self.path == "/dir":
            return self.forward(body).add(renewalInfo=self.server.origin + RENEWAL_INFO)
        if self.path == "/order-plz":
            payload = json.loads(base64.urlsafe_b64decode(json.loads(body)["payload"] + "=="))
            order = Order(time.monotonic(), payload.get("replaces"))
            return self.server.refuse(order) or self.forward(body).add(replaces=order.replaces)
        return self.forward(body)

    def forward(self, body: bytes) -> Reply:
        """Keeps the `Host` header, from which Pebble builds its URLs."""
        pebble = self.server.pebble
        context = ssl.create_default_context(cafile=pebble.ca)
        with closing(HTTPSConnection(pebble.address("acme"), context=context, timeout=30)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            headers = {name: value for name, value in response.getheaders() if name in ("Location", "Replay-Nonce", "Content-Type")}
            return Reply(response.status, response.read(), headers)
