"""Checks the `sh` blocks of the manual.

    shell_examples.py parse PLATBOOK             every `platbook` command has valid arguments
    shell_examples.py run PLATBOOK DIR ROUTER    the guides work on the demo, after the quick start

Other blocks start servers or need other systems, and have tests of their own.
"""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[4]
# The positions of the blocks that are run, among those of their page.
RUN = {
    "alerts.md": [0],
    "comps.md": [0, 1],
    "opportunities.md": [0, 1, 2, 3],
    "search.md": [0, 1],
    "run-comps.md": [1],
    "sinks.md": [0],
    "listings.md": [0],
    "import-history.md": [0, 1],
    "scale.md": [0, 1],
    "reference/strategies.md": [0],
}
# Valid values for the placeholders and variables whose form a command checks.
SAMPLES = {
    "$ADDRESS": "127.0.0.1:1",
    "$COPIED_AT": "2026-12-03T02:00:00Z",
    "$RECOVERED": "1=127.0.0.1:1",
    "$part/4": "0/4",
    "127.0.0.1:$port": "127.0.0.1:1",
    "platbook.toml": "/dev/null",
}
DEFAULT_PORTS = {"ROUTER": 8080, "SEARCH": 8081, "COMPS": 8088}


class Example(NamedTuple):
    script: str
    # The `text` block that directly follows the script, or nothing.
    output: str


def pages() -> list[Path]:
    """Returns the manual without its decisions and release notes, which describe the past."""
    return [ROOT / "README.md", *(page for page in ROOT.glob("docs/**/*.md") if page.parent.name not in ("adr", "releases"))]


def port_shift(router: str) -> int:
    return int(router.rpartition(":")[2]) - DEFAULT_PORTS["ROUTER"]


def addresses(router: str) -> dict[str, str]:
    """Returns the variables that name the services of the demo with this router."""
    return {f"PLATBOOK_{name}": f"http://127.0.0.1:{port + port_shift(router)}" for name, port in DEFAULT_PORTS.items()}


def examples(page: Path) -> list[Example]:
    found = re.findall(r"```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?", page.read_text(), re.DOTALL)
    return [Example(*one) for one in found]


def commands(script: str) -> Iterator[list[str]]:
    """Yields the arguments of each `platbook` command."""
    script = re.sub(r"<<'(\w+)'\n.*?\n\1\n", "\n", script.replace("\\\n", " "), flags=re.DOTALL)
    lexer = shlex.shlex(re.sub(r" +# .*", "", script), posix=True, punctuation_chars="();<>|&\n")
    lexer.whitespace, lexer.commenters, lexer.whitespace_split = " ", "#", True
    words: list[str] = []
    for word in [*lexer, "\n"]:
        if word.strip(lexer.punctuation_chars):
            words.append(word)
            continue
        line = re.sub(r"^(sudo (-u \S+ )?|kubectl exec .* -- )", "", shlex.join(words))
        if line.startswith("platbook "):
            yield shlex.split(line)[1:]
        words = []


def parse_error(program: str, arguments: list[str]) -> str:
    """`--help` stops a command after the preceding arguments have been checked."""
    words = [SAMPLES.get(word, "1" if word.startswith("$") else word) for word in arguments]
    done = subprocess.run([program, *words, "--help"], capture_output=True, text=True, check=False)
    return "" if done.returncode == 0 and "Usage:" in done.stdout else done.stderr or done.stdout


def parse(program: str) -> list[str]:
    assert parse_error(program, ["load", "--no-such-flag"]), "an invalid flag was accepted"
    found = [(page, one) for page in pages() for it in examples(page) for one in commands(it.script)]
    assert len(found) > 50, f"{len(found)} commands: where are the examples?"
    errors = ((page, one, parse_error(program, one)) for page, one in found)
    return [f"{page}: platbook {shlex.join(one)}\n{error}" for page, one, error in errors if error]


def labels(text: str) -> set[str]:
    """Returns the first word of each line that is neither a figure nor an omission."""
    return set(re.findall(r"^[A-Za-z][A-Za-z_]*", text, re.MULTILINE))


def run(program: str, directory: str, router: str) -> list[str]:
    shift = port_shift(router)
    env = os.environ | addresses(router)
    env |= {"PATH": f"{Path(program).parent}:{env['PATH']}", "PLATBOOK_CONFIG": "terminal.toml"}
    # Otherwise curl would succeed after an error response.
    prelude = 'curl() { command curl --fail-with-body "$@"; }\n'
    errors = []
    for page, positions in RUN.items():
        for script, output in (examples(ROOT / "docs" / page)[at] for at in positions):
            moved = re.sub(r"(?<=127\.0\.0\.1:)808\d", lambda port: str(int(port[0]) + shift), script)
            command = ["bash", "-eo", "pipefail", "-c", prelude + moved]
            done = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, check=False)
            missing = labels(output) - labels(done.stdout + done.stderr)
            if done.returncode != 0 or missing:
                errors.append(f"{page}: {script}exit code {done.returncode}, without {missing}\n{done.stdout}{done.stderr}")
    return errors


if __name__ == "__main__":
    failures = parse(sys.argv[2]) if sys.argv[1] == "parse" else run(*sys.argv[2:])
    sys.exit("\n".join(failures) or 0)
