# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Decodes text files as editors save them, and detects look-alike characters.

scripts/write-generated copies this file verbatim into the Ansible collection. This file must
therefore use only the standard library, and run on the Python versions of Ansible's managed hosts.
"""

from __future__ import annotations

import codecs
import re

MARK = "\ufeff"
"""The byte order mark, which Windows programs write at the start of a text file."""
QUOTES = "\u2018\u2019\u201a\u201b\u201c\u201d\u201e\u201f\u00ab\u00bb"
"""The typographic quotes that word processors, chats and web pages substitute for ' and "."""
SPACES = "\u00a0\u2002\u2003\u2007\u2009\u202f\u3000"
INVISIBLE = "\u200b\u200e\u200f\u2060\ufeff"
DASHES = "\u2010\u2011\u2013\u2014\u2212"

_LOOKALIKES = (
    (QUOTES, "a typographic quote: replace it with a straight quote"),
    (SPACES, "a no-break or other special space: replace it with a plain space"),
    (INVISIBLE, "an invisible character: delete it"),
    (DASHES, "a typographic dash: replace it with a plain hyphen"),
)
_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_LINE_END = re.compile(r"\r\n?")


class NotText(ValueError):
    """The data is not text; `line` locates the problem. The message never quotes the data."""

    problem = "not UTF-8 text: save it as UTF-8"

    def __init__(self, line: int) -> None:
        super().__init__(f"line {line}: {self.problem}")
        self.line = line


def decode(data: bytes) -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark, and strip the mark. Line endings are kept.

    :raises NotText: for any other data.
    """
    encoding = "utf-16" if data.startswith(_UTF16_MARKS) else "utf-8"
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        before = data[: error.start].decode(encoding)
        raise NotText(place(before, len(before))[0]) from None
    # UTF-32, and UTF-16 without a mark, can decode without an error, but with NUL characters.
    if "\0" in text:
        raise NotText(place(text, text.index("\0"))[0])
    return unmarked(text)


def unmarked(text: str) -> str:
    """Return the text without leading byte order marks."""
    return text.lstrip(MARK)


def with_line_feeds(text: str) -> str:
    """Return the text with Unix line endings."""
    return _LINE_END.sub("\n", text)


def place(text: str, offset: int) -> tuple[int, int]:
    """Return the 1-based line and column of the character at `offset`."""
    before = with_line_feeds(text[:offset])
    return before.count("\n") + 1, len(before) - before.rfind("\n")


def lookalike(character: str) -> str:
    """Describe a look-alike character and how to fix it. Return '' for any other character."""
    for characters, problem in _LOOKALIKES:
        if len(character) == 1 and character in characters:
            return problem
    return ""


def is_in_typographic_quotes(text: str) -> bool:
    """Return whether a value begins and ends with a typographic quote."""
    return len(text) > 1 and text[0] in QUOTES and text[-1] in QUOTES
