"""The packages of the workspace, and the files that the test scripts keep in the cache."""

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

CACHE = Path(os.environ.get("PLATBOOK_CACHE") or Path.home() / ".cache/platbook")
# The programs that tests have started on this machine, in the format of the committed record.
OBSERVED = CACHE / "test-programs.tsv"
# The Git trees that have passed `make test` on this machine, oldest first.
PASSED = CACHE / "passed-trees"
BINARY_IDS = {"lib": "{0}", "test": "{0}::{1}", "bin": "{0}::bin/{1}"}


@dataclass(frozen=True)
class Package:
    name: str
    # Relative to the root of the checkout.
    directory: str
    dependencies: frozenset[str] = frozenset()
    test_dependencies: frozenset[str] = frozenset()
    programs: frozenset[str] = frozenset()
    # The IDs that nextest gives to the test binaries.
    binaries: frozenset[str] = frozenset()


def packages() -> list[Package]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
    return [
        Package(
            name=package["name"],
            directory=str(Path(package["manifest_path"]).parent.relative_to(metadata["workspace_root"])),
            dependencies=frozenset(one["name"] for one in package["dependencies"] if one["kind"] != "dev"),
            test_dependencies=frozenset(one["name"] for one in package["dependencies"] if one["kind"] == "dev"),
            programs=frozenset(target["name"] for target in package["targets"] if "bin" in target["kind"]),
            binaries=frozenset(
                BINARY_IDS[target["kind"][0]].format(package["name"], target["name"])
                for target in package["targets"]
                if target["test"] and target["kind"][0] in BINARY_IDS and "required-features" not in target
            ),
        )
        for package in metadata["packages"]
    ]
