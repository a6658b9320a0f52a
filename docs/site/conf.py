"""Sphinx settings for scripts/build-site."""

from __future__ import annotations

from pygments.lexers.special import TextLexer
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
