"""Replaces the programs of a running server, as a package does: replaced_programs.py PLATBOOK WORK"""

import json
import os
import shutil
import signal
import sys
from pathlib import Path

from rigs.launcher import until
from rigs.served import Server, stat

RESTARTING = "restarting the whole server"


def install(built: Path, program: Path) -> None:
    draft = program.with_suffix(".new")
    shutil.copy2(built, draft)
    draft.rename(program)


def kill_and_await(server: Server, name: str) -> None:
    killed = server.children()[name]
    os.kill(killed, signal.SIGKILL)
    until(f"{name} runs again", lambda: server.children().get(name, killed) != killed)


def main() -> None:
    built, work = map(Path, sys.argv[1:])
    server = Server(work, work / "bin/platbook")
    server.program.parent.mkdir()
    for service in built.parent.glob("platbook-*"):
        (server.program.parent / service.name).symlink_to(service)
    install(built, server.program)
    server.start()
    (work / "homes.csv").write_text("ListingKey,PostalCode,ListPrice\nH1,98103,512345\n")
    server.run("load", "homes.csv")

    node = server.children()["node"]
    kill_and_await(server, "search")
    before = server.children()
    assert before["node"] == node, "an exit alone has restarted the server"

    # The record makes the same build count as a new release.
    record = server.data / "release.json"
    record.write_text(json.dumps(json.loads(record.read_text()) | {"release": "earlier"}))
    install(built, server.program)
    server.run("load", "homes.csv")
    assert server.children() == before and RESTARTING not in server.output(), "installing has restarted something"

    kill_and_await(server, "alerts")
    assert (server.data / "rollback/alerts-earlier.redb").exists(), "alerts has returned before its database was copied"
    assert not any(map(stat, before.values())), "a process of the earlier release still runs"
    until("the server serves again", lambda: server.output().count("Platbook is serving") == 2)
    assert "512345" in server.run("get", "H1")

    # The new programs are now the server's own.
    kill_and_await(server, "search")
    assert server.output().count(RESTARTING) == 1, server.output()
    server.stop()


if __name__ == "__main__":
    main()
