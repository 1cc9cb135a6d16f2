"""Finds the tests that use a file, from the text of the sources.

Cargo knows nothing of a test that reads the manual or runs a script of another directory. Such a test
names the path, so string literals show what it reads. A literal that merely resembles a path only
selects more tests.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping

# What ops/package/contents.sh copies.
PACKAGED = ("*LICENSE", "*README.md", "SECURITY.md", "*/SOURCES.md", "docs/*")
# What a source reads besides the paths that it names. One that locates the root of the checkout and
# is not listed here is presumed to read every file.
UNNAMED: Mapping[str, tuple[str, ...]] = {
    "chaos-tests/rigs/capacity/scale.py": (),
    "chaos-tests/rigs/served.py": (),
    "chaos-tests/tests/it/checkout.rs": (),
    "client/python/tests/cluster.py": (),
    "chaos-tests/system/tests/it/compat.rs": (),
    "chaos-tests/system/tests/it/image.rs": PACKAGED,
    "chaos-tests/system/tests/it/openapi.rs": (),
    "chaos-tests/system/tests/it/package.rs": ("*Cargo.toml", *PACKAGED),
    "chaos-tests/system/tests/it/quick_start.rs": ("docs/quickstart.md",),
    "chaos-tests/system/tests/it/repairs.rs": ("*.rs",),
    "chaos-tests/system/tests/it/transcripts.rs": (),
    "chaos-tests/system/tests/python/chart.py": ("ops/installation/launch/src/setup/permissions.json",),
    "chaos-tests/system/tests/python/shell_examples.py": (),
    "services/console/tests/it/access/scan.rs": ("*/src/*.rs",),
    "services/warehouse/tests/it/imports/statistics.rs": ("chaos-tests/system/tests/stored/*.tar.gz",),
}

SUFFIXES = (".rs", ".py", ".mjs")
# `..` alone is more often test data than a path.
RELATIVE = re.compile(r'(#\[path = |include_\w+!\(\s*)?"(\.\./[^"{*\s]*)|Path::new\("(\.\.)"\)')
PARENTS = re.compile(r'__file__\)(?:\.resolve\(\))?\.parents\[(\d)\](?: / "([^"{*]*))?')
ROOTED = re.compile(
    r'"((?:\.github|chaos-tests|client|docs|engine|ingest|listing|node|ops|protocol|router|server|services)/[^"{*\s]*)'
    r'|(?: / |join\()"(docs|README\.md)"'
)
RIGS = re.compile(r'(?:from |import |")rigs(?:\.(\w+)| import)')
RELATIVE_IMPORT = re.compile(r"^from \.(\.*)(\w*)", re.MULTILINE)


def named_paths(path: str, text: str, package: str) -> Iterator[str]:
    """Yields the paths that a source names. `package` is the directory in which its tests run."""
    directory = posixpath.dirname(path)
    if not path.endswith(".py"):
        for macro, relative, parent in RELATIVE.findall(text):
            yield posixpath.join(package if path.endswith(".rs") and not macro else directory, relative or parent)
    for levels, rest in PARENTS.findall(text):
        yield posixpath.join(directory, "../" * int(levels), rest)
    # In a program, such a path is part of a message.
    if "/src/" not in path:
        yield from map("".join, ROOTED.findall(text))
    for rig in RIGS.findall(text):
        yield from (f"chaos-tests/rigs/{rig}", "chaos-tests/rigs/__init__")
    for levels, module in RELATIVE_IMPORT.findall(text):
        yield posixpath.join(directory, "../" * len(levels), module)


def reads(path: str, text: str, package: str) -> frozenset[str]:
    """Returns the files that a source may read, as patterns for `fnmatch`."""
    patterns = set(UNNAMED.get(path, ()))
    for target in map(posixpath.normpath, named_paths(path, text, package)):
        if target == ".":
            patterns.update(UNNAMED.get(path, ["*"]))
        elif target.endswith(SUFFIXES) and not target.startswith(f"{package}/"):
            # A source of another package's tests may use any file of those tests.
            patterns.add(re.sub(r"/tests/.*", "/tests/*", target))
        else:
            # A literal may be only the beginning of a path.
            patterns.add(f"{target}*")
    return frozenset(patterns)


def module_of(path: str) -> str | None:
    """Returns the top-level module of an integration test that a source belongs to."""
    found = re.search(r"/tests/it/(\w+)(?:/.*)?\.rs$", path)
    return found[1] if found and found[1] != "main" else None


def use_of(path: str) -> re.Pattern[str]:
    """Returns the pattern with which another source of the same tests uses this module or script."""
    if module := module_of(path):
        return re.compile(rf"\b(?:crate|super)::(?:\{{[^;]*\b)?{module}\b")
    stem = re.escape(posixpath.splitext(posixpath.basename(path))[0])
    return re.compile(rf"\b{stem}\.(?:py|mjs)\b|\b(?:from|import) {stem}\b")


def modules_using(path: str, sources: Mapping[str, str]) -> frozenset[str] | None:
    """Returns the modules whose tests may run the source `path`, or None if any test may.

    `sources` has the text of each source in the `tests` directory of the same package.
    """
    if path not in sources:
        return None
    reached, waiting = {path}, [path]
    while waiting:
        use = use_of(waiting.pop())
        users = {other for other, text in sources.items() if other not in reached and use.search(text)}
        reached |= users
        waiting += users
    modules = [module_of(one) for one in reached if one.endswith(".rs")]
    # Every module can use the root of the test binary. A script that no module names is run somehow.
    return frozenset(filter(None, modules)) if modules and all(modules) else None
