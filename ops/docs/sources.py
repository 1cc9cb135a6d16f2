"""Copies the manual to a directory from which mdBook can build it: sources.py DIRECTORY

The pages are written to be read in the repository, so their links are adapted. A page outside docs/
that SUMMARY.md lists is copied to repository/, and a link to source code becomes text with its path.
"""

import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
# Code is matched first, so that brackets within it are not taken for a link.
CODE_OR_LINK = re.compile(
    r"^```.*?^```|`[^`\n]*`"
    r"|(?P<image>!?)\[(?P<text>(?:`[^`\n]*`|[^][`])*)\]\((?P<path>[^)#:\s]+)(?P<anchor>#[^)]*)?\)",
    re.MULTILINE | re.DOTALL,
)


def staged(file: Path) -> Path:
    """Returns the path of a file of the repository within the site's sources."""
    if file.is_dir():
        file /= "README.md"
    # mdBook renames README.md to index.html, but does not follow that in links.
    if file.name == "README.md":
        file = file.with_name("index.md")
    return file.relative_to(DOCS) if file.is_relative_to(DOCS) else "repository" / file.relative_to(ROOT)


def adapt(page: Path, pages: set[Path]) -> str:
    """Returns the text of a page, with links that work on the site."""

    def replace(link: re.Match[str]) -> str:
        if not link["path"]:
            return link[0]
        target = (page.parent / link["path"]).resolve()
        if not target.exists():
            sys.exit(f"docs: {page.relative_to(ROOT)} links to {link['path']}, which does not exist")
        if target in pages or target.is_relative_to(DOCS):
            path = os.path.relpath(staged(target), staged(page).parent)
            return f"{link['image']}[{link['text']}]({path}{link['anchor'] or ''})"
        source = target.relative_to(ROOT)
        return f"`{source}`" if link["text"].strip("`") == target.name else f"{link['text']} (`{source}`)"

    return CODE_OR_LINK.sub(replace, page.read_text())


def main() -> None:
    destination = Path(sys.argv[1])
    summary = DOCS / "SUMMARY.md"
    listed = (link["path"] for link in CODE_OR_LINK.finditer(summary.read_text()))
    pages = {summary} | {(DOCS / path).resolve() for path in listed if path}
    # The index of decisions is their only list, so that a new record needs no second entry.
    index = DOCS / "adr/README.md"
    decisions = re.findall(r"^- \[(.*)\]\((\d+-.*\.md)\)", index.read_text(), re.MULTILINE)
    decisions.sort(key=lambda decision: decision[1])
    pages |= {index.with_name(file) for _, file in decisions}
    if missing := sorted(str(page.relative_to(ROOT)) for page in set(DOCS.rglob("*.md")) - pages):
        sys.exit(f"docs: add to docs/SUMMARY.md or to the index of decisions: {', '.join(missing)}")

    shutil.copytree(DOCS, destination, ignore=shutil.ignore_patterns("*.md", "__pycache__"))
    for page in pages:
        text = adapt(page, pages)
        if page == summary:
            entries = "".join(f"\n  - [{title}](adr/{file})" for title, file in decisions)
            text = text.replace("(adr/index.md)", f"(adr/index.md){entries}")
        copy = destination / staged(page)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(text)


if __name__ == "__main__":
    main()
