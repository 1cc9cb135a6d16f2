"""Runs `platbook serve` on loopback, apart from any other server of this machine."""

import json
import os
import re
import socket
import ssl
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from .launcher import TIMERS, Process, free_port, run

ROOT = Path(__file__).resolve().parents[2]


class Server:
    def __init__(self, work: Path, program: Path) -> None:
        self.work = work
        self.program = program
        self.data = work / "data"
        self.port = free_port()
        self.env = {
            "PATH": f"{program.parent}:/usr/bin:/bin", "HOME": str(work), "TMPDIR": str(work),
            "PLATBOOK_PARENT": str(os.getpid()), "AWS_EC2_METADATA_DISABLED": "true", **TIMERS,
        }
        # The root of the public certificate, if the server has one.
        self.root: Path | None = None
        self.cookie = ""
        self.starts = 0

    def start(self, *flags: str) -> None:
        """Starts the server, and waits until it serves."""
        self.starts += 1
        command = [str(self.program), "serve", f"--data={self.data}", f"--listen=127.0.0.1:{self.port}", *flags]
        self.log = self.work / f"serve-{self.starts}.log"
        self.process = Process("serve", command, self.log, env=self.env, cwd=self.work)
        self.url = self.printed(r"Platbook is serving at (\S+)\n")

    def output(self) -> str:
        """Returns the output of the latest start."""
        return self.log.read_text()

    def printed(self, pattern: str) -> str:
        self.process.await_ready(lambda: re.search(pattern, self.output()), 300)
        return re.findall(pattern, self.output())[0]

    def first_link(self) -> str:
        return self.printed(r"open this link once: (\S+)\n")

    def stop(self) -> None:
        assert self.process.stop(60) == 0, self.output()

    def kill(self) -> None:
        self.process.crash()

    def children(self) -> dict[str, int]:
        """Returns the ID of each supervised process, by the name of its log."""
        found = {}
        for pid in children_of(self.process.pid):
            output = Path(os.path.realpath(f"/proc/{pid}/fd/1"))
            if output.parent.name == "logs":
                found[output.stem] = pid
        return found

    def run(self, *words: str) -> str:
        """Runs a command, which has to find the server by itself."""
        return run(str(self.program), *words, env=self.env, cwd=self.work)

    def request(self, path: str, method: str = "GET", body: Any = None) -> tuple[int, str]:
        """Calls the public port with the session in `cookie`."""
        url = urlsplit(self.url)
        connection = HTTPConnection(url.netloc)
        connection.sock = socket.create_connection(("127.0.0.1", self.port), timeout=60)
        try:
            if url.scheme == "https":
                context = ssl.create_default_context(cafile=self.root)
                connection.sock = context.wrap_socket(connection.sock, server_hostname=url.hostname)
            headers = {"Cookie": self.cookie, "Origin": self.url, "Content-Type": "application/json"}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            self.cookie = response.getheader("Set-Cookie", self.cookie).split(";")[0]
            return response.status, response.read().decode()
        finally:
            connection.close()

    def sign_in(self, email: str) -> None:
        """Becomes the first administrator without a browser."""
        status, text = self.request("/auth/setup", "POST", {"token": self.first_link().split("#")[1], "email": email})
        assert status == 200, text


def stat(pid: int) -> list[str]:
    """Returns the fields of proc_pid_stat(5) from the state on, or none if the process has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return []
    return [] if fields[:1] == ["Z"] else fields


def children_of(parent: int) -> list[int]:
    pids = (int(name) for name in os.listdir("/proc") if name.isdigit())
    return [pid for pid in pids if stat(pid)[1:2] == [str(parent)]]
