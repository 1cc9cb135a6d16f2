"""Starts `platbook serve` without settings, and then adds two queues: first_start.py PLATBOOK WORK"""

import json
import subprocess
import sys
from pathlib import Path

from rigs.served import Server, stat
from rigs.launcher import Process, free_port, until


def refusal(server: Server, status: int, *flags: str) -> str:
    command = ["platbook", "serve", f"--data={server.data}", *flags]
    done = subprocess.run(command, env=server.env, capture_output=True, text=True, timeout=120)
    assert done.returncode == status, done
    return done.stderr


def main() -> None:
    program, work = map(Path, sys.argv[1:])
    server = Server(work, program)
    server.env |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": "us-east-1"}
    server.start()
    assert all(f"without --{flag}" in server.output() for flag in ("domain", "backup", "smtp")), server.output()
    assert server.request("/api/zips/98103")[0] == 401
    server.sign_in("admin@example.com")
    assert server.run("console", "invite").startswith(f"{server.url}/sign-in#")
    assert "another server" in refusal(server, 1)
    assert "restarted" not in server.output(), server.output()
    log = server.data / "warehouse/listing_changes/_delta_log"
    retention = '"domain":"platbook.derived-retention-hours","configuration":"24"'
    until("the tables have the retention", lambda: any(retention in it.read_text() for it in log.glob("*.json")))
    children = server.children()
    server.stop()
    assert children and not any(map(stat, children.values()))

    settings = server.data / "serve.toml"
    saved = settings.read_text()
    assert "example.com" in refusal(server, 2, "--prepare", "--members=example.com")
    assert "absent.pem" in refusal(server, 2, "--prepare", "--domain=homes.example.com", "--certificate=absent.pem")
    assert settings.read_text() == saved
    settings.write_text(f"{saved}[search]\nspeed = 1\n")
    assert "unknown key `search.speed`" in refusal(server, 2)

    queues = {}
    for name in ("east", "west"):
        address = f"127.0.0.1:{free_port()}"
        Process(name, [program, "feed", "serve", "--listen", address], work / f"{name}.log", env=server.env)
        queues[name] = f"http://{address}/000000000000/listings"
    settings.write_text(f'{saved}[serve.sources.west]\nqueue_url = "{queues["west"]}"\n')
    server.start("--queue", queues["east"])
    for name, url in queues.items():
        (work / "message.ndjson").write_text(json.dumps({"ListingKey": name, "PostalCode": "98103", "ListPrice": 500_000}))
        server.run("feed", "send", "--queue-url", url, "message.ndjson")
        until(f"{name} is ingested", lambda: f'"{name}"' in server.request("/api/zips/98103")[1])
    server.stop()

    (server.data / "node").rename(work / "lost")
    assert "is missing" in refusal(server, 1)


if __name__ == "__main__":
    main()
