"""Imitates the hosts of an installation, and runs the commands of the manual against them.

Hosts are loopback addresses. Their file systems are directories, which share `/mnt`. `ssh` and `sudo`
are replaced by scripts that act on those directories, and `Systemd` starts what the units specify.
"""

import http.client
import http.server
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from rigs.launcher import Process

BINARY, DIR = Path(sys.argv[1]), Path(sys.argv[2])
DOCS = Path(__file__).resolve().parents[4] / "docs"
# A network of its own lets the test use the documented ports beside other tests.
NET = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}."
QUEUE = f"http://{NET}99:9324/000000000000/listings"
SYSTEMD = (f"{NET}99", 9325)
TIMEOUT_S = 180
ENV = {
    "PATH": f"{DIR}/bin:{BINARY.parent}:/usr/bin:/bin",
    "HOME": str(DIR),
    "WAIT_SECONDS": str(TIMEOUT_S),
    "AWS_ACCESS_KEY_ID": "dummy",
    "AWS_SECRET_ACCESS_KEY": "dummy",
    "AWS_REGION": "us-west-2",
    "AWS_ENDPOINT_URL": f"http://{NET}99:9324",
    "AWS_EC2_METADATA_DISABLED": "true",
}
SCRIPTS = {
    "ssh": '[ -d "$HOME/roots/$2" ] && DESTDIR="$HOME/roots/$2" SYSTEMCTL="$HOME/bin/manage" exec sh -c "$3"',
    "sudo": '[ -n "$DESTDIR" ] && exec "$@"',
    "manage": f'exec curl -qsSf --noproxy "*" --data-raw "${{DESTDIR##*/}} $*" http://{SYSTEMD[0]}:{SYSTEMD[1]}',
    # A host's `platbook` runs the installed release with the paths of its configuration adjusted.
    "on-host": """root=${0%/usr/bin/platbook} copy=$(mktemp "$HOME/config.XXXXXX")
sed -E "s#\\"/(etc|var)/#\\"$root/\\1/#; s#\\"/mnt/#\\"$HOME/mnt/#" "$PLATBOOK_CONFIG" >"$copy"
for word; do
    shift
    case $word in /mnt/*) word=$HOME$word ;; esac
    set -- "$@" "$word"
done
PLATBOOK_CONFIG=$copy exec "$HOME/bin/platbook" "$@"
""",
}
exports: list[str] = []


class Systemd:
    """Runs the units of all hosts. A process that exits by itself fails the test, with two exceptions."""

    def __init__(self) -> None:
        self.running: dict[tuple[str, str], Process] = {}
        self.lock = threading.RLock()

    def log(self, host: str, service: str) -> str:
        return (DIR / f"{service}-{host}.log").read_text()

    def spawn(self, host: str, service: str, words: list[str], env: dict[str, str]) -> None:
        # As under systemd, each server has its own session. Linux divides a busy machine between sessions, and
        # the heartbeats of twenty servers would use up the share of one. The variable ends them with this script.
        env = ENV | env | {"PLATBOOK_PARENT": str(os.getpid())}
        with self.lock:
            self.running[host, service] = Process(
                f"{service} on {host}", words, DIR / f"{service}-{host}.log", cwd=DIR, env=env, start_new_session=True)

    def start(self, host: str, service: str) -> None:
        root = DIR / "roots" / host
        unit = dict(re.findall(r"(?m)^(\w+)=(.*)", (root / f"etc/systemd/system/platbook-{service}.service").read_text()))
        variable, file = unit["Environment"].split("=")
        if (host, service) not in self.running:
            self.spawn(host, service, f"{root}{unit['ExecStart']}".split(), {variable: f"{root}{file}"})

    def stop(self, host: str, service: str) -> None:
        with self.lock:
            if process := self.running.pop((host, service), None):
                process.stop(TIMEOUT_S)

    def kill(self, is_chosen: Callable[[str], bool]) -> None:
        with self.lock:
            for key in [key for key in self.running if is_chosen(key[0])]:
                self.running.pop(key).crash()

    def create_directories(self, host: str) -> None:
        for unit in DIR.glob(f"roots/{host}/etc/systemd/system/*.service"):
            for path in re.findall(r"(?m)^(?:WorkingDirectory|ReadWritePaths)=/(.*)", unit.read_text()):
                (DIR / "roots" / host / path).mkdir(parents=True, exist_ok=True)

    def perform(self, host: str, action: str, *words: str) -> None:
        if action == "daemon-reload":
            return self.create_directories(host)
        service = words[-1].removeprefix("platbook-").removesuffix(".service")
        assert action in ("enable", "disable", "restart", "try-restart"), action
        starts = action in ("enable", "restart") or (action == "try-restart" and (host, service) in self.running)
        if action != "enable":
            self.stop(host, service)
        if starts:
            self.start(host, service)

    def restart_sql(self) -> None:
        """Does the work of `Restart=`, because the server may start before the warehouse has created the tables."""
        with self.lock:
            for (host, service), process in list(self.running.items()):
                if service == "sql" and process.poll() == 1:
                    self.perform(host, "restart", service)

    def check(self) -> None:
        with self.lock:
            for (host, service), process in self.running.items():
                if process.poll() is not None and (service, process.returncode) != ("sql", 1):
                    log = self.log(host, service)
                    assert "was removed from its cluster" in log, f"{service} on {host} exited: {log[-2000:]}"

    def services(self) -> set[str]:
        with self.lock:
            return {service for _, service in self.running} - {"feed"}


