"""Tests the default base of `make test-changed`, and the list of changes, in a real repository."""

import contextlib
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from changed import changed_since, selection_since
from passed import git, last_passed, run


class Base(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.notes = self.dir / "notes"
        # The user's settings, or the variables of a Git hook, must not reach this repository.
        self.enterContext(mock.patch.dict(os.environ, {"PATH": os.environ["PATH"]}, clear=True))
        git("init", str(self.dir / "clone"))
        self.enterContext(contextlib.chdir(self.dir / "clone"))
        self.first = self.commit("a")

    def commit(self, name: str) -> str:
        Path(name).write_text(name)
        git("add", name)
        git("-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", name)
        return git("rev-parse", "HEAD")

    def test_a_failed_run_is_no_base(self) -> None:
        run(["true"], self.notes)
        self.commit("b")
        self.assertEqual(run(["false"], self.notes), 1)
        self.assertEqual(last_passed(self.notes), self.first)

    def test_uncommitted_files_count_only_for_the_commit_that_has_them(self) -> None:
        Path("b").write_text("b")
        run(["true"], self.notes)
        self.assertEqual(git("status", "--short"), "?? b")
        self.assertIsNone(last_passed(self.notes))
        self.assertEqual(self.commit("b"), last_passed(self.notes))

    def test_an_edit_during_the_run_voids_it(self) -> None:
        run(["sh", "-c", "echo edited >a"], self.notes)
        self.assertFalse(self.notes.exists())

    def test_an_ancestor_is_preferred_to_another_branch_or_clone(self) -> None:
        git("switch", "--create", "other")
        other = self.commit("b")
        run(["true"], self.notes)
        git("switch", "-")
        self.notes.write_text(self.notes.read_text() + "0" * 40 + "\n")
        self.assertEqual(last_passed(self.notes), other)
        self.notes.write_text(git("rev-parse", "HEAD^{tree}") + "\n" + self.notes.read_text())
        self.assertEqual(last_passed(self.notes), self.first)

    def test_committed_renamed_and_untracked_files_are_changes(self) -> None:
        self.commit("b")
        git("mv", "a", "c")
        Path("é d").touch()
        self.assertEqual(changed_since(self.first), {"a", "b", "c", "é d"})

    def test_an_unknown_commit_selects_everything(self) -> None:
        self.assertIn("does not know", selection_since("0" * 40).everything or "")
