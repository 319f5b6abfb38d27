"""Builds the manual with mdBook, and checks the links of the result. scripts/docs.sh runs it.

The site mirrors the repository's layout, so relative links work in both. Its sidebar is derived from docs/README.md.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
INDEX = ROOT / "docs/README.md"
TABLE_ENTRY = re.compile(r"\|.*?\[(.+?)\]\((.+?\.md)\)")
LINK_PATH = re.compile(r"(?<=\]\()[\w./-]+(?=[#)])")
# Browsers download other files instead of showing them, so their copies get the suffix .txt.
VIEWABLE_SUFFIXES = {".json", ".png", ".svg", ".txt"}


def summary_lines(index: Path, indent: str = "") -> Iterator[str]:
    """Turns the headings and table rows of an index, and of the indexes that it lists, into mdBook's SUMMARY.md."""
    for line in index.read_text("utf-8").splitlines():
        if line.startswith("## "):
            yield f"\n{line[1:]}\n"
        elif entry := TABLE_ENTRY.match(line):
            page = (index.parent / entry[2]).resolve()
            yield f"{indent}- [{entry[1]}]({page.relative_to(ROOT)})"
            if page.name == INDEX.name and page.is_relative_to(INDEX.parent):
                yield from summary_lines(page, indent + "  ")


def write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def copy_page(page: Path, sources: Path) -> None:
    """Copies a page, and the images and source files that it links to."""

    def copy_target(link: re.Match[str]) -> str:
        target = (page.parent / link[0]).resolve()
        if target.suffix == ".md" or not target.is_file():
            return link[0]
        suffix = "" if target.suffix in VIEWABLE_SUFFIXES else ".txt"
        write(sources / f"{target.relative_to(ROOT)}{suffix}", target.read_bytes())
        return link[0] + suffix

    write(sources / page.relative_to(ROOT), LINK_PATH.sub(copy_target, page.read_text("utf-8")).encode())


class HtmlPage(HTMLParser):
    """The anchors and links of a built page."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[str] = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.add(value)


def broken_links(site: Path) -> Iterator[str]:
    pages = {path: HtmlPage(path) for path in sorted(site.rglob("*.html"))}
    for path, page in pages.items():
        for link in map(urlsplit, sorted(page.links)):
            if link.scheme:
                continue
            target = (path.parent / unquote(link.path)).resolve() if link.path else path
            if not target.is_file() or (target in pages and unquote(link.fragment) not in pages[target].anchors):
                yield f"{path.relative_to(site)}: {link.geturl()}"


def build(mdbook: str, book: Path) -> None:
    sources, site = book / "src", book / "site"
    shutil.rmtree(sources, ignore_errors=True)
    shutil.copytree(ROOT / "docs/site", book, dirs_exist_ok=True)
    # mdBook copies the first page to index.html, so it must be in the root for its links to work.
    summary = "\n".join(["[Tepui](README.md)", "[Contents](docs/README.md)", *summary_lines(INDEX)])
    write(sources / "SUMMARY.md", summary.encode())
    for page in LINK_PATH.findall(summary):
        if not (ROOT / page).is_file():
            sys.exit(f"docs: the index lists {page}, which does not exist")
        copy_page(ROOT / page, sources)
    subprocess.run([mdbook, "build", book], check=True)
    if broken := "\n".join(broken_links(site)):
        sys.exit(f"docs: broken links; link to files, not directories, and list pages in docs/README.md:\n{broken}")
    print(f"==> the manual is at {(site / 'index.html').as_uri()}")


if __name__ == "__main__":
    build(sys.argv[1], Path(sys.argv[2]).resolve())
