"""Extracts a release, and finds its scripts and their imports."""

import ast
import shutil
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from ..launcher import run

ROOT = Path(__file__).resolve().parents[3]
# Release 0.3.0, the first whose tests are run.
FIRST = "61b3f478"
CLIENT = "client/python"
RIGS = "chaos-tests"
# The tests find these relative to their own files. The wheel's test reads the workspace's version.
PRODUCT = (f"{CLIENT}/platbook", f"{CLIENT}/pyproject.toml", "ops/helm", "Cargo.toml")


def git(*arguments: str) -> str:
    return run("git", *arguments, cwd=ROOT)


def is_covered(commit: str) -> bool:
    """Returns whether a commit is `FIRST` or one of its descendants."""
    return not git("rev-list", "--max-count=1", FIRST, f"^{commit}")


def scripts(commit: str) -> set[str]:
    """Returns every Python file outside the client's package, and every other script of a test."""
    return {
        path
        for path in git("ls-tree", "-r", "-z", "--name-only", commit).split("\0")
        if path.endswith(".py") or (path.endswith((".sh", ".mjs", ".js")) and "tests/" in path)
        if not path.startswith(f"{CLIENT}/platbook/")
    }


@dataclass(frozen=True)
class Release:
    commit: str
    tree: Path

    def extract(self) -> None:
        self.tree.mkdir()
        archive = self.tree.with_suffix(".tar")
        git("archive", f"--output={archive}", self.commit)
        run("tar", "--extract", f"--file={archive}", cwd=self.tree)
        archive.unlink()
        for path in PRODUCT:
            if (ROOT / path).is_dir():
                shutil.rmtree(self.tree / path)
                shutil.copytree(ROOT / path, self.tree / path)
            else:
                shutil.copy(ROOT / path, self.tree / path)

    def has(self, path: str) -> bool:
        return (self.tree / path).exists()

    def read(self, path: str) -> str:
        return (self.tree / path).read_text()

    def python(self, interpreter: str) -> list[str]:
        """Returns a command that imports the current client, and the release's own rigs."""
        return ["env", f"PYTHONPATH={self.tree / CLIENT}:{self.tree / RIGS}", interpreter]

    def with_imports(self, paths: Iterable[str]) -> set[str]:
        """Returns `paths` and the files of the release that they import, directly or not."""
        found = set(paths)
        unread = [path for path in found if path.endswith(".py")]
        while unread:
            imported = set(self._imports(self.tree / unread.pop())) - found
            found |= imported
            unread += imported
        return found

    def _imports(self, script: Path) -> Iterator[str]:
        for node in ast.walk(ast.parse(script.read_text())):
            directories = [script.parent, self.tree / RIGS]
            if isinstance(node, ast.Import):
                modules = [alias.name.split(".") for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                package = node.module.split(".") if node.module else []
                modules = [[*package, alias.name] for alias in node.names]
                if node.level:
                    directories = [script.parents[node.level - 1]]
            else:
                continue
            # Importing `a.b` also runs the package `a`.
            prefixes = {"/".join(one[: at + 1]) for one in modules for at in range(len(one))}
            names = [name for one in prefixes for name in (f"{one}.py", f"{one}/__init__.py")]
            for file in (directory / name for directory in directories for name in names):
                if file.is_file():
                    yield str(file.relative_to(self.tree))
