"""Runs a one-node installation and its services from a directory of programs."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

from rigs.launcher import Process, until

# The node's address is part of a sample, because the cluster map stores it. Each sample has its own
# host, so that their tests can run concurrently; `Installation` selects it.
host = ""
# Samples store the ports of the node, the provider and `serve`.
PORTS = {
    "node": 25600,
    "router": 25601,
    "search": 25602,
    "alerts": 25603,
    "empty-node": 25608,
    "empty-router": 25609,
    "comps": 25610,
    "warehouse": 25611,
    "backup": 25612,
    "public-console": 25613,
    "postgres": 25614,
    "postgres-alerts": 25615,
    "restored-alerts": 25616,
    "relay": 25617,
    "provider": 25618,
    "acme-console": 25620,
    "serve": 25621,
}
TABLES = ["listing_changes", "listing_history", "zip_days"]
# The tables store the member's name, which would otherwise be the host name.
WAREHOUSE = "warehouse --warehouse warehouse --member one"
ADMINISTRATOR = "admin@example.com"
# Nodes raise a sample of an earlier format level to this one before they serve it.
LOWEST_LEVEL_SERVED = 8
TIMEOUT = 120


class Response(NamedTuple):
    status: int
    media_type: str
    text: str
    cookie: str


def endpoint(server: str) -> tuple[str, int]:
    return host, PORTS[server]


def address(server: str) -> str:
    return "{}:{}".format(*endpoint(server))


def request(
    server: str, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None
) -> Response:
    connection = HTTPConnection(address(server), timeout=TIMEOUT)
    if body is not None and not isinstance(body, str):
        body = json.dumps(body)
    try:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        media_type = response.getheader("Content-Type", "").split(";")[0]
        content = b"" if media_type == "text/event-stream" else response.read()
        cookie = response.getheader("Set-Cookie", "").split(";")[0]
        return Response(response.status, media_type, content.decode(errors="replace"), cookie)
    finally:
        connection.close()


def call(server: str, method: str, path: str, body: Any = None, status: int = 200) -> Any:
    response = request(server, method, path, body)
    assert response.status == status, f"{method} {path}: {response}"
    return json.loads(response.text)


def wait(description: str, condition: Callable[[], object]) -> None:
    until(description, condition, TIMEOUT)


def metric(server: str, name: str) -> float:
    """Returns the sum of a metric's series."""
    lines = request(server, "GET", "/metrics").text.splitlines()
    values = [float(line.split()[-1]) for line in lines if re.match(rf"{name}\b", line)]
    assert values, f"{server} does not export {name}"
    return sum(values)


def listing(number: int, price: int) -> dict[str, Any]:
    return {
        "ListingKey": f"S{number}",
        "PostalCode": f"981{number % 12:02}",
        "ListPrice": price,
        "StandardStatus": "Active",
        "PropertyType": "Residential",
        "BedroomsTotal": 3,
        "LivingArea": 1500 + number,
        "UnparsedAddress": f"{number} Sample Street",
        "City": "Seattle",
        "Latitude": 47.6,
        "Longitude": -122.3,
        "OnMarketDate": time.strftime("%Y-%m-%d", time.gmtime()),
        "PublicRemarks": "Bright corner house with a garden.",
    }


def put(number: int, price: int) -> None:
    call("router", "PUT", f"/v1/listings/S{number}", listing(number, price))


def stream(start: str, router: str = "router") -> list[Any]:
    response = request(router, "GET", f"/v1/changes?live=false&from={start}")
    assert response.status == 200, response
    return [json.loads(line) for line in response.text.splitlines()]


def changes(start: str = "beginning", router: str = "router") -> dict[str, Any]:
    return {line["id"]: line for line in stream(start, router) if "op" in line}


def listings(router: str = "router") -> dict[str, Any]:
    rows = changes(router=router).items()
    return {key: row["listing"] for key, row in rows if row["op"] == "upsert"}


def emails(server: str = "alerts") -> Any:
    return call(server, "GET", "/v1/users/u1/mails")["mails"]


