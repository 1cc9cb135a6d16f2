"""A Kafka protocol proxy that adds what librdkafka's mock broker lacks.

    proxy.py UPSTREAM [DIR]

It fences the earlier producers of a transactional id, answers CreateTopics and DescribeConfigs,
and can delay a Produce request. With DIR it requires TLS and OAUTHBEARER, and writes its
certificate to DIR/ca.pem. It accepts tokens of its own OAuth endpoint, and MSK tokens whose
signature botocore reproduces.

It prints its state as a line of JSON at the start and after each command on standard input:
`state`, `hold`, `release`, `deny-transactions` or `limit-batches`.
It exits when that input is closed.
"""

import base64
import datetime
import ipaddress
import json
import socket
import socketserver
import ssl
import struct
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import parse_qsl, unquote_plus, urlsplit

PRODUCE, FETCH, METADATA, FIND_COORDINATOR = 0, 1, 3, 10
HANDSHAKE, API_VERSIONS, CREATE_TOPICS, INIT_PRODUCER = 17, 18, 19, 22
ADD_PARTITIONS, END_TRANSACTION, DESCRIBE_CONFIGS, AUTHENTICATE = 24, 26, 32, 36
# The highest versions that the proxy can parse.
VERSIONS = {PRODUCE: 7, FETCH: 11, METADATA: 4, HANDSHAKE: 1, CREATE_TOPICS: 4, DESCRIBE_CONFIGS: 0, AUTHENTICATE: 0}
NULL = struct.pack(">h", -1)
HOST = "127.0.0.1"
TOKEN_SECONDS = 5
BATCH_BYTES_MAX = 128 << 10
MESSAGE_TOO_LARGE = 10

upstream_port = int(sys.argv[1].split(":")[1])
state: dict[str, Any] = {"held": False, "created": [], "codecs": [], "secrets": [], "msk_tokens": 0, "refused": 0}
producers: dict[bytes, bytes] = {}
fenced: set[bytes] = set()
tokens: dict[str, float] = {}
transactions = threading.Lock()
hold, release, answered, deny_transactions, limit_batches = (threading.Event() for _ in range(5))


def string(text: bytes) -> bytes:
    return struct.pack(">h", len(text)) + text


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def read_frame(stream: BinaryIO) -> bytes:
    size = stream.read(4)
    if len(size) < 4:
        raise ConnectionError
    return stream.read(int.from_bytes(size))


class Cursor:
    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def take(self, layout: str) -> tuple[Any, ...]:
        values = struct.unpack_from(">" + layout, self.data, self.at)
        self.at += struct.calcsize(">" + layout)
        return values

    def text(self) -> bytes:
        return self.take(f"{max(self.take('h')[0], 0)}s")[0]


def is_msk_token(token: str) -> bool:
    from botocore.auth import SigV4QueryAuth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    url = urlsplit(base64.urlsafe_b64decode(token + "==").decode())
    query = dict(parse_qsl(url.query))
    request = AWSRequest("GET", "https://kafka.eu-west-1.amazonaws.com/", params={"Action": "kafka-cluster:Connect"})
    request.context["timestamp"] = query["X-Amz-Date"]
    signer = SigV4QueryAuth(Credentials("dummy", "dummy/secret", "dummy+session="), "kafka-cluster", "eu-west-1", 900)
    signer._modify_request_before_signing(request)
    signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    expected = dict(parse_qsl(urlsplit(request.url).query)) | {"X-Amz-Signature": signature}
    is_valid = query.pop("User-Agent") and query == expected and url.netloc == urlsplit(request.url).netloc
    state["msk_tokens"] += bool(is_valid)
    return bool(is_valid)


