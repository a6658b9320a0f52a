"""Sphinx settings for scripts/build-site."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator
from pathlib import Path

from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx
from sphinx.highlighting import lexers

project = html_title = "Blixard"
project_copyright = "Blixard contributors"
extensions = ["myst_parser", "sphinx_antsibull_ext"]
myst_heading_anchors = 4
# Typographic quotes and dashes would change quoted options and messages.
smartquotes = False
highlight_language = "text"
lexers["haproxy"] = TextLexer()  # Pygments has no lexer for it
# Generated pages refer to Ansible's own manual, which an offline build cannot resolve.
# scripts/check-collection checks the references within the collection.
suppress_warnings = ["ref.envvar", "ref.ref"]

html_theme = "furo"
html_copy_source = False
html_static_path = ["static"]
html_css_files = ["site.css"]
templates_path = ["templates"]

REDIRECTS = Path(__file__).resolve().parents[2] / "scripts/manual/redirects.toml"


def redirect_pages(app: Sphinx) -> Iterator[tuple[str, dict[str, str], str]]:
    """Yield the name, the context and the template of a redirect for each former page."""
    for old, new in tomllib.loads(REDIRECTS.read_text()).items():
        path, _, anchor = new.partition("#")
        source, target = old.removesuffix(".md"), path.removesuffix(".md")
        url = app.builder.get_relative_uri(source, target)
        if anchor:
            # A section's ID in HTML differs from its Markdown anchor if the title has punctuation.
            _line, section_id, _title = app.env.metadata[target]["myst_slugs"][anchor]
            url += f"#{section_id}"
        yield source, {"url": url}, "redirect.html"


def setup(app: Sphinx) -> None:
    """Add the redirects to the build."""
    app.connect("html-collect-pages", redirect_pages)
