"""An HTTPS gateway that forwards only authenticated requests to a search engine.

usage: gateway.py UPSTREAM_HOST:PORT DIRECTORY

Writes its CA certificate to DIRECTORY/ca.pem, then prints its port. Signatures are checked with
botocore. Rejected requests are logged to standard error.
"""

import hashlib
import http.client
import ipaddress
import re
import ssl
import sys
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

API_KEY = "aWQ6a2V5=="
TOKEN = "session/token+1="
SIGNER = SigV4Auth(Credentials("AKIDEXAMPLE", "example/secret", TOKEN), "es", "us-west-2")
AUTHORIZATION = re.compile(
    r"AWS4-HMAC-SHA256 Credential=(\S+), SignedHeaders=(\S+), Signature=(\S+)"
)
TIMEOUT_S = 60


class Gateway(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def is_signed(self, body: bytes) -> bool:
        match = AUTHORIZATION.fullmatch(self.headers.get("authorization", ""))
        if not match:
            return False
        headers = {name: self.headers[name] for name in match[2].split(";")}
        request = AWSRequest(self.command, f"https://{headers['host']}{self.path}", headers, body)
        request.context["timestamp"] = headers["x-amz-date"]
        text = SIGNER.string_to_sign(request, SIGNER.canonical_request(request))
        return (
            headers.get("x-amz-security-token") == TOKEN
            and headers.get("x-amz-content-sha256") == hashlib.sha256(body).hexdigest()
            and match[1] == SIGNER.scope(request)
            and match[3] == SIGNER.signature(text, request)
        )

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.headers.get("authorization") == f"ApiKey {API_KEY}" or self.is_signed(body):
            upstream = http.client.HTTPConnection(sys.argv[1], timeout=TIMEOUT_S)
            upstream.request(self.command, self.path, body)
            response = upstream.getresponse()
            status, reply = response.status, response.read()
            upstream.close()
        else:
            print("rejected", self.command, self.path, file=sys.stderr, flush=True)
            status, reply = 403, b'{"Message": "access denied"}'
        self.send_response_only(status)
        self.send_header("content-length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    do_GET = do_PUT = do_POST = do_DELETE = forward


def create_certificates(directory: Path) -> ssl.SSLContext:
    ca_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    now = datetime.now(timezone.utc)

    def issue(name: str, owner: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> bytes:
        certificate = (
            x509.CertificateBuilder()
            .subject_name(x509.Name.from_rfc4514_string(name))
            .issuer_name(x509.Name.from_rfc4514_string("CN=ca"))
            .public_key(owner.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1))
            .not_valid_after(now + timedelta(days=1))
            .add_extension(extension, critical=False)
            .sign(ca_key, hashes.SHA256())
        )
        return certificate.public_bytes(serialization.Encoding.PEM)

    (directory / "ca.pem").write_bytes(issue("CN=ca", ca_key, x509.BasicConstraints(True, None)))
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (directory / "server.pem").write_bytes(private + issue("CN=engine", key, names))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem")
    return context


server = ThreadingHTTPServer(("127.0.0.1", 0), Gateway)
server.socket = create_certificates(Path(sys.argv[2])).wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