class Connection(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        try:
            self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client = tls.wrap_socket(self.request, server_side=True) if tls else self.request
            self.is_authenticated = not tls
            with client, socket.create_connection((HOST, upstream_port)) as self.upstream:
                requests, self.responses = client.makefile("rb"), self.upstream.makefile("rb")
                while True:
                    request = read_frame(requests)
                    response = request[4:8] + self.respond(request)
                    client.sendall(len(response).to_bytes(4) + response)
        except OSError:
            pass

    def forward(self, request: bytes) -> bytes:
        self.upstream.sendall(len(request).to_bytes(4) + request)
        return read_frame(self.responses)[4:]

    def respond(self, request: bytes) -> bytes:
        body = Cursor(request)
        key, version, _ = body.take("hhi")
        body.text()
        if key == API_VERSIONS:
            return self.api_versions(request, version)
        if key == HANDSHAKE:
            return bytes(2) + array([string(b"OAUTHBEARER")])
        if key == AUTHENTICATE:
            token = request.split(b"auth=Bearer ")[1].split(b"\1")[0].decode()
            self.is_authenticated = tokens[token] > time.time() if token in tokens else is_msk_token(token)
            return struct.pack(">h", 0 if self.is_authenticated else 58) + NULL + bytes(4)
        if not self.is_authenticated:
            raise ConnectionError
        if key in (CREATE_TOPICS, DESCRIBE_CONFIGS):
            return self.administer(key, body)
        if key == PRODUCE:
            return self.produce(request, body)
        if key in (INIT_PRODUCER, ADD_PARTITIONS, END_TRANSACTION):
            return self.transact(key, request, body)
        response = self.forward(request)
        if key == METADATA:
            # The mock names no controller, but admin requests need one.
            fields = Cursor(response)
            fields.take("iii"), fields.text(), fields.take("i"), fields.text(), fields.text()
            response = response[: fields.at] + struct.pack(">i", 1) + response[fields.at + 4 :]
        if key in (METADATA, FIND_COORDINATOR):
            old, new = (HOST.encode() + port.to_bytes(4) for port in (upstream_port, server.server_address[1]))
            response = response.replace(old, new)
        return response

    def api_versions(self, request: bytes, version: int) -> bytes:
        response = self.forward(request)
        if version > 0:
            return response
        versions = {key: last for key, _, last in struct.iter_unpack(">hhh", response[6:])} | VERSIONS
        return bytes(2) + array([struct.pack(">hhh", key, 0, last) for key, last in versions.items()])

    def administer(self, key: int, body: Cursor) -> bytes:
        body.take("i" if key == CREATE_TOPICS else "ib")
        topic = body.text()
        if key == DESCRIBE_CONFIGS:
            entry = string(b"cleanup.policy") + string(b"compact") + bytes(3)
            return bytes(4) + array([bytes(2) + NULL + b"\2" + string(topic) + array([entry])])
        state["created"].append([topic.decode(), body.take("i")[0]])
        # The mock creates a topic, always with four partitions, for an old metadata request.
        self.forward(struct.pack(">hhi", METADATA, 0, 0) + NULL + array([string(topic)]))
        return bytes(4) + array([string(topic) + bytes(2) + NULL])

    def produce(self, request: bytes, body: Cursor) -> bytes:
        body.text(), body.take("hii")
        topic = body.text()
        _, partition, size, attributes = body.take("iii21xh")
        state["codecs"] = sorted({*state["codecs"], attributes & 7})
        if limit_batches.is_set() and size > BATCH_BYTES_MAX:
            state["refused"] += 1
            refusal = struct.pack(">ihqqq", partition, MESSAGE_TOO_LARGE, -1, -1, -1)
            return array([string(topic) + array([refusal])]) + bytes(4)
        with transactions:
            is_held = hold.is_set()
            hold.clear()
        if is_held:
            state["held"] = True
            release.wait()
        response = self.transact(PRODUCE, request, body)
        if is_held:
            answered.set()
        return response

    def transact(self, key: int, request: bytes, body: Cursor) -> bytes:
        """The mock issues a new producer id instead of raising the epoch. Changing the epoch in the
        requests of earlier producers makes it reject them as a real broker would."""
        with transactions:
            for producer in fenced:
                request = request.replace(producer + bytes(2), producer + b"\0\1")
            response = self.forward(request)
            if key != INIT_PRODUCER or (length := body.take("xB")[0]) == 0:
                return response
            if deny_transactions.is_set():
                return response[:5] + struct.pack(">h", 53) + response[7:]
            name, producer = body.take(f"{length - 1}s")[0], response[7:15]
            if response[5:7] == bytes(2):
                fenced.update({producers.get(name, producer)} - {producer})
                producers[name] = producer
            return response


class TokenEndpoint(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        credentials = base64.b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode()
        client, secret = map(unquote_plus, credentials.split(":"))
        expected = {"grant_type": "client_credentials", "scope": "kafka api://a/.default"}
        if (self.path, client, form) == ("/token/", "bridge", expected) and secret.startswith("valid"):
            token = f"token-{time.time_ns()}"
            tokens[token] = time.time() + TOKEN_SECONDS
            state["secrets"].append(secret)
            status, document = 200, {"access_token": token, "expires_in": TOKEN_SECONDS}
        else:
            status, document = 401, {"error": "invalid_client", "error_description": secret}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_: object) -> None:
        pass


def tls_context(directory: Path) -> ssl.SSLContext:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, HOST)])
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(HOST))]), False)
    (directory / "ca.pem").write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM))
    (directory / "key.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "ca.pem", directory / "key.pem")
    return context


tls = tls_context(Path(sys.argv[2])) if len(sys.argv) > 2 else None
server = socketserver.ThreadingTCPServer((HOST, 0), Connection)
issuer = ThreadingHTTPServer((HOST, 0), TokenEndpoint)
for each in (server, issuer):
    each.daemon_threads = True
    threading.Thread(target=each.serve_forever, daemon=True).start()
state["brokers"] = f"{HOST}:{server.server_address[1]}"
state["token_url"] = f"http://{HOST}:{issuer.server_address[1]}/token/"
print(json.dumps(state), flush=True)
for command in map(str.strip, sys.stdin):
    if command != "state":
        {"hold": hold, "release": release, "deny-transactions": deny_transactions,
         "limit-batches": limit_batches}[command].set()
    if command == "release":
        assert answered.wait(60), "no request was held"
    print(json.dumps(state), flush=True)
