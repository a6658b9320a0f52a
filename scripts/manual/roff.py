"""Builds pages with the man(7) macros."""

from __future__ import annotations

from collections.abc import Iterable


def escape(text: str) -> str:
    """Escape backslashes, and hyphens so that they stay ASCII and can be copied."""
    return text.replace("\\", "\\e").replace("-", "\\-")


def line(text: str) -> str:
    """Return the text as one escaped line that roff cannot mistake for a macro."""
    escaped = escape(" ".join(text.split()))
    return f"\\&{escaped}" if escaped.startswith((".", "'")) else escaped


def quoted(text: str) -> str:
    """Quote the text as a macro argument."""
    return '"' + escape(text).replace('"', "\\(dq") + '"'


class Page:
    """One page, written from top to bottom."""

    def __init__(self, name: str, section: int, what: str) -> None:
        self._lines = [
            '.\\" Made by scripts/write-generated: do not edit.',
            f'.TH {quoted(name.upper())} {section} "" "Blixard" "Blixard"',
        ]
        self.section("NAME")
        self._lines.append(f"{escape(name)} \\- {escape(what)}")

    def section(self, title: str) -> None:
        """Add a section heading."""
        self._lines.append(f".SH {quoted(title)}")

    def subsection(self, title: str) -> None:
        """Add a subsection heading."""
        self._lines.append(f".SS {quoted(title)}")

    def paragraph(self, text: str) -> None:
        """Add a paragraph."""
        self._break()
        self._lines.append(line(text))

    def _break(self) -> None:
        """Start a new paragraph, unless a heading has just started one."""
        if not self._lines[-1].startswith((".SH", ".SS")):
            self._lines.append(".PP")

    def entry(self, term: str, text: str) -> None:
        """Add a bold term and its description."""
        self._lines += [".TP", f"\\fB{line(term)}\\fR", line(text) or "\\&"]

    def example(self, lines: Iterable[str]) -> None:
        """Add indented, preformatted lines."""
        shown = [f"\\&{escape(text)}" for text in lines]
        self._break()
        self._lines += [".RS 4", ".nf", *shown, ".fi", ".RE"]

    def see_also(self, *pages: tuple[str, int]) -> None:
        """Add the SEE ALSO section."""
        self.section("SEE ALSO")
        shown = [f".BR {escape(name)} ({section})" for name, section in pages]
        self._lines += [f"{text} ," for text in shown[:-1]] + shown[-1:]

    def text(self) -> str:
        """Return the page as roff."""
        return "\n".join(self._lines) + "\n"
