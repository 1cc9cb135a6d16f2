"""Runs Pebble, the ACME test authority, on loopback. Its own DNS server resolves every name to 127.0.0.1."""

import json
import socket
import ssl
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path

from rigs.launcher import Process, free_port, run

# Pebble would otherwise delay validations, reject nonces and skip validations at random.
ENV = {"PATH": "/usr/bin:/bin", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}


def self_sign(certificate: Path, key: Path, name: str) -> None:
    """Writes a server certificate for a name such as `DNS:example.com`."""
    run(
        *"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=test".split(),
        "-addext", f"subjectAltName={name}", "-addext", "basicConstraints=CA:FALSE",
        "-out", str(certificate), "-keyout", str(key),
    )


class Pebble:
    """Validates at `tls_port`. Each `with` block has a new `root`, and has forgotten all accounts."""

    # Browsers and curl resolve this name to loopback by themselves.
    domain = "homes.localhost"

    def __init__(self, work: Path, tls_port: int) -> None:
        work.mkdir(parents=True, exist_ok=True)
        self.work = work
        self.tls_port = tls_port
        self.lifetime_seconds = 90 * 86_400
        self.ports = {name: free_port() for name in ("acme", "management", "dns", "dns-management")}
        self.root = work / "root.pem"
        self.ca = work / "pebble.crt"
        self.flags = ["--acme-directory", f"https://{self.address('acme')}/dir", "--acme-ca", str(self.ca)]
        self_sign(self.ca, work / "pebble.key", "IP:127.0.0.1")

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.ports[name]}"

    def __enter__(self) -> "Pebble":
        config = self.work / "pebble.json"
        config.write_text(json.dumps({"pebble": {
            "listenAddress": self.address("acme"), "managementListenAddress": self.address("management"),
            "certificate": str(self.ca), "privateKey": str(self.work / "pebble.key"),
            "tlsPort": self.tls_port, "httpPort": self.tls_port, "certificateValidityPeriod": self.lifetime_seconds,
        }}))
        with ExitStack() as stack:
            self.start(
                stack, "dns", "pebble-challtestsrv", f"-dns01={self.address('dns')}", "-defaultIPv6=",
                f"-management={self.address('dns-management')}", "-http01=", "-https01=", "-tlsalpn01=",
            )
            pebble = self.start(stack, "acme", "pebble", f"-config={config}", f"-dnsserver={self.address('dns')}")
            pebble.await_ready(self.fetch_root, 120)
            self.processes = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.processes.close()

    def start(self, stack: ExitStack, name: str, *command: str) -> Process:
        def listens() -> bool:
            with socket.create_connection(("127.0.0.1", self.ports[name])):
                return True

        process = Process(name, command, self.work / f"{name}.log", env=ENV)
        stack.callback(process.crash)
        process.await_ready(listens, 120)
        return process

    def fetch_root(self) -> int:
        context = ssl.create_default_context(cafile=self.ca)
        with closing(HTTPSConnection(self.address("management"), context=context, timeout=30)) as connection:
            connection.request("GET", "/roots/0")
            return self.root.write_bytes(connection.getresponse().read())
