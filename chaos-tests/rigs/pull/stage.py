"""A single-node store and the processes around it, all on loopback."""

import json
import os
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from ..launcher import TIMERS
from .odata import Record
from .provider import SECRET, Provider

TIMEOUT_S = 180


def claimed_ports() -> Iterator[int]:
    """Yields ports that no other test or outgoing connection can take before their server starts."""
    for first in range(10_000, 20_000, 100):
        # As in the Rust harness, a UDP socket claims a hundred ports.
        with socket.socket(type=socket.SOCK_DGRAM) as claim, suppress(OSError):
            claim.bind(("127.0.0.1", first))
            for port in range(first, first + 100):
                with suppress(OSError):
                    socket.create_server(("127.0.0.1", port)).close()
                    yield port


PORTS = claimed_ports()


def free_address() -> str:
    return f"127.0.0.1:{next(PORTS)}"


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def get(url: str, context: ssl.SSLContext | None = None) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(url, timeout=60, context=context) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()
    except OSError:
        return 0, b""


class Stage:
    def __init__(self, programs: Path, directory: Path) -> None:
        self.platbook = str(programs / "platbook")
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []
        self.node_address, self.router_address = free_address(), free_address()
        self.router = f"http://{self.router_address}"
        self.env = {"PATH": os.environ["PATH"], "PLATBOOK_ROUTER": self.router, "TMPDIR": str(directory)}
        self.env["AWS_EC2_METADATA_DISABLED"] = "true"
        self.env |= TIMERS
        self.log = directory / "pull.log"

    def start(self, *words: str, log: str = "", env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        with (self.directory / (log or f"{words[0]}.log")).open("ab") as file:
            command = [self.platbook, *words]
            environment = self.env | (env or {})
            self.processes.append(
                subprocess.Popen(command, env=environment, cwd=self.directory, stdout=file, stderr=file)
            )
        return self.processes[-1]

    def start_store(self, data: str = "data") -> subprocess.Popen[bytes]:
        node = self.node_address
        flags = f"--id 1 --listen {node} --peers 1={node} --router {self.router_address} --data {data}"
        process = self.start("node", *flags.split(), env={"PLATBOOK_ROUTER": self.router_address})
        wait_until("the store serves", lambda: get(f"{self.router}/v1/listings/a")[0] in (200, 404))
        return process

    def serve(self, *words: str) -> str:
        address = free_address()
        self.start(*words, "--listen", address)
        wait_until(f"{words[0]} is ready", lambda: get(f"http://{address}/readyz")[0] == 200)
        return f"http://{address}"

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def run(self, *words: str, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        command, environment = [self.platbook, *words], self.env | (env or {})
        return subprocess.run(
            command, env=environment, cwd=self.directory, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )

    def pull(self, provider: Provider, *flags: str, error: str = "", env: dict[str, str] | None = None) -> Any:
        """Runs one round and returns its summary, or checks that it fails with `error`."""
        done = self.run(*command(provider, flags), "--until-now", env=credentials(provider) | (env or {}))
        with self.log.open("a") as log:
            log.write(done.stdout + done.stderr)
        assert (done.returncode != 0) == bool(error) and error in done.stderr, done.stderr
        return json.loads(done.stdout or "null")

    def start_pull(self, provider: Provider, *flags: str) -> tuple[subprocess.Popen[bytes], str]:
        address = free_address()
        words = [*command(provider, flags), "--poll-every", "1", "--listen", address]
        return self.start(*words, env=credentials(provider)), f"http://{address}"

    def post(self, *messages: Record) -> None:
        """Writes as the queue's ingester does."""
        body = "".join(json.dumps(message) + "\n" for message in messages).encode()
        with urllib.request.urlopen(f"{self.router}/v1/listings", body, timeout=60) as response:
            assert json.load(response)["applied"] == len(messages)

    def listings(self, source: str | None = None) -> dict[str, Record]:
        status, body = get(f"{self.router}/v1/zips/97057/listings")
        assert status == 200, body
        return {one["ListingKey"]: one for one in json.loads(body) if source in (None, one.get("@platbook.source"))}

    def differences(self, provider: Provider, source: str) -> list[str]:
        """Returns the keys whose fields differ, apart from Media."""
        stored = {
            key: {name: value for name, value in one.items() if name not in ("Media", "@platbook.source")}
            for key, one in self.listings(source).items()
        }
        live = provider.live()
        return sorted(key for key in stored.keys() | live.keys() if stored.get(key) != live.get(key))

    def check_secrecy(self, *more: bytes) -> None:
        texts = [self.log.read_bytes(), get(f"{self.router}/v1/groups")[1], *more]
        assert not any(secret in text for text in texts for secret in (b"s3cret", b"t0ken")), texts


def command(provider: Provider, flags: tuple[str, ...]) -> list[str]:
    """The URL always overrides the preset's, so that no real provider is contacted."""
    preset = "reso" if provider.dialect == "plain" else provider.dialect
    words = ["pull", "--preset", preset, "--url", provider.url, *flags]
    defaults = {"--budget": "none", "--source": provider.dialect}
    defaults |= {"--originating-system": "metro"} if preset == "mlsgrid" else {}
    return words + [word for name, value in defaults.items() if name not in flags for word in (name, value)]


def credentials(provider: Provider) -> dict[str, str]:
    if provider.dialect == "trestle":
        return {"PLATBOOK_PULL_CLIENT_ID": "me", "PLATBOOK_PULL_CLIENT_SECRET": SECRET}
    return {"PLATBOOK_PULL_TOKEN": provider.secret}
