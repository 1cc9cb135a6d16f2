"""Runs a command, and prints the Parquet files under DIR that it opened, as reported by inotify:

    opened_files.py DIR COMMAND...
"""

import ctypes
import os
import struct
import subprocess
import sys
from pathlib import Path

IN_OPEN = 0x20
libc = ctypes.CDLL(None)
queue: int = libc.inotify_init1(os.O_NONBLOCK)
watches: dict[int, Path] = {
    libc.inotify_add_watch(queue, bytes(file), IN_OPEN): file.relative_to(sys.argv[1])
    for file in Path(sys.argv[1]).glob("**/month=*/*.parquet")
}
assert -1 not in watches, "cannot watch the files"
subprocess.run(sys.argv[2:], check=True, stdout=subprocess.DEVNULL)
events = open(queue, "rb", buffering=0).read(1 << 20) or b""
for file in sorted({watches[watch] for watch, *_ in struct.iter_unpack("iIII", events)}):
    print(file)