def search_ids(query: str = "q=garden") -> set[str]:
    found = call("search", "GET", f"/v1/search?body=false&limit=100&{query}")
    return {hit["id"] for hit in found["hits"]}


def link_token(server: str, email: str) -> str:
    link = {"email": email, "url": "https://example.com/{token}", "send": False}
    return str(call(server, "POST", "/v1/sign-in-links", link, status=202)["token"])


def sign_in(email: str = ADMINISTRATOR) -> str:
    """Returns the cookie of a new session of the public console."""
    token = link_token("alerts", email)
    response = request("public-console", "POST", "/auth/session", {"token": token})
    assert response.status == 200, response
    return response.cookie


class Installation:
    """The processes that use one data directory. Leaving the context kills them."""

    def __init__(self, programs: Path, data: Path, sample_host: str) -> None:
        global host
        host = sample_host
        self.binary = programs.resolve() / "platbook"
        self.data = data
        self.processes: dict[str, Process] = {}
        # The seconds by which the programs' clock is ahead of the real one.
        self.clock_offset = 0.0
        self.env = {
            "PLATBOOK_ROUTER": f"http://{address('router')}",
            "PLATBOOK_LOG": "warn,openraft=off",
            # These keep the AWS SDK from searching for credentials and a region.
            "AWS_ACCESS_KEY_ID": "local",
            "AWS_SECRET_ACCESS_KEY": "local",
            "AWS_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def __enter__(self) -> "Installation":
        return self

    def __exit__(self, *_: object) -> None:
        for server in reversed(list(self.processes)):
            self.kill(server)

    def set_clock(self, now: float) -> None:
        """Sets the time, in Unix seconds, for the programs that start after this call."""
        libraries = list(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        assert libraries, "libfaketime is missing; run `make setup`"
        self.clock_offset = now - time.time()
        self.env |= {
            "LD_PRELOAD": str(libraries[0]),
            "FAKETIME": f"{self.clock_offset:+.0f}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }

    def run(self, *args: str) -> list[Any]:
        """Runs a command and returns the JSON objects that it prints."""
        output = subprocess.check_output(
            [self.binary, *args], cwd=self.data, env=self.env, timeout=TIMEOUT, text=True
        )
        return [json.loads(line) for line in output.splitlines() if line.startswith("{")]

    def start(self, server: str, command: str, probe: str = "/readyz") -> None:
        parent = {"PLATBOOK_PARENT": str(os.getpid())}
        args = [str(self.binary), *command.split(), "--listen", address(server)]
        process = self.processes[server] = Process(server, args, cwd=self.data, env=self.env | parent)
        process.await_ready(lambda: request(server, "GET", probe).status == 200, TIMEOUT)

    def kill(self, server: str) -> None:
        self.processes.pop(server).crash()

    def stop(self, server: str) -> None:
        assert self.processes[server].stop(TIMEOUT) == 0, server
        del self.processes[server]

    def start_store(self, prefix: str = "") -> None:
        node = f"{prefix}node"
        limits = "--shards 2 --memory-max 268435456 --log-segment-bytes 8388608"
        self.start(node, f"node --id 1 --data {node} --peers 1={address(node)} {limits}")
        router = f"{prefix}router"
        self.start(router, f"router --nodes {address(node)}")
        wait("the format level is served", lambda: call(router, "GET", "/v1/cluster")["format"] >= LOWEST_LEVEL_SERVED)

    def kill_store(self, prefix: str = "") -> None:
        self.kill(f"{prefix}router")
        self.kill(f"{prefix}node")

    def start_public_console(self) -> None:
        flags = f"--sign-in --session-key {'0' * 32} --administrator {ADMINISTRATOR}"
        self.start("public-console", f"console --alerts http://{address('alerts')} {flags}", "/healthz")

    def catch_up(self) -> None:
        self.run(*WAREHOUSE.split(), "--until-now")
        self.run("backup", "--to", "backup", "--until-now")

    def sql(self, query: str) -> list[Any]:
        return self.run("sql", "--warehouse", "warehouse", query)