systemd = Systemd()


class Systemctl(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with systemd.lock:
            systemd.perform(*self.rfile.read(int(self.headers["Content-Length"])).decode().split())
        self.send_response_only(204)
        self.end_headers()


class Manager(http.server.HTTPServer):
    def service_actions(self) -> None:
        systemd.restart_sql()


def prepare_hosts(release: Path) -> None:
    (DIR / "bin").mkdir()
    (DIR / "mnt").mkdir()
    for name, script in SCRIPTS.items():
        (DIR / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (DIR / "bin" / name).chmod(0o755)
    install_package(release)
    for number in range(1, 10):
        root = DIR / f"roots/{NET}{number}"
        (root / "usr/bin").mkdir(parents=True)
        (root / "usr/bin/platbook").symlink_to(DIR / "bin/on-host")
        (root / "mnt").symlink_to(DIR / "mnt")
    threading.Thread(target=Manager(SYSTEMD, Systemctl).serve_forever, daemon=True).start()


def install_package(binary: Path) -> None:
    (DIR / "bin/new").symlink_to(binary)
    (DIR / "bin/new").replace(DIR / "bin/platbook")


def destroy(host: str) -> None:
    systemd.kill(lambda other: other == host)
    shutil.rmtree(DIR / "roots" / host)


def run(command: str) -> subprocess.CompletedProcess[str]:
    words = ["sh", "-ec", "\n".join([*exports, command])]
    return subprocess.run(words, cwd=DIR, env=ENV, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * TIMEOUT_S)


def shell(command: str) -> str:
    done = run(command)
    systemd.check()
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def refused(command: str, reason: str) -> None:
    done = run(command)
    assert done.returncode != 0 and reason in done.stderr, f"{command}: {done.stdout}{done.stderr}"


def eventually(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        systemd.check()
        try:
            check()
            return
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


def expect(status: int, address: str, request: str, tls: str = "", token: str = "", body: object = None,
           browser: dict[str, str] | None = None) -> str:
    """Sends a request with the certificate in the directory `tls`, the token in the file `token`, or the
    headers in `browser`, which also receives the response's cookie."""
    context = ssl.create_default_context(cafile=DIR / "site/ca/ca.crt")
    if tls:
        context.load_cert_chain(DIR / tls / "tls.crt", DIR / tls / "tls.key")
    headers = {"Content-Type": "application/json", **(browser or {})}
    if token:
        headers["Authorization"] = f"Bearer {(DIR / token).read_text().strip()}"
    connection = http.client.HTTPSConnection(address, context=context, timeout=30)
    method, path = request.split()
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    text = response.read().decode()
    if browser is not None and (cookie := response.getheader("Set-Cookie")):
        browser["Cookie"] = cookie.split(";")[0]
    connection.close()
    assert response.status == status, f"{request} at {address} as {tls or token}: {response.status} {text}"
    return text


def section(page: str, heading: str) -> str:
    text = (DOCS / page).read_text().replace("10.0.0.", NET)
    return text.split(f"\n## {heading}\n")[1].split("\n## ")[0]


def steps(text: str) -> list[tuple[str, str]]:
    """Returns each command of the transcripts with the output that they show."""
    found = re.findall(r"(?m)^\$ (.*)\n((?:[^$`\n].*\n|\n)*)", text)
    assert found, text
    return found


def step(command: str, shown: str) -> None:
    if command.startswith("export "):
        return exports.append(command)
    began = time.monotonic()
    printed = shell(command)
    assert re.fullmatch(".*".join(map(re.escape, shown.split("..."))), printed, re.S), f"{command}: {printed}"
    print(f"$ {command}  # {time.monotonic() - began:.1f} s\n{printed}", end="", flush=True)


def edit(pattern: str, replacement: str) -> None:
    """Changes the description."""
    text, count = re.subn(pattern, replacement, (DIR / "site.toml").read_text(), flags=re.M)
    assert count > 0, pattern
    (DIR / "site.toml").write_text(text)


def apply_diff(text: str) -> None:
    (diff,) = re.findall(r"```diff\n(.*?)```", text, re.S)
    old, new = ("\n".join(line[1:] for line in diff.splitlines() if line[0] in signs) for signs in (" -", " +"))
    edit(re.escape(old), new)
