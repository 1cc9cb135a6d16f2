"""The systems outside the chart: PostgreSQL, S3, SQS, an SMTP relay and Kafka.

They listen on the machines' bridge, inside the rig's private network namespace, and exit with its
PID namespace.
"""

import ctypes
import email
import email.policy
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from typing import Any

import boto3
from aiosmtpd.controller import Controller

from rigs.launcher import run, until

from .api import create_secret
from .control import ADDRESS, Plane
from .machines import PODS
from .release import NAMESPACE

S3_PORT, SQS_PORT, SMTP_PORT, KAFKA_PORT, POSTGRES_PORT = 9000, 9324, 2525, 9092, 5432
QUEUE_URL = f"http://{ADDRESS}:{SQS_PORT}/000000000000/listings"
AWS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": "us-east-1",
       "AWS_EC2_METADATA_DISABLED": "true"}
TOPIC, PARTITIONS = "listings", 4


def aws(service: str, port: int) -> Any:
    return boto3.client(service, endpoint_url=f"http://{ADDRESS}:{port}", region_name="us-east-1",
                        aws_access_key_id="test", aws_secret_access_key="test")


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((ADDRESS, port)) == 0


def spawn(plane: Plane, name: str, port: int, *words: str, user: str | None = None) -> None:
    plane.spawn(name, *words, user=user, cwd="/", start_new_session=True).await_ready(lambda: listens(port), 120)


def serve_postgresql(plane: Plane) -> None:
    """Starts the server on its existing data, and waits until it accepts queries."""
    programs, data = os.environ["POSTGRESQL_BIN"], plane.work / "postgresql"
    spawn(plane, "postgresql", POSTGRES_PORT, f"{programs}/postgres", "-D", str(data), "-h", ADDRESS, "-k", "",
          user="nobody")
    # After a crash, the port opens before the recovery has ended.
    probe = [f"{programs}/pg_isready", "--quiet", "--host", ADDRESS, "--username=platbook", "--dbname=postgres"]
    until("PostgreSQL accepts queries", lambda: subprocess.run(probe, check=False).returncode == 0, 120)


def crash_postgresql(plane: Plane, down_seconds: float) -> None:
    """Stops the server without a checkpoint, and starts it again after `down_seconds`."""
    lock = plane.work / "postgresql/postmaster.pid"
    os.kill(int(lock.read_text().split()[0]), signal.SIGQUIT)
    until("PostgreSQL has stopped", lambda: not lock.exists(), 120)
    time.sleep(down_seconds)
    serve_postgresql(plane)


def start_postgresql(plane: Plane) -> str:
    """Starts a new server and returns its URL."""
    programs, data = os.environ["POSTGRESQL_BIN"], plane.work / "postgresql"
    plane.work.chmod(0o711)
    data.mkdir()
    shutil.chown(data, "nobody")
    run(f"{programs}/initdb", "--no-sync", "--auth=trust", "--username=platbook", str(data), user="nobody", cwd="/")
    with open(data / "pg_hba.conf", "a") as file:
        file.write(f"host all all {PODS} trust\n")
    serve_postgresql(plane)
    return f"postgres://platbook@{ADDRESS}/postgres?sslmode=disable"


class Relay:
    """An SMTP server that counts the emails of each recipient."""

    def __init__(self) -> None:
        self.received: Counter[str] = Counter()
        self.texts: dict[str, str] = {}
        Controller(self, hostname=ADDRESS, port=SMTP_PORT, server_hostname="relay", ready_timeout=60).start()

    async def handle_DATA(self, _server: object, _session: object, envelope: Any) -> str:
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        for recipient in envelope.rcpt_tos:
            self.texts[recipient] = message.get_body(("plain",)).get_content()
            self.received[recipient] += 1
        return "250 OK"


def start(plane: Plane) -> Relay:
    """Starts the external systems and creates the Secrets that refer to them."""
    spawn(plane, "s3", S3_PORT, sys.executable, "-m", "moto.server", "--host", ADDRESS, "--port", str(S3_PORT))
    aws("s3", S3_PORT).create_bucket(Bucket="platbook")
    program = str(plane.home / "image/usr/bin/platbook")
    spawn(plane, "sqs", SQS_PORT, program, "feed", "serve", "--listen", f"{ADDRESS}:{SQS_PORT}", "--insecure")
    start_kafka()
    secrets = {
        "database": {"url": start_postgresql(plane)},
        "smtp": {"PLATBOOK_SMTP": f"smtp://{ADDRESS}:{SMTP_PORT}?tls=none"},
        "s3": AWS | {"AWS_ENDPOINT_URL": f"http://{ADDRESS}:{S3_PORT}"},
        "sqs": AWS | {"PLATBOOK_ENDPOINT_URL": f"http://{ADDRESS}:{SQS_PORT}"},
        "kafka": {"kafka.properties": "client.id=test\n"},
    }
    for name, keys in secrets.items():
        create_secret(NAMESPACE, name, keys)
    return Relay()


def start_kafka() -> None:
    """Starts librdkafka's mock broker. It binds only to loopback, so a forwarder exposes it."""
    library = ctypes.CDLL(os.environ["LIBRDKAFKA"])
    for function in (library.rd_kafka_conf_new, library.rd_kafka_new, library.rd_kafka_mock_cluster_new):
        function.restype = ctypes.c_void_p
    library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
    settings, error = ctypes.c_void_p(library.rd_kafka_conf_new()), ctypes.create_string_buffer(512)
    library.rd_kafka_conf_set(settings, b"log_level", b"3", error, len(error))
    owner = ctypes.c_void_p(library.rd_kafka_new(0, settings, error, len(error)))
    cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(owner, 1))
    port = int(library.rd_kafka_mock_cluster_bootstraps(cluster).split(b":")[1])
    library.rd_kafka_mock_broker_set_host_port(cluster, 1, ADDRESS.encode(), KAFKA_PORT)
    library.rd_kafka_mock_topic_create(cluster, TOPIC.encode(), PARTITIONS, 1)
    threading.Thread(target=forward, args=(socket.create_server((ADDRESS, KAFKA_PORT)), port), daemon=True).start()


def forward(listener: socket.socket, port: int) -> None:
    def copy(source: socket.socket, target: socket.socket) -> None:
        try:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
        except OSError:
            target.close()

    while True:
        client, broker = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
        for pair in ((client, broker), (broker, client)):
            threading.Thread(target=copy, args=pair, daemon=True).start()
