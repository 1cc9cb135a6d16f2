"""Prints every argument of every command of a `platbook` binary, with a value that it takes.

    python3 flags.py "$(../../../setup/released.sh --all COMMIT)" >flags-COMMIT.txt

A line is `COMMAND: ARGUMENT VALUE... (VARIABLE)`: all choices where there are some, else the first
sample that the binary's own parser accepts, and no value for a switch. A comma joins the short
name, the long name and the aliases of an argument.
"""

import re
import subprocess
import sys
from pathlib import Path

HIDDEN = {"": ["demo", "import"]}
# Aliases do not appear in the help. Each is recorded if the binary accepts it.
ALIASES = [
    ("backup", "--from", "--to"),
    ("comps", "--comps", "--url"),
    ("sql", "--warehouse", "--at"),
    ("warehouse", "--warehouse", "--at"),
    ("warehouse", "--warehouse", "--to"),
    ("warehouse", "--partial", "--part"),
]
SAMPLES = """1 3 98103 127.0.0.1:1 http://127.0.0.1:1 1=127.0.0.1:1 a=1 /dev/null
2026-01-01T00:00:00Z UTC client read a@example.com
smtp://127.0.0.1:1 http://127.0.0.1:1/{id} 1x1 . utf-8 point 2/s""".split()
EARLIER = "".join(file.read_text() for file in sorted(Path(__file__).parent.glob("flags-*.txt")))


def run(words):
    # `--help` validates the preceding arguments without running the command.
    return subprocess.run([sys.argv[1], *words, "--help"], capture_output=True, text=True)


def section(text, title):
    return "".join(re.findall(rf"^{title}:\n(.*?)(?=^\S|\Z)", text, re.M | re.S))


def sample(command, before, name, block):
    """The argument's choices, or one value."""
    short = re.search(r"\[possible\s+values:\s+([^\]]+)\]", block)
    choices = re.findall(r"^ +- ([\w-]+)", block, re.M)
    if choices or short:
        return choices or re.split(r",\s+", short.group(1))
    # The tests show that an earlier release's values still parse, which saves most attempts.
    if earlier := re.search(rf"^{' '.join(['platbook', *command])}: (?:\S+,)?{re.escape(name)}(?:,\S+)? ([^(\n]+)", EARLIER, re.M):
        return earlier[1].split()
    default = re.findall(r"\[default:\s+([^\]\s]+)\]", block)
    for value in ["text", "0.5", "10s", *default, *SAMPLES]:
        done = run([*command, *before, value if name.startswith("<") else f"{name}={value}"])
        if done.returncode == 0:
            return [value]
        # Choices that the help hides appear in the error.
        if hidden := re.search(r"\[possible values: ([^\]]+)\]", done.stderr):
            return hidden[1].split(", ")
    sys.exit(f"{command} {name}: SAMPLES has no value that it takes")


def aliases(command: list[str], name: str, values: list[str]) -> list[str]:
    found = [alias for program, flag, alias in ALIASES if command[:1] == [program] and flag == name]
    return [alias for alias in found if run([*command, alias, *values[:1]]).returncode == 0]


def show(command, known):
    text = run(command).stdout
    before, shown = [], []
    for title in ["Arguments", "Options"]:
        blocks = re.split(r"\n(?=  (?:    --|-\w|<|\[))", "\n" + section(text, title))
        for block in filter(str.strip, blocks):
            head = block.strip().splitlines()[0]
            names = re.findall(r"(?:^|, )(--?\w[\w-]*)", head)
            placeholder = re.search(r"[<\[]([^>\]]+)", head)
            names = names or [f"<{placeholder.group(1)}>"]
            if "--help" in names or known.issuperset(names):
                continue
            shown += names
            values = sample(command, before, names[-1], block) if placeholder else []
            before += values[:1] if title == "Arguments" else []
            variables = [f"({name})" for name in re.findall(r"\[env:\s+(\w+)", block)]
            name = ",".join(names + aliases(command, names[-1], values))
            print(" ".join(["platbook", *command]) + ":", name, *values, *variables, flush=True)
    if not shown:
        print(" ".join(["platbook", *command]) + ":", "--help")
    names = re.findall(r"^  ([a-z][\w-]*)", section(text, r"[\w ]*[Cc]ommands"), re.M)
    for name in dict.fromkeys(names + HIDDEN.get(" ".join(command), [])):
        if name == "help" or (name not in names and run([*command, name]).returncode != 0):
            continue
        # Top-level arguments are accepted by every command.
        show([*command, name], known | set(shown if not command else []))


print("# Of the released commit, made by flags.py, which says how.")
show([], set())
