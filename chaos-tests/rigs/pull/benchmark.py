"""Compares the first copy of `platbook pull` with `platbook load`, each into an empty single node.

Usage: python -m rigs.pull.benchmark PROGRAMS_DIRECTORY [LISTINGS [KB]]. The listings, of about 5 KB by default, are kept in TMPDIR.
"""

import json
import os
import random
import re
import sys
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

from .stage import Stage

PAGE = 1000
# No poll reaches back to this, so each listing is written once.
STAMP = "2020-01-01T00:00:00Z"


def generate(path: Path, count: int, kilobytes: int) -> list[int]:
    """Writes the listings as NDJSON, and returns the offset of each page."""
    chance = random.Random(74)
    fields = range(32 * kilobytes)
    fillers = [json.dumps({f"Local{n}": f"text {chance.getrandbits(40):x}" for n in fields}) for _ in range(997)]
    offsets = []
    with path.open("wb") as file:
        for number in range(count):
            if number % PAGE == 0:
                offsets.append(file.tell())
            own = {"ListingKey": f"K{number:09}", "ModificationTimestamp": STAMP, "StandardStatus": "Active"}
            own |= {"PostalCode": str(98001 + number % 199), "ListPrice": str(200_000 + number % 700_000)}
            file.write(f"{json.dumps(own)[:-1]}, {fillers[number % 997][1:]}\n".encode())
        return [*offsets, file.tell()]


def serve(path: Path, offsets: list[int]) -> str:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            query = unquote(self.path)
            after = re.search(r"gt 'K(\d+)'", query)
            page = int(after[1]) // PAGE + 1 if after else 0
            lines = b""
            if f"$top={PAGE}" in query and " ge " not in query and page + 1 < len(offsets):
                with path.open("rb") as file:
                    lines = os.pread(file.fileno(), offsets[page + 1] - offsets[page] - 1, offsets[page])
            body = b'{"value":[' + lines.replace(b"\n", b",") + b"]}"
            self.send_response_only(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def measure(programs: Path, words: list[str], count: int) -> float:
    with tempfile.TemporaryDirectory() as directory:
        stage = Stage(programs, Path(directory))
        try:
            stage.start_store()
            started = time.monotonic()
            _, status, usage = os.wait4(stage.start(*words, log="command.log").pid, 0)
            rate = count / (time.monotonic() - started)
        finally:
            stage.stop()
        log = (stage.directory / "command.log").read_text()
        assert status == 0 and re.search(rf'"(applied|written)":{count}\b', log), log[-2000:]
    cpu = usage.ru_utime + usage.ru_stime
    print(f"{words[0]}: {rate:.0f} listings/s, {cpu:.1f} s of CPU, peak memory {usage.ru_maxrss >> 10} MiB")
    return rate


def main() -> None:
    programs = Path(sys.argv[1]).resolve()
    count = int(sys.argv[2]) if len(sys.argv) > 2 else 30_000
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "listings.ndjson"
        url = serve(path, generate(path, count, int(sys.argv[3]) if len(sys.argv) > 3 else 5))
        load = measure(programs, ["load", str(path)], count)
        flags = "--budget none --paging keyset --media inline --no-sweep --until-now"
        pull = measure(programs, ["pull", "--url", url, *flags.split()], count)
    print(f"pull has {pull / load:.0%} of the speed of load")
    sys.exit(pull < load / 2)


if __name__ == "__main__":
    main()
