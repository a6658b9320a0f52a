"""Copies the manual into a Sphinx source directory: python docs/site/stage.py DIRECTORY.

The pages are plain Markdown that is also read in a checkout, so they contain no Sphinx markup. This
script adds it: navigation from the index, links to files outside docs/, and Mermaid diagrams.
"""

from __future__ import annotations

import html
import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
DESIGN = DOCS / "design"
# antsibull-docs generates the collection's reference, which replaces its README.
GENERATED = {ROOT / "ansible_collections/blixard/core/README.md": Path("collection/index.rst")}

LINK = re.compile(r"\]\((?!\w+://)([^)#\s]+)(#[^)\s]*)?\)")
TABLE_LINK = re.compile(r"^\|.*?\[([^]]+)\]\(([^)#]+)\)", re.MULTILINE)
DIAGRAM = re.compile(r"^```mermaid\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LOCAL_CONTENTS = re.compile(r"^\.\. contents::\n(?: +:.*\n)*", re.MULTILINE)
PLUGIN_ENTRY = re.compile(r"^ +((\w+)_(module|role|callback|connection|inventory|lookup))$", re.M)


def site_path(file: Path) -> Path:
    """Return the path of a repository file in the site."""
    if file in GENERATED:
        return GENERATED[file]
    if file == INDEX:
        return Path("index.md")
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    return "project" / file.relative_to(ROOT)


def site_link(page: Path, target: Path) -> str:
    """Return the relative link from one repository file to another in the site."""
    return os.path.relpath(site_path(target), site_path(page).parent)


def listed_pages(index: Path, text: str) -> list[tuple[str, Path]]:
    """Return the title and the file of the first link in each table row."""
    return [(title, (index.parent / path).resolve()) for title, path in TABLE_LINK.findall(text)]


def navigation(index: Path) -> str:
    """Return a hidden toctree for each section of an index page."""
    trees = []
    for section in index.read_text().split("\n## ")[1:]:
        caption = section.partition("\n")[0]
        entries = "".join(
            f"{title} <{site_link(index, file)}>\n" for title, file in listed_pages(index, section)
        )
        trees.append(f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{entries}```\n")
    return "".join(trees)


def with_diagrams(page: Path, text: str) -> str:
    """Turn Mermaid blocks into HTML. Only pages with a diagram load the large script."""
    text, count = DIAGRAM.subn(
        lambda block: f'<pre class="mermaid">\n{html.escape(block[1])}</pre>', text
    )
    if not count:
        return text
    script = os.path.relpath("_static/mermaid.min.js", site_path(page).parent)
    return f'{text}\n<script src="{script}"></script>\n'


def convert(page: Path) -> tuple[str, list[Path]]:
    """Return a page's text for the site, and the files that it links to."""
    linked: list[Path] = []

    def relink(link: re.Match[str]) -> str:
        linked.append((page.parent / link[1]).resolve())
        return f"]({site_link(page, linked[-1])}{link[2] or ''})"

    text = with_diagrams(page, LINK.sub(relink, page.read_text()))
    if page == INDEX:
        text = text.replace("\n## ", f"\n{navigation(page)}\n## ", 1)
    return text, linked


def front_matter(page: Path, *, is_listed: bool) -> str:
    """Return the metadata that exempts a page from the navigation or the search."""
    # Operators do not need the design pages, which are built only so that links to them work.
    if page.is_relative_to(DESIGN):
        return "---\norphan: true\nnosearch: true\n---\n"
    # Pages outside docs/, such as a role's README, need no place in the navigation.
    return "" if page.is_relative_to(DOCS) or is_listed else "---\norphan: true\n---\n"


def stage(directory: Path) -> None:
    """Copy all pages of docs/, and every file that they link to directly or indirectly."""
    listed = {file for _, file in listed_pages(INDEX, INDEX.read_text())}
    pending, done = list(DOCS.rglob("*.md")), set(GENERATED)
    while pending:
        file = pending.pop()
        # Sphinx reports a link to a missing file, with its page and line.
        if file in done or not file.is_file():
            continue
        done.add(file)
        copy = directory / site_path(file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix != ".md":
            shutil.copy(file, copy)
            continue
        text, linked = convert(file)
        copy.write_text(front_matter(file, is_listed=file in listed) + text)
        pending += linked


def adapt_collection(directory: Path) -> None:
    """Fit the pages that antsibull-docs has generated to the theme."""
    for page in directory.glob("*.rst"):
        # Furo has its own table of contents, and shows a second one as an error.
        text = LOCAL_CONTENTS.sub("", page.read_text())
        if page.name == "index.rst":
            # A plugin's title includes its description, which is too long for the sidebar.
            text = PLUGIN_ENTRY.sub(r"    \2 \3 <\1>", text)
        page.write_text(text)


if __name__ == "__main__":
    stage(Path(sys.argv[1]))
    adapt_collection(Path(sys.argv[1], "collection"))
