"""Runs a command, and notes that the checkout's content has passed `make test` if it succeeds.

    passed.py COMMAND...

The note names a Git tree instead of a commit. It therefore holds in every clone, and files that were
tested before they were committed count for the commit that contains exactly them.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from workspace import PASSED


def git(*words: str, env: dict[str, str] | None = None) -> str:
    return subprocess.check_output(["git", *words], env=env, text=True, stderr=subprocess.PIPE).removesuffix("\n")


def working_tree() -> str | None:
    """Returns the tree that a commit of all files would have, or None outside a Git repository."""
    # The temporary index and objects leave the repository unchanged.
    with tempfile.TemporaryDirectory() as scratch:
        try:
            index, objects = git("rev-parse", "--git-path", "index", "--git-path", "objects").splitlines()
            env = os.environ | {
                "GIT_INDEX_FILE": shutil.copy2(index, scratch),
                "GIT_OBJECT_DIRECTORY": scratch,
                "GIT_ALTERNATE_OBJECT_DIRECTORIES": os.path.abspath(objects),
            }
            git("add", "--all", env=env)
            return git("write-tree", env=env)
        except (OSError, subprocess.CalledProcessError):
            return None


def last_passed(notes: Path) -> str | None:
    """Returns the newest ancestor of HEAD that has passed, or else the last known commit that has."""
    trees = notes.read_text().split() if notes.exists() else []
    passed = set(trees)
    for line in git("log", "--format=%T %H").splitlines():
        tree, commit = line.split()
        if tree in passed:
            return commit
    commits = dict(line.split() for line in git("log", "--all", "--reflog", "--format=%T %H").splitlines())
    return next((commits[tree] for tree in reversed(trees) if tree in commits), None)


def run(command: list[str], notes: Path) -> int:
    tree = working_tree()
    status = subprocess.call(command)
    # If a file was edited during the run, neither version has passed every step.
    if status == 0 and tree and tree == working_tree():
        with notes.open("a") as file:
            print(tree, file=file)
    return status


if __name__ == "__main__":
    try:
        sys.exit(run(sys.argv[1:], PASSED))
    except KeyboardInterrupt:
        sys.exit(130)
