# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Texts as editors and other programs save them: their encodings, and what only looks right. Pure.

The collection has this file word for word (scripts/write-generated copies it), so it needs the
standard library alone and runs on the Pythons that Ansible's targets have.
"""

from __future__ import annotations

import codecs
import re

MARK = "\ufeff"
"""The byte order mark, which programs on Windows put before a text."""
QUOTES = "\u2018\u2019\u201a\u201b\u201c\u201d\u201e\u201f\u00ab\u00bb"
"""What word processors, chats and web pages make of ' and "."""
SPACES = "\u00a0\u2002\u2003\u2007\u2009\u202f\u3000"
INVISIBLE = "\u200b\u200e\u200f\u2060\ufeff"
DASHES = "\u2010\u2011\u2013\u2014\u2212"

_LOOKALIKES = (
    (QUOTES, "a typographic quote: write a straight one"),
    (SPACES, "a no-break or other special space: write a plain one"),
    (INVISIBLE, "an invisible character: delete it"),
    (DASHES, "a typographic dash: write a plain hyphen"),
)
# UTF-32 first: its little-endian mark begins with that of UTF-16. Without a mark, the zero bytes
# of the first characters tell (RFC 4627, 3); no text in UTF-8 has them.
_ENCODINGS = (
    ("utf-32-le", codecs.BOM_UTF32_LE, rb"[^\0]\0\0\0"),
    ("utf-32-be", codecs.BOM_UTF32_BE, rb"\0\0\0[^\0]"),
    ("utf-16-le", codecs.BOM_UTF16_LE, rb"[^\0]\0[^\0]\0"),
    ("utf-16-be", codecs.BOM_UTF16_BE, rb"\0[^\0]\0[^\0]"),
)
_NO_TEXT = (
    (b"\x1f\x8b", "compressed with gzip: unpack it"),
    (b"PK\x03\x04", "a zip archive or an office document: save it as plain text"),
    (b"%PDF-", "a PDF document: save it as plain text"),
    (b"{\\rtf", "rich text (RTF): save it as plain text"),
)
_LINE_END = re.compile(r"\r\n?")


class NotText(ValueError):
    """Bytes that are no text; `line` is where that shows. Nothing of them is quoted."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")
        self.line = line
        self.problem = problem


def decode(data: bytes) -> str:
    """The text of UTF-8, UTF-16 or UTF-32, without a byte order mark. Line ends stay.

    Older encodings cannot be told from each other, so they are refused. :raises NotText: for them.
    """
    for beginning, problem in _NO_TEXT:
        if data.startswith(beginning):
            raise NotText(1, problem)
    known = (
        name for name, mark, zeros in _ENCODINGS if data.startswith(mark) or re.match(zeros, data)
    )
    encoding = next(known, "utf-8")
    try:
        return unmarked(data.decode(encoding))
    except UnicodeDecodeError as error:
        before = data[: error.start].decode(encoding)
        name = "-".join(encoding.upper().split("-")[:2])
        line = place(before, len(before))[0]
        raise NotText(line, f"not {name} text: save it as UTF-8") from None


def unmarked(text: str) -> str:
    """A text without the byte order marks before it."""
    return text.lstrip(MARK)


def with_line_feeds(text: str) -> str:
    """A text whose lines all end as on Unix."""
    return _LINE_END.sub("\n", text)


def place(text: str, offset: int) -> tuple[int, int]:
    """Line and column, from 1, of a character."""
    before = with_line_feeds(text[:offset])
    return before.count("\n") + 1, len(before) - before.rfind("\n")


def lookalike(character: str) -> str:
    """What a character is that only looks like a plain one, and what to do; '' for any other."""
    for characters, problem in _LOOKALIKES:
        if len(character) == 1 and character in characters:
            return problem
    return ""


def is_in_typographic_quotes(text: str) -> bool:
    """Whether a value has kept the quotes that were meant to stand around it."""
    return len(text) > 1 and text[0] in QUOTES and text[-1] in QUOTES
