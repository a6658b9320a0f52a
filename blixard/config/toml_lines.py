"""Finds the line numbers of the keys in a TOML 1.0 document, which ``tomllib`` does not report.

The scanner runs only on documents that ``tomllib`` has accepted. The scanner therefore skips values
without validating them, and only needs to find where each value ends.
"""

from __future__ import annotations

import re
import tomllib
from bisect import bisect_left
from collections.abc import Callable

_BLANK = re.compile(r"(?:[ \t\n]|#[^\n]*)*")
_KEY_PART = re.compile(r"""[ \t]*([A-Za-z0-9_-]+|"(?:\\.|[^"\\])*"|'[^']*')[ \t]*""")
# The content of a multi-line string may end in one or two quotes, directly before the three closing
# quotes.
_STRING = re.compile(
    r'"""(?:\\.|[^\\])*?"{3,5}' r"|'''.*?'{3,5}" r'|"(?:\\.|[^"\\])*"' r"|'[^']*'",
    re.DOTALL,
)
_BARE_VALUE = re.compile(r"[^,\]}#\n]+")

Path = tuple[str, ...]


def key_lines(text: str) -> dict[Path, int]:
    """Map each key and table to the 1-based line on which it first appears.

    Elements of an array of tables share one path, so the first element's keys are reported.

    :param text: a valid TOML document. The result is undefined for an invalid document.
    """
    scanner = _Scanner(text.replace("\r\n", "\n"))
    scanner.scan_document()
    return scanner.lines


class _Scanner:
    def __init__(self, text: str) -> None:
        self._text = text
        self._offset = 0
        self._newlines = [match.start() for match in re.finditer("\n", text)]
        self.lines: dict[Path, int] = {}

    def scan_document(self) -> None:
        table: Path = ()
        self._skip_blank()
        while self._offset < len(self._text):
            if self._text[self._offset] == "[":
                table = self._scan_header()
            else:
                self._scan_pair(table)
            self._skip_blank()

    def _scan_header(self) -> Path:
        brackets = 2 if self._text.startswith("[[", self._offset) else 1
        self._offset += brackets
        path = self._scan_key(())
        self._offset += brackets
        return path

    def _scan_pair(self, table: Path) -> None:
        path = self._scan_key(table)
        self._offset += 1  # the equals sign
        self._scan_value(path)

    def _scan_key(self, prefix: Path) -> Path:
        """Read a dotted key, and record the line of the key and of each of its parent tables."""
        path = prefix
        while True:
            match = self._match(_KEY_PART)
            path = (*path, _unquote(match[1]))
            self.lines.setdefault(path, self._line_at(match.start(1)))
            if not self._text.startswith(".", self._offset):
                return path
            self._offset += 1

    def _scan_value(self, path: Path) -> None:
        self._skip_blank()
        opening = self._text[self._offset]
        if opening == "[":
            self._scan_items("]", lambda: self._scan_value(path))
        elif opening == "{":
            self._scan_items("}", lambda: self._scan_pair(path))
        elif opening in "\"'":
            self._match(_STRING)
        else:
            self._match(_BARE_VALUE)

    def _scan_items(self, closing: str, scan_item: Callable[[], None]) -> None:
        self._offset += 1
        self._skip_blank()
        while self._text[self._offset] != closing:
            scan_item()
            self._skip_blank()
            if self._text[self._offset] == ",":
                self._offset += 1
                self._skip_blank()
        self._offset += 1

    def _skip_blank(self) -> None:
        self._match(_BLANK)

    def _match(self, pattern: re.Pattern[str]) -> re.Match[str]:
        match = pattern.match(self._text, self._offset)
        if match is None:
            raise AssertionError(f"not a TOML document at offset {self._offset}")
        self._offset = match.end()
        return match

    def _line_at(self, offset: int) -> int:
        return bisect_left(self._newlines, offset) + 1


def _unquote(part: str) -> str:
    if part[0] not in "\"'":
        return part
    return str(tomllib.loads(f"key = {part}")["key"])
