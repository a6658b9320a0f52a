"""The text format of scenarios: directives, their input, and the output expected of each.

    command key=value key=(v1,v2) argument
    input lines, if any
    ----
    expected output up to an empty line

A second ``----`` right after the first encloses output that has empty lines, up to the next pair.
A line that begins with # is a comment, up to the first ``----``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

_ARGUMENT = re.compile(r"([^\s=()]+)(?:=(\([^)]*\)|[^\s()]*))?")
_LOG_LINE = re.compile(r"^\s*(DEBUG|INFO|WARN|ERROR) ")


@dataclass
class Directive:
    """One step of a scenario. ``arguments`` are (key, values) in order; a bare word has none."""

    place: str
    command: str
    arguments: list[tuple[str, list[str]]]
    input: str
    expected: str
    values: dict[str, list[str]] = field(init=False)

    def __post_init__(self) -> None:
        self.values = dict(self.arguments)

    @property
    def words(self) -> list[str]:
        """The arguments that have no value."""
        return [key for key, values in self.arguments if not values]

    def text(self, key: str, default: str = "") -> str:
        """Return the value of ``key=value``."""
        values = self.values.get(key)
        return values[0] if values else default

    def number(self, key: str, default: int = 0) -> int:
        """Return the value of ``key=number``."""
        return int(self.text(key, str(default)))

    def flag(self, key: str) -> bool:
        """Return the value of ``key=true`` or ``key=false``."""
        return self.text(key, "false") == "true"

    def numbers(self, key: str) -> list[int]:
        """Return the values of ``key=(1,2)``."""
        return [int(value) for value in self.values.get(key, [])]


def read(path: Path) -> Iterator[Directive]:
    """Yield the directives of a file in order."""
    lines = path.read_text().splitlines()
    at = 0
    while at < len(lines):
        line = lines[at]
        if not line.strip() or line.startswith("#"):
            at += 1
            continue
        place, at = f"{path.name}:{at + 1}", at + 1
        given: list[str] = []
        while lines[at] != "----":
            given.append(lines[at])
            at += 1
        expected, at = _read_expected(lines, at + 1)
        command, _, rest = line.partition(" ")
        yield Directive(place, command, _parse_arguments(rest), "\n".join(given), expected)


def _read_expected(lines: list[str], at: int) -> tuple[str, int]:
    found: list[str] = []
    if at < len(lines) and lines[at] == "----":
        at += 1
        while lines[at : at + 2] != ["----", "----"]:
            found.append(lines[at])
            at += 1
        return "\n".join(found), at + 2
    while at < len(lines) and lines[at].strip():
        found.append(lines[at])
        at += 1
    return "\n".join(found), at


def _parse_arguments(text: str) -> list[tuple[str, list[str]]]:
    found: list[tuple[str, list[str]]] = []
    for match in _ARGUMENT.finditer(text):
        key, value = match.groups()
        inner = (value or "").strip("()")
        found.append((key, [part.strip() for part in inner.split(",")] if inner else []))
    return found


def without_log_lines(output: str) -> str:
    """Strip log lines for comparison. Output with only log lines becomes "ok"."""
    kept = [line.rstrip() for line in output.splitlines() if not _LOG_LINE.match(line)]
    return "\n".join(kept) or "ok"
