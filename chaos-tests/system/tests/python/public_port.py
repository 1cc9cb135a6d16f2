"""Tests the public port with real clients: public_port.py SCENARIO PLATBOOK DIRECTORY"""

import json
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from advising import Advising, identifier
from pebble import Pebble, self_sign
from rigs.served import Process, Server, free_port

DOMAIN = Pebble.domain
FAILING = "platbook_console_certificate_failing"


def handshake(port: int, root: Path, protocol: str = "http/1.1") -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile=root)
    context.set_alpn_protocols([protocol])
    return context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname=DOMAIN)


def presented(port: int, root: Path) -> bytes | None:
    with handshake(port, root) as connection:
        return connection.getpeercert(binary_form=True)


def curl(*words: str) -> str:
    """Returns the body, a space and the status."""
    command = ["curl", "--silent", "--noproxy", "*", "--ipv4", "--max-time", "60", "--write-out", " %{http_code}", *words]
    return subprocess.run(command, capture_output=True, text=True).stdout


class Console:
    """Runs a console, which needs no store for its certificates."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.private = f"127.0.0.1:{free_port()}"

    @contextmanager
    def __call__(self, *flags: str) -> Iterator[Process]:
        port, log = self.server.port, self.server.work / "console.log"
        absent = f"http://127.0.0.1:{free_port()}"
        process = Process("console", [
            self.server.program, "console", f"--listen={self.private}", f"--router={absent}", f"--alerts={absent}", "--sign-in",
            f"--public-listen=127.0.0.1:{port}", f"--public-url=https://{DOMAIN}:{port}", f"--session-key={'k' * 32}", *flags,
        ], log, env=self.server.env)
        try:
            yield process
        finally:
            process.crash()
            print(log.read_text()[-2000:])

    def await_metrics(self, process: Process, text: str) -> None:
        process.await_ready(lambda: text in curl(f"http://{self.private}/metrics"), 120)


def advice(server: Server) -> None:
    """Meets an authority that limits orders, and then revokes certificates."""
    console = Console(server)
    with Pebble(server.work / "pebble", server.port) as pebble, Advising(pebble) as authority:
        acme = [*authority.flags, f"--acme-data={server.work / 'acme'}"]

        def await_advice(process: Process, answers: int) -> str:
            """Returns the identifier of the certificate in use, once the console has asked about it."""
            process.await_ready(lambda: len(authority.asked) >= answers, 120)
            console.await_metrics(process, f"{FAILING} 0")
            current = identifier(presented(server.port, pebble.root) or b"")
            assert authority.asked[answers - 1:] == [current], authority.asked
            return current

        # The console's own first delay is 10 seconds.
        authority.pause_seconds = 13
        with console(*acme) as process:
            console.await_metrics(process, "retrying in 13 s")
            first = await_advice(process, 1)
        refused, accepted = authority.orders
        assert accepted.at - refused.at >= 13 and accepted.replaces is None

        authority.revoked.add(first)
        with console(*acme) as process:
            second = await_advice(process, 3)
        assert second != first and [order.replaces for order in authority.orders[2:]] == [first]

        # A crash between issuing and saving leaves a certificate that counts as replaced.
        authority.revoked.add(second)
        authority.replaced.add(second)
        with console(*acme) as process:
            assert await_advice(process, 5) != second
        assert [order.replaces for order in authority.orders[3:]] == [second, None]


def certificates(server: Server) -> None:
    """Follows a console through the life of its certificates."""
    port, work = server.port, server.work
    console = Console(server)
    await_metrics = console.await_metrics

    # The authority cannot reach the port, as behind a firewall.
    authority = Pebble(work / "pebble", free_port())
    acme = [*authority.flags, f"--acme-data={work / 'acme'}"]
    with authority, console(*acme) as process:
        await_metrics(process, f"{FAILING} Last error: the authority cannot validate {DOMAIN}: Failed to connect")

    # It has now forgotten the account. The first certificate is soon due.
    authority.tls_port, authority.lifetime_seconds = port, 12
    with authority, console(*acme) as process:
        seen = set()

        def is_renewed() -> bool:
            seen.add(presented(port, authority.root))
            return len(seen) > 1

        process.await_ready(is_renewed, 120)

    authority.lifetime_seconds = 86_400
    with authority, console(*acme) as process:
        process.await_ready(lambda: presented(port, authority.root), 120)
        last = presented(port, authority.root) or b""
        [saved] = work.glob("acme/*/*.pem")
        process.await_ready(lambda: ssl.DER_cert_to_PEM_cert(last) in saved.read_text(), 120)
    assert {path.stat().st_mode & 0o777 for path in work.glob("acme/*/*.[pj]*")} == {0o600}

    # A restart does not need the authority.
    with console(*acme) as process:
        await_metrics(process, f"{FAILING} 0")
        assert presented(port, authority.root) == last

    chain, key = work / "chain.pem", work / "key.pem"
    self_sign(chain, key, f"DNS:{DOMAIN}")
    with console(f"--certificate={chain}", f"--certificate-key={key}") as process:
        await_metrics(process, f"{FAILING} 0")
        # Half of a renewal leaves the old certificate in use.
        self_sign(work / "next.pem", key, f"DNS:{DOMAIN}")
        await_metrics(process, "does not fit")
        assert presented(port, chain)
        (work / "next.pem").replace(chain)
        await_metrics(process, f"{FAILING} 0")
        # The private port of this console is open to local clients. The public one must not be.
        for path, status in [("healthz", 200), ("metrics", 401), ("api/cluster", 401), ("v1/export", 404)]:
            assert curl("--cacert", str(chain), f"https://{DOMAIN}:{port}/{path}").endswith(f" {status}"), path
        assert f"location: https://{DOMAIN}:{port}\n" in curl("--include", f"http://127.0.0.1:{port}/api/about")


class UnconditionalBucket(BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(501 if "If-None-Match" in self.headers else 200)
        self.send_header("ETag", '"1"')
        self.end_headers()


def refuses_an_unfit_bucket(server: Server) -> None:
    bucket = HTTPServer(("127.0.0.1", 0), UnconditionalBucket)
    threading.Thread(target=bucket.serve_forever, daemon=True).start()
    aws = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{bucket.server_port}", "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "a"}
    command = [str(server.program), "serve", f"--data={server.data}", f"--listen=127.0.0.1:{server.port}", "--backup=s3://firm"]
    done = subprocess.run(command, env=server.env | aws, capture_output=True, text=True, timeout=120)
    assert done.returncode == 2 and "lacks conditional writes" in done.stderr, done


def create_key(server: Server, purpose: str, private: bool = False) -> str:
    status, text = server.request("/api/keys", "POST", {"name": purpose, "purpose": purpose, "private": private})
    assert status < 300, text
    return json.loads(text)["secret"]


def programs(server: Server, root: Path) -> None:
    # The stream of changes needs the grant `private`.
    keys = {purpose: create_key(server, purpose, private=purpose == "read") for purpose in ("load", "read")}
    for purpose, key in keys.items():
        (server.work / f"{purpose}.key").write_text(key)

    def call(purpose: str, path: str, *words: str) -> str:
        return curl("--cacert", str(root), "--oauth2-bearer", keys[purpose], server.url + path, *words)

    listing = json.dumps({"PostalCode": "98103", "ListPrice": 512_345, "StandardStatus": "Active"})
    for version in ("--http1.1", "--http2"):
        path = f"/v1/listings/a%2F{version}"
        create = [version, "--request", "PUT", "--header", "If-None-Match: *", "--json", listing]
        assert [call(purpose, path, *create)[-3:] for purpose in ("read", "load", "load")] == ["403", "200", "412"]
        assert "512345" in call("read", path, version)
    server.process.await_ready(lambda: "a/--http2" in call("read", "/v1/search?zip=98103"), 120)
    # This response never ends, so its events arrive only if it is streamed.
    server.process.await_ready(lambda: "512345" in call("read", "/v1/changes?from=beginning", "--max-time", "2"), 120)
    assert "<html" in curl("--cacert", str(root), f"{server.url}/u/unknown")


def psql(server: Server, key: str, options: str) -> str:
    target = f"host={DOMAIN} hostaddr=127.0.0.1 port={server.port} {options}"
    env = server.env | {"PGPASSWORD": key}
    done = subprocess.run(["psql", target, "-XAtwc", "SELECT 6 * 7"], env=env, capture_output=True, text=True, timeout=120)
    return done.stdout + done.stderr


def clients(server: Server) -> None:
    """Reaches a whole server through its one port, with HTTPS and then as a proxy would."""
    refuses_an_unfit_bucket(server)
    with Pebble(server.work / "pebble", server.port) as authority:
        server.start(f"--domain={DOMAIN}", *authority.flags, f"--smtp=smtp://127.0.0.1:{free_port()}")
        server.printed("Email does not work yet: .*Connection refused")
        server.printed("HTTPS is ready")
    server.root = authority.root
    server.sign_in("admin@example.com")
    programs(server, authority.root)

    key = create_key(server, "sql")
    verified = f"sslmode=verify-full sslrootcert={authority.root}"
    server.process.await_ready(lambda: psql(server, key, verified) == "42\n", 120)
    assert "FATAL" in psql(server, "pbk_wrong", verified)
    assert "requires encryption" in psql(server, key, "sslmode=disable")
    # Since PostgreSQL 17, a client may start with the handshake. The reply asks for the password.
    with handshake(server.port, authority.root, "postgresql") as direct:
        direct.sendall(b"\0\0\0\x10\0\x03\0\0user\0a\0\0")
        assert direct.recv(9) == b"R\0\0\0\x08\0\0\0\x03"
    server.stop()

    server.start("--behind-proxy")
    assert server.url == f"https://{DOMAIN}" and "Email does not work" not in server.output()
    url = f"http://127.0.0.1:{server.port}/api/zips/98103"
    assert curl(url).endswith(" 401")
    server.process.await_ready(lambda: "512345" in curl("--cookie", server.cookie, url), 120)
    server.process.await_ready(lambda: psql(server, key, "") == "42\n", 120)
    rows = "".join(f"{number},98115,{'x' * 5_000}\n" for number in range(500))
    (server.work / "large.csv").write_text("ListingKey,PostalCode,PublicRemarks\n" + rows)
    router = f"--router=http://127.0.0.1:{server.port}"
    server.run("load", "large.csv", router, "--bearer-file=load.key")
    assert len(server.run("zip", "98115", router, "--bearer-file=read.key").splitlines()) == 500
    server.stop()


if __name__ == "__main__":
    scenario, program, directory = sys.argv[1:]
    {"advice": advice, "certificates": certificates, "clients": clients}[scenario](Server(Path(directory), Path(program)))
