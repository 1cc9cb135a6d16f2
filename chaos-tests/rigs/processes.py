"""Platbook's servers, PostgreSQL and a Kafka broker, all on loopback."""

import os
import shutil
import subprocess
from pathlib import Path

import confluent_kafka
import requests

from rigs.launcher import Process, free_port

START_TIMEOUT_S = 180
session = requests.Session()
session.trust_env = False
session.headers["connection"] = "close"


class Server:
    """A Platbook process that can be killed and restarted with the same arguments."""

    def __init__(self, name: str, command: list[str], port: int, directory: Path) -> None:
        self.name = name
        self.port = port
        self.url = f"http://127.0.0.1:{port}"
        self.command = [*command, "--listen", f"127.0.0.1:{port}"]
        self.directory = directory
        self.start()

    def start(self) -> None:
        self.process = Process(self.name, self.command, self.directory / f"{self.name}.log", cwd=self.directory)

    def kill(self) -> None:
        self.process.crash()

    def is_ready(self) -> bool:
        self.process.check()
        return session.get(f"{self.url}/readyz", timeout=5).ok

    def wait_ready(self) -> None:
        self.process.await_ready(self.is_ready, START_TIMEOUT_S)


class MockKafka:
    """librdkafka's mock broker, which runs as long as the client that created it."""

    def __init__(self, topic: str) -> None:
        self.owner = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 3})
        # The mock lacks CreateTopics, but creates a topic when its metadata is requested.
        (broker,) = self.owner.list_topics(topic, timeout=START_TIMEOUT_S).brokers.values()
        self.address = f"{broker.host}:{broker.port}"


class Postgres:
    """A temporary PostgreSQL server. It runs as `nobody` if the test runs as root."""

    def __init__(self, programs: Path, directory: Path, options: str = "") -> None:
        self.programs = programs
        self.data = directory / "postgres"
        is_new = not self.data.exists()
        self.data.mkdir(exist_ok=True)
        self.user = "nobody" if os.geteuid() == 0 else None
        if self.user:
            directory.chmod(0o755)
            shutil.chown(self.data, self.user)
        port = free_port()
        self.url = f"postgres://platbook@127.0.0.1:{port}/postgres"
        self.options = f"-p {port} -h 127.0.0.1 -k {self.data} {options}"
        if is_new:
            self.run("initdb", "--username=platbook", "--auth=trust", "--no-sync", "--encoding=UTF8")
        self.start()

    def run(self, program: str, *arguments: str) -> None:
        command = [str(self.programs / program), "-D", str(self.data), *arguments]
        subprocess.run(command, user=self.user, cwd="/", check=True, stdout=subprocess.DEVNULL)

    def start(self) -> None:
        self.run("pg_ctl", "start", "-w", "-o", self.options, "-l", str(self.data / "log"))

    def crash(self) -> None:
        self.run("pg_ctl", "stop", "-m", "immediate")
