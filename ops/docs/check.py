"""Checks the links, anchors and images of a built site, and that it loads nothing remote: check.py SITE"""

import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors of a page, and the URLs to which it refers."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.resources: set[str] = set()
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                (self.links if tag == "a" else self.resources).add(value)


def faults(site: Path) -> Iterator[str]:
    pages = {file: Page(file) for file in sorted(site.rglob("*.html"))}
    for file, page in pages.items():
        name = file.relative_to(site)
        for reference in sorted(page.links | page.resources):
            url = urlsplit(reference)
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if url.scheme or url.netloc:
                if reference in page.resources:
                    yield f"{name} loads {reference} from the network"
            elif not (target.is_file() and target.is_relative_to(site)):
                yield f"{name} refers to {reference}, which is not on the site"
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                yield f"{name} links to {reference}, but there is no such heading"


if __name__ == "__main__":
    sys.exit("\n".join(f"docs: {fault}" for fault in faults(Path(sys.argv[1]).resolve())) or 0)
