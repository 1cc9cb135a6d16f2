"""Runs a private PostgreSQL server, which `ops/setup/postgresql.sh` installs."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from installation import TIMEOUT, Installation, Process, endpoint

SETUP = Path(__file__).resolve().parents[4] / "ops/setup/postgresql.sh"


class Database(NamedTuple):
    programs: Path
    url: str

    def run(self, program: str, *args: str, script: str = "") -> str:
        line = [str(self.programs / program), f"--dbname={self.url}", *args]
        return subprocess.check_output(line, input=script, text=True, timeout=TIMEOUT)

    def dump(self) -> str:
        lines = self.run("pg_dump", "--no-owner", "--inserts").splitlines(keepends=True)
        # Older versions of psql reject the meta-commands of newer ones.
        return "".join(line for line in lines if not line.startswith("\\"))

    def restore(self, dump: str) -> None:
        self.run("psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", script=dump)


def clock_variables(site: Installation, directory: str) -> dict[str, str]:
    """Returns the environment that gives the server the installation's clock. See the C source."""
    library = Path(directory, "shifted_clock.so")
    source = Path(__file__).with_name("shifted_clock.c")
    offset = f"-DOFFSET={round(site.clock_offset)}"
    subprocess.run(["cc", "-shared", "-fPIC", offset, "-o", library, source], check=True)
    library.chmod(0o755)
    return {"LD_PRELOAD": str(library)}


def check_timeouts(database: Database) -> None:
    """Lets the alarm of a finished statement go off in a transaction, which must survive it."""
    database.run("psql", "--no-psqlrc", script="""
        SET idle_in_transaction_session_timeout = '1h';
        BEGIN;
        SET LOCAL statement_timeout = '100ms';
        SET LOCAL statement_timeout = 0;
        \\! sleep 0.2
        COMMIT;""")


@contextmanager
def postgres(site: Installation) -> Iterator[Database]:
    """Yields an empty database. The server has the installation's clock, which its leases use."""
    programs = Path(subprocess.check_output([SETUP], text=True).strip())
    host, port = endpoint("postgres")
    with tempfile.TemporaryDirectory() as data:
        options: dict[str, Any] = {"cwd": "/"}
        # The server refuses to run as root.
        if os.getuid() == 0:
            shutil.chown(data, "postgres", "postgres")
            options |= {"user": "postgres", "group": "postgres", "extra_groups": []}
        flags = "--no-sync --encoding=UTF8 --locale=C --username=postgres --auth=trust".split()
        subprocess.run([programs / "initdb", "-D", data, *flags], check=True, stdout=subprocess.DEVNULL, **options)
        Path(data, "pg_hba.conf").write_text("host all postgres 127.0.0.0/8 trust\n")
        flags = f"""--listen_addresses={host} --port={port} --unix_socket_directories= --fsync=off
            --shared_buffers=16MB --log_min_messages=fatal""".split()
        line = [str(programs / "postgres"), "-D", str(data), *flags]
        server = Process("PostgreSQL", line, env=clock_variables(site, data), **options)
        url = f"postgres://postgres@{host}:{port}/postgres"

        def is_ready() -> bool:
            return subprocess.call([programs / "pg_isready", "--quiet", f"--dbname={url}"]) == 0

        try:
            server.await_ready(is_ready, TIMEOUT)
            check_timeouts(Database(programs, url))
            yield Database(programs, url)
        finally:
            # Unlike SIGKILL, this lets the server remove its shared memory.
            server.send_signal(signal.SIGQUIT)
            server.wait()
