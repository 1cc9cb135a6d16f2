"""Starts the processes of a benchmark, calls them, and accounts for what they use."""

import http.client
import json
import os
import re
import socketserver
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

from rigs.launcher import free_port
from rigs.processes import Postgres, Server

from . import accounting
from .results import Usage, Usages

TIMEOUT_S = 600
# The errors of a call to a process that is down or overloaded.
CALL_ERRORS = (OSError, http.client.HTTPException)


def isolate_environment() -> None:
    """Inherited settings could direct the services to a real cluster or email relay."""
    for name in [name for name in os.environ if name.startswith(("PLATBOOK_", "AWS_"))]:
        del os.environ[name]
    os.environ.update(PLATBOOK_CONFIG=os.devnull, AWS_EC2_METADATA_DISABLED="true",
                      AWS_ACCESS_KEY_ID="x", AWS_SECRET_ACCESS_KEY="x", AWS_REGION="us-east-1")


class Client(threading.local):
    """Keeps a connection to each server and thread, which costs a tenth of what `requests` does."""

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self.connections: dict[int, http.client.HTTPConnection] = {}

    def call(self, server: Server, method: str, path: str, body: bytes | None = None,
             headers: dict[str, str] | None = None) -> bytes:
        """Raises one of `CALL_ERRORS` unless the response is successful."""
        kept = self.connections.pop(server.port, None)
        connection = kept or http.client.HTTPConnection("127.0.0.1", server.port, timeout=self.timeout_s)
        try:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            text = response.read()
        except CALL_ERRORS as error:
            connection.close()
            # The server may have closed an idle connection.
            if kept and isinstance(error, ConnectionError):
                return self.call(server, method, path, body, headers)
            raise
        self.connections[server.port] = connection
        if response.status >= 300:
            raise http.client.HTTPException(f"{server.name}: {path}: {response.status} {text[:300]!r}")
        return text

    def get(self, server: Server, path: str) -> Any:
        return json.loads(self.call(server, "GET", path))

    def metrics(self, server: Server) -> dict[str, float]:
        """Returns the sum of each metric's series, by its name without `platbook_`."""
        found: dict[str, float] = defaultdict(float)
        page = self.call(server, "GET", "/metrics").decode()
        for name, value in re.findall(r"^platbook_(\w+)(?:{.*})? (\S+)", page, re.M):
            found[name] += float(value)
        return found


client = Client(TIMEOUT_S)


