"""Checks a parser on variants of a text file: encodings, layouts and typing errors."""

from __future__ import annotations

import codecs
import re
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

_QUOTED = re.compile(r'"([^"\n]*)"')
_KEY = re.compile(r'^[ \[{"-]*(\w+)', re.MULTILINE)
_USER_CHOSEN_NAMES = ("lan", "systemctl")
"""User-chosen names in the test texts. Changing their case legitimately changes the meaning."""


class FileVariant(NamedTuple):
    """A file variant. `line` is the line of its only fault, or 0 if the file must be accepted."""

    name: str
    data: bytes
    line: int = 0


class ParserMessage(Exception):
    """An error or a warning that a parser shows to the user."""


def variants(text: str, comment: str = "") -> Iterator[FileVariant]:
    """Yield files that each differ from the text in one way.

    :param comment: the comment marker of the text's language, if it has comments.
    """
    yield from _encodings(text)
    for name, other in _layouts(text, comment):
        yield FileVariant(name, other.encode())
    for ending in ("\n", "\r\n"):
        for name, other, line in _faults(text):
            yield FileVariant(f"{name}, {ending!r}", other.replace("\n", ending).encode(), line)


def _encodings(text: str) -> Iterator[FileVariant]:
    windows = text.replace("\n", "\r\n")
    yield FileVariant("UTF-8 with a mark", codecs.BOM_UTF8 + windows.encode())
    yield FileVariant("UTF-8 with two marks", codecs.BOM_UTF8 * 2 + text.encode())
    for encoding in ("utf-16-le", "utf-16-be"):
        yield FileVariant(f"{encoding} with a mark", f"\ufeff{windows}".encode(encoding))
    accent = re.search(r"[^\0-\x7f]", text)
    assert accent, "a text without accents is the same in all encodings"
    for encoding in ("cp1252", "cp850", "mac-roman"):
        yield FileVariant(encoding, text.encode(encoding), _line_number(text, accent.start()))


def _layouts(text: str, comment: str) -> Iterator[tuple[str, str]]:
    yield "CR LF", text.replace("\n", "\r\n")
    yield "CR", text.replace("\n", "\r")
    yield "mixed line ends", text.replace("\n", "\r\n", 2)
    yield "no last line end", text.rstrip("\n")
    yield "blank lines before", "\n\n" + text
    yield "blank lines after", text + "\n  \n\n"
    yield "blank lines between", text.replace("\n", "\n\n")
    yield "spaces at line ends", text.replace("\n", "  \n")
    if comment:
        yield "a comment", text.replace("\n", f"\n{comment} \u201cours\u201d \u2013 2026\n", 1)


def _faults(text: str) -> Iterator[tuple[str, str, int]]:
    def mutate(what: str, begin: int, end: int, new: str) -> tuple[str, str, int]:
        line = _line_number(text, begin)
        return f"{what} in line {line} at {begin}", text[:begin] + new + text[end:], line

    yield "a title", f"Our file, as of today\n{text}", 1
    yield "a fence of Markdown", f"```\n{text}```\n", 1
    for found in _QUOTED.finditer(text):
        for left, right in ("\u201c\u201d", "\u201e\u201c", "\u2018\u2019"):
            yield mutate(f"quotes {left}{right}", *found.span(), left + found[1] + right)
    for found in _KEY.finditer(text):
        begin, end = found.span(1)
        if found[1] not in _USER_CHOSEN_NAMES:
            yield mutate("a capital", begin, end, found[1].capitalize())
            yield mutate("capitals", begin, end, found[1].upper())
        yield mutate("a space without width", begin, begin, "\u200b")
    for found in re.finditer(r"^ +|(?<=[:=]) ", text, re.MULTILINE):
        yield mutate("no-break spaces", *found.span(), "\u00a0" * len(found[0]))
    for found in re.finditer(r"(?<= )-(?= )", text):
        yield mutate("a dash", *found.span(), "\u2013")


def _line_number(text: str, offset: int) -> int:
    return text.count("\n", 0, offset) + 1


async def misparsed_variants(
    text: str, read: Callable[[bytes], Awaitable[object]], *, comment: str = "", fields: str = ""
) -> list[str]:
    """Return the variants that give neither the original result nor an error locating the fault.

    :param read: parses a file and returns the result, or raises Said.
    :param fields: a pattern for messages that name a field instead of a line.
    """
    clean, wrong = await read(text.encode()), []
    for variant in variants(text, comment):
        try:
            if (result := await read(variant.data)) != clean:
                wrong.append(f"{variant.name}: silently {result}")
        except ParserMessage as said:
            lines = {int(line) for line in re.findall(r"(?:line |\.toml:)(\d+)", str(said))}
            # YAML notices some faults only in the next line.
            placed = lines & {variant.line, variant.line + 1} or (
                fields and re.match(fields, str(said))
            )
            if not variant.line or not placed:
                wrong.append(f"{variant.name}: {said}")
    return wrong
