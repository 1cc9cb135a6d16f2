"""Gives a server a bucket and a new release, and restores it despite mistakes: bucket_restore.py PLATBOOK WORK"""

import json
import quopri
import sys
from pathlib import Path

import boto3
from journey_keep import attempt, history, lose, restore
from rigs.launcher import Process, free_port, until
from moto.server import ThreadedMotoServer
from rigs.served import Server

BACKUP = "s3://vault/platbook"
LISTINGS = 20
server = Server(Path(sys.argv[2]), Path(sys.argv[1]))
# The layout of the package, in which commands find the bucket's keys by themselves.
server.data = server.work / "var/lib/platbook/serve"
KEYS = server.work / "etc/platbook/serve.env"
SERVE = ["serve", f"--data={server.data}", "--prepare"]
RESTORE = [f"--restore={BACKUP}", "--recovery-key=recovery.key"]


def refused(reason: str, *flags: str) -> None:
    done = attempt(server, *SERVE, *flags)
    assert done.returncode != 0 and reason in done.stderr, done.stdout + done.stderr


def inbox() -> str:
    return "".join(quopri.decodestring(file.read_bytes()).decode(errors="replace") for file in server.data.glob("alerts/mailbox/new/*"))


def start_without_backup() -> set[str]:
    server.data.mkdir(parents=True)
    (server.data / "serve.toml").write_text("[warehouse]\nevery = 2\n[backup]\nevery = 1\n")
    server.start()
    server.sign_in("admin@example.com")
    rows = "".join(f"H{number},98103,{500_000 + number},Active\n" for number in range(LISTINGS))
    (server.work / "homes.csv").write_text(f"ListingKey,PostalCode,ListPrice,StandardStatus\n{rows}")
    server.run("load", "homes.csv")
    until("the history has the listings", lambda: attempt(server, "warehouse", "verify").returncode == 0)
    rows_before = history(server)
    assert "Upgrade step" not in server.output()
    server.stop()
    return rows_before


def main() -> None:
    port = free_port()
    ThreadedMotoServer("127.0.0.1", port, verbose=False).start()
    endpoint = f"http://127.0.0.1:{port}"
    server.env |= {"AWS_ENDPOINT_URL": endpoint}
    KEYS.parent.mkdir(parents=True)
    KEYS.write_text('# The bucket\nAWS_ACCESS_KEY_ID=x\nAWS_SECRET_ACCESS_KEY="x"\nAWS_REGION=us-east-1\n')
    s3 = boto3.client("s3", "us-east-1", endpoint_url=endpoint, aws_access_key_id="x", aws_secret_access_key="x")
    s3.create_bucket(Bucket="vault")

    def first_generation() -> object:
        return s3.list_objects_v2(Bucket="vault", Prefix="platbook/generation-1/")["Contents"]

    rows_before = start_without_backup()
    (server.data / "release.json").write_text(json.dumps({"release": "earlier", "steps_done": 0}))
    server.start(f"--backup={BACKUP}")
    server.printed("Upgrade step done: cluster republish")
    assert (server.data / "rollback/alerts-earlier.redb").exists()
    assert history(server) >= rows_before and not (server.data / "warehouse").exists()
    had = lose(server)
    files = first_generation()

    refused("pass --restore", f"--backup={BACKUP}")
    refused("--recovery-key", f"--backup={BACKUP}", "--restore")
    (server.work / "wrong.key").write_text("0" * 40)
    refused("key is wrong", RESTORE[0], "--recovery-key=wrong.key")
    log = server.work / "interrupted.log"
    interrupted = Process("restore", [server.program, *SERVE, *RESTORE], log, env=server.env, cwd=server.work)
    interrupted.await_ready(lambda: "reading the backup" in log.read_text(), 300)
    interrupted.crash()
    restore(server, BACKUP, had, "admin@example.com", inbox)
    server.stop()
    refused("already has a server", *RESTORE)
    assert first_generation() == files, "the restore has changed its source"


if __name__ == "__main__":
    main()
