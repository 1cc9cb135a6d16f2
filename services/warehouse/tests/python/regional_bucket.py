"""Runs a command against an S3 proxy that accepts only one profile's signatures for one region.

Usage: regional_bucket.py UPSTREAM DIR COMMAND... The command gets an AWS profile whose region is
wrong. Like S3, the proxy then responds with a redirect. botocore verifies each signature."""

import http.client
import http.server
import os
import re
import subprocess
import sys
import threading
from pathlib import Path

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

UPSTREAM, DIRECTORY, *COMMAND = sys.argv[1:]
REGION = "eu-west-1"
SIGNER = S3SigV4Auth(Credentials("analyst", "secret"), "s3", REGION)
statuses: list[int] = []


class Proxy(http.server.BaseHTTPRequestHandler):
    def is_signed(self) -> bool:
        found = re.search(r"SignedHeaders=(\S+), ?Signature=(\w+)", self.headers["authorization"])
        headers = {name: self.headers[name] for name in found[1].split(";")}
        request = AWSRequest(self.command, f"http://{self.headers['host']}{self.path}", headers)
        request.context["timestamp"] = self.headers["x-amz-date"]
        text = SIGNER.string_to_sign(request, SIGNER.canonical_request(request))
        return SIGNER.signature(text, request) == found[2]

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if f"/{REGION}/" not in self.headers["authorization"]:
            status, headers, body = 301, [("x-amz-bucket-region", REGION)], b""
        elif not self.is_signed():
            status, headers, body = 403, [], b"SignatureDoesNotMatch"
        else:
            upstream = http.client.HTTPConnection(UPSTREAM.removeprefix("http://"), timeout=30)
            upstream.request(self.command, self.path, body, dict(self.headers))
            response = upstream.getresponse()
            status, headers, body = response.status, response.getheaders(), response.read()
        statuses.append(status)
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
threading.Thread(target=server.serve_forever, daemon=True).start()
config = Path(DIRECTORY, "aws-config")
config.write_text(f"""[profile analyst]
region = us-west-2
endpoint_url = http://127.0.0.1:{server.server_port}
aws_access_key_id = analyst
aws_secret_access_key = secret
""")
env = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
env.update(AWS_PROFILE="analyst", AWS_CONFIG_FILE=str(config),
           AWS_SHARED_CREDENTIALS_FILE=os.devnull, AWS_EC2_METADATA_DISABLED="true")
subprocess.run(COMMAND, env=env, check=True, timeout=120)
assert 301 in statuses and 200 in statuses and 403 not in statuses, statuses