class Relay(socketserver.ThreadingTCPServer):
    """Accepts email, and passes the recipient and the message on."""

    daemon_threads = True
    request_queue_size = 128

    class Session(socketserver.StreamRequestHandler):
        server: "Relay"

        def handle(self) -> None:
            recipient = ""
            self.wfile.write(b"220 ready\r\n")
            for line in self.rfile:
                if line.startswith(b"RCPT"):
                    recipient = line.partition(b"<")[2].partition(b"@")[0].decode()
                elif line == b"DATA\r\n":
                    self.wfile.write(b"354 continue\r\n")
                    message = b""
                    while not message.endswith(b"\r\n.\r\n"):
                        if not (chunk := self.connection.recv(1 << 16)):
                            return
                        message += chunk
                    self.server.receive(recipient, message)
                self.wfile.write(b"250 ok\r\n")

    def __init__(self, receive: Callable[[str, bytes], object]) -> None:
        super().__init__(("127.0.0.1", 0), Relay.Session)
        self.receive = receive
        self.url = f"smtp://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """A killed sender resets its connections."""


class Site:
    """The processes of one installation, by component."""

    def __init__(self, platbook: str, directory: Path) -> None:
        self.platbook = platbook
        self.directory = directory
        self.servers: dict[str, list[Server]] = {}
        # The main processes of the components that are not Platbook's.
        self.others: dict[str, int] = {}
        self.postgres: Postgres | None = None
        # What killed processes had used, and the names of those that are still down.
        self.ended: Usages = defaultdict(Usage)
        self.down: set[str] = set()

    def __getitem__(self, component: str) -> Server:
        return self.servers[component][0]

    def program(self, component: str) -> list[str]:
        """Returns the start of a replica's command line."""
        return [self.platbook]

    def serve(self, component: str, *arguments: str, port: int | None = None) -> Server:
        """Starts a replica. `NAME` and `PORT` in the arguments stand for its own."""
        members = self.servers.get(component, [])
        name = f"{component}-{len(members)}"
        port = port or free_port()
        own = {"NAME": name, "PORT": str(port)}
        server = Server(name, [*self.program(component), *(own.get(word, word) for word in arguments)], port,
                        self.directory)
        # Other threads iterate over the previous dictionary.
        self.servers = self.servers | {component: [*members, server]}
        return server

    def start_store(self, ports: list[int], routers: int, *flags: str) -> None:
        addresses = [f"127.0.0.1:{port}" for port in ports]
        peers = ",".join(f"{number}={address}" for number, address in enumerate(addresses, 1))
        for number, port in enumerate(ports, 1):
            self.serve("nodes", "node", "--id", str(number), "--data", "NAME", "--peers", peers, *flags,
                       port=port)
        urls = [self.serve("routers", "router", "--nodes", ",".join(addresses)).url for _ in range(routers)]
        os.environ["PLATBOOK_ROUTER"] = ",".join(urls)
        self.queue_url = self.serve("queue", "feed", "serve").url + "/000000000000/listings"
        for server in self.running():
            server.wait_ready()

    def start_postgres(self, programs: Path, memory_bytes: int) -> str:
        """Returns the URL of the database."""
        options = (f"-c shared_buffers={memory_bytes // 4 >> 20}MB -c max_wal_size=2GB "
                   "-c log_min_duration_statement=1s -c log_parameter_max_length=0")
        self.postgres = Postgres(programs, self.directory, options)
        pid = int((self.postgres.data / "postmaster.pid").read_text().split()[0])
        self.others = self.others | {"PostgreSQL": pid}
        return self.postgres.url

    def query(self, sql: str) -> int:
        assert self.postgres
        command = [str(self.postgres.programs / "psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", self.postgres.url]
        return int(subprocess.check_output(command, input=sql, text=True).strip() or 0)

    def post(self, body: bytes) -> None:
        """Writes listings, and repeats the request until the store has all of them."""
        deadline = time.monotonic() + TIMEOUT_S
        headers = {"x-deadline-ms": "60000", "platbook-resend": "promised"}
        while True:
            try:
                answer = json.loads(client.call(self["routers"], "POST", "/v1/listings", body, headers))
                if answer["rejected"]:
                    raise RuntimeError(f"the store rejected a listing: {answer['rejected'][0]}")
                if not answer["busy"]:
                    return
            except CALL_ERRORS:
                if time.monotonic() > deadline or self["routers"].process.poll() is not None:
                    raise
            time.sleep(0.5)

    def enqueue(self, quoted: list[str]) -> None:
        """Sends messages that are already escaped as the contents of JSON strings."""
        headers = {"x-amz-target": "AmazonSQS.SendMessageBatch", "content-type": "application/x-amz-json-1.0"}
        for first in range(0, len(quoted), 10):
            entries = (f'{{"Id":"{n}","MessageBody":"{text}"}}' for n, text in enumerate(quoted[first:first + 10]))
            body = f'{{"QueueUrl":"{self.queue_url}","Entries":[{",".join(entries)}]}}'
            if failed := json.loads(client.call(self["queue"], "POST", "/", body.encode(), headers)).get("Failed"):
                raise RuntimeError(f"the queue refused a message: {failed[0]}")

    def queued(self) -> float:
        found = client.metrics(self["queue"])
        return found["feed_messages_waiting"] + found["feed_messages_in_flight"]

    def running(self) -> list[Server]:
        return [one for members in self.servers.values() for one in members if one.name not in self.down]

    def usage(self) -> Usages:
        pids = {name: [one.process.pid for one in members if one.name not in self.down]
                for name, members in self.servers.items()}
        pids |= {name: accounting.family(pid) for name, pid in self.others.items()}
        used = {name: accounting.usage(own).plus(self.ended[name]) for name, own in pids.items()}
        return dict(self.ended) | used

    def kill(self, server: Server) -> None:
        if server.name not in self.down:
            component = server.name.rpartition("-")[0]
            self.down.add(server.name)
            self.ended[component] = self.ended[component].plus(accounting.usage([server.process.pid]))
            server.kill()

    def restart(self, server: Server) -> None:
        server.start()
        self.down.remove(server.name)

    def stop(self, *components: str) -> None:
        """Without arguments, stops everything."""
        for name in components or [*self.servers, "PostgreSQL"]:
            for server in self.servers.get(name, []):
                self.kill(server)
            if name == "PostgreSQL" and self.postgres:
                postgres, self.postgres = self.postgres, None
                pid = self.others[name]
                self.ended[name] = accounting.usage(accounting.family(pid))
                self.others = {other: pid for other, pid in self.others.items() if other != name}
                if accounting.read(pid, "stat"):
                    postgres.crash()
