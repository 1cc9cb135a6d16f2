"""Follows docs/serve-backup.md and docs/serve-grow.md with a running server."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import hosts
from rigs.launcher import until
from rigs.served import Server, stat

DATA = "/var/lib/platbook/serve"
HISTORY = "SELECT id, revision, list_price FROM listing_changes"
NOTES = "/api/account/entries/notes"


def backups(report: str) -> dict[str, int]:
    """Returns the restorable time of each part in the doctor's report, or 0."""
    return {part["part"]: part.get("until", 0) for part in json.loads(report)["backups"]}


def attempt(server: Server, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([server.program, *words], env=server.env, cwd=server.work, capture_output=True, text=True, timeout=300)


def history(server: Server) -> set[str]:
    return set(server.run("sql", "-o", "csv", HISTORY).splitlines())


def contents(server: Server) -> dict[str, Any]:
    until("the site responds", lambda: server.request(NOTES)[0] == 200)
    return {"listings": sorted(server.run("zip", "98103", "-o", "ndjson").splitlines()), "notes": server.request(NOTES)}


@contextmanager
def unmounted(server: Server, mount: Path) -> Iterator[None]:
    """Leaves an empty mount point, which the doctor must report and not even a restarted service may write to."""
    aside = mount.rename(mount.with_suffix(".off"))
    mount.mkdir()
    until("the doctor names the cause", lambda: "backup location is unavailable" in attempt(server, "doctor").stdout)
    assert not any(backups(attempt(server, "doctor", "-o", "json").stdout).values())
    logs = [server.data / f"logs/{name}.log" for name in ("alerts", "backup", "warehouse")]
    for log in logs:
        os.kill(server.children()[log.stem], signal.SIGKILL)
        log.rename(log.with_suffix(".killed"))
    until("the restarted services wait", lambda: all("check the backup's mount" in log.read_text() for log in logs))
    yield
    # This fails unless the mount point is still empty.
    aside.rename(mount)


def lose(server: Server, mount: Path | None = None) -> tuple[dict[str, Any], set[str]]:
    """Destroys the server as soon as the doctor reports a last change as backed up. Returns what it had."""
    key = json.loads(contents(server)["listings"][0])["ListingKey"]
    assert server.request(f"{NOTES}/{key}", "PUT", {"text": f"start {server.starts}"})[0] < 300
    now = time.time() * 1000

    def is_backed_up() -> bool:
        time.sleep(2)
        times = backups(attempt(server, "doctor", "-o", "json").stdout)
        return all(times.get(part, 0) > now for part in ("listings", "users", "history", "configuration"))

    until("every part is backed up", is_backed_up)
    had = contents(server), history(server)
    assert len(had[1]) > len(had[0]["listings"]), "the history lacks listings"
    with unmounted(server, mount) if mount else nullcontext():
        children = server.children().values()
        server.kill()
        until("its processes have ended", lambda: not any(map(stat, children)))
    if (server.data / "recovery.key").exists():
        (server.data / "recovery.key").rename(server.work / "recovery.key")
    shutil.rmtree(server.data)
    return had


def restore(server: Server, backup: Path | str, had: tuple[dict[str, Any], set[str]], member: str, inbox: Callable[[], str]) -> None:
    """`inbox` returns the text of all emails to `member`, who has to sign in again."""
    page = hosts.section("serve-backup.md", "Restoring the server").replace("\\\n", "")
    (line,) = re.findall(r"(?m)^sudo -u platbook (platbook serve .*)", page)
    line = line.replace(DATA, shlex.quote(str(server.data))).replace("/mnt/backup/platbook", shlex.quote(str(backup)))
    done = subprocess.run(["sh", "-c", f"exec {line}"], env=server.env, cwd=server.work, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0 and "Restored." in done.stdout, done.stdout + done.stderr
    print(done.stdout, end="")
    server.start()

    def tokens() -> set[str]:
        return set(re.findall(r"/sign-in\S*#([\w-]+)", inbox()))

    used = tokens()
    until("the site responds", lambda: server.request("/auth/link", "POST", {"email": member, "next": "/"})[0] < 300)
    until("a link arrives", lambda: tokens() - used)
    assert server.request("/auth/session", "POST", {"token": (tokens() - used).pop()})[0] == 200
    assert contents(server) == had[0]
    until("the history has caught up", lambda: attempt(server, "warehouse", "verify").returncode == 0)
    assert history(server) >= had[1]


def grow(server: Server, listings: int) -> None:
    """Leaves three hosts running, with the site at its old address."""
    had = contents(server), history(server)
    assert len(had[0]["listings"]) == listings
    cluster = json.loads(server.run("cluster", "status", "-o", "json"))["cluster"]
    hosts.prepare_hosts(server.program)
    hosts.ENV.update({name: value for name, value in server.env.items() if name.startswith("AWS_")})
    # The first host sees this directory at its real path.
    link = hosts.DIR / f"roots/{hosts.NET}1{server.work}"
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(server.work)
    (description,) = re.findall(r"```toml\n(.*?)```", hosts.section("serve-grow.md", "Describe the hosts"), re.S)
    (hosts.DIR / "site.toml").write_text(description)
    for command, shown in hosts.steps(hosts.section("serve-grow.md", "Adopt the server").replace(DATA, str(server.data))):
        if command == "site/deploy.sh":
            # The script stops only the package's unit by itself.
            hosts.refused(command, "a server is running")
            server.stop()
        if "chown" not in command:
            hosts.step(command.removeprefix("sudo "), shown)
    assert "has adopted" in attempt(server, "serve", f"--data={server.data}", "--prepare").stderr
    server.env["PLATBOOK_CONFIG"] = str(hosts.DIR / "site/admin.toml")
    assert json.loads(server.run("cluster", "status", "-o", "json"))["cluster"] == cluster
    assert contents(server) == had[0]
    hosts.eventually(partial(hosts.shell, "platbook cluster verify --deadline-ms 60000 && site/run.sh warehouse verify"))
    assert set(hosts.shell(f"site/run.sh sql -o csv '{HISTORY}'").splitlines()) >= had[1]
    now = time.time() * 1000
    until("the backup continues", lambda: min(backups(hosts.run("sleep 2; platbook doctor -o json").stdout).values()) > now)
    hosts.eventually(partial(hosts.shell, "platbook doctor -o table"))
    # From now on it is an ordinary installation.
    assert "changed" not in hosts.shell("platbook setup site.toml --out site && site/deploy.sh && site/restart.sh sql")
