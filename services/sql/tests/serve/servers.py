"""Starts `platbook sql serve` and PostgreSQL for the tests in this directory."""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import psycopg

PLATBOOK = sys.argv[1]
SETUP = Path(__file__).resolve().parents[4] / "ops/setup"


def platbook(command, *more):
    return subprocess.check_output([PLATBOOK, *command.split(), *more], text=True).strip()


@contextmanager
def server(flags=""):
    """Serves the tables in ./warehouse, and yields the address."""
    command = f"sql serve --warehouse warehouse --listen 127.0.0.1:0 {flags}".split()
    with subprocess.Popen([PLATBOOK, *command], stderr=subprocess.PIPE, text=True) as process:
        try:
            line = next(line for line in process.stderr if "serving" in line)
            yield "host=127.0.0.1 port=" + re.search(r"127.0.0.1:(\d+)", line)[1]
        finally:
            process.terminate()
    assert process.returncode == 0


@contextmanager
def postgres():
    """Yields the address of an empty database that sorts text by code point."""
    programs = Path(subprocess.check_output([SETUP / "postgresql.sh"], text=True).strip())
    with tempfile.TemporaryDirectory() as data:
        options = {"cwd": "/", "stdout": subprocess.DEVNULL}
        # The server refuses to run as root.
        if os.getuid() == 0:
            shutil.chown(data, "postgres", "postgres")
            options |= {"user": "postgres", "group": "postgres", "extra_groups": []}
        flags = "--no-sync --encoding=UTF8 --locale=C.UTF-8 --username=postgres --auth=trust"
        subprocess.run([programs / "initdb", "-D", data, *flags.split()], check=True, **options)
        flags = f"""--listen_addresses= --unix_socket_directories={data} --fsync=off --jit=off
            --timezone=UTC --log_min_error_statement=panic --log_min_messages=log"""
        command = [programs / "postgres", "-D", data, *flags.split()]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, **options) as process:
            try:
                next(line for line in process.stderr if "ready to accept" in line)
                yield f"host={data} user=postgres"
            finally:
                # Unlike SIGKILL, this lets the server remove its shared memory.
                process.send_signal(signal.SIGQUIT)


def psql(address, command):
    return subprocess.check_output(["psql", "-XAtw", address, "-c", command], text=True).strip()


def fails(text, action, *arguments):
    try:
        action(*arguments)
    except psycopg.Error as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"{arguments} succeeded")
