"""Rewrites validation keywords into the subset of JSON Schema that client generators support.

`anyOf` or `not` next to `type` makes generators emit a class for a string, or code that does not
compile. String alternatives are therefore merged into one pattern, and numeric alternatives into
one range.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

Json = dict[str, Any]

_WORD = re.compile(r"[a-z][a-z0-9_]*")
_SPECIAL = re.compile(r"[\\^$.*+?()\[\]{}|]")


def with_keywords(schema: Json, keywords: Mapping[str, Any]) -> Json:
    """Return a field's schema narrowed by a rule. The result accepts all that the rule accepts."""
    found, words = dict(schema), dict(keywords)
    for inner in ("items", "additionalProperties"):
        if inner in words:
            found[inner] = with_keywords(found[inner], words.pop(inner))
    if found.get("type") == "string":
        words = _of_text(words)
    elif found.get("type") == "integer" and "anyOf" in words:
        words = _of_number(words)
    elif "not" in words:  # excludes an enum value that is valid in other fields
        words = _noted(words, f"Not `{words.pop('not')['const']}`.")
    return {**found, **words}


def _of_text(words: Json) -> Json:
    # Generators turn each enum value into an identifier, so other strings need a pattern.
    if "enum" in words and not all(map(_WORD.fullmatch, words["enum"])):
        words["pattern"] = f"^(?:{'|'.join(map(_literal, words.pop('enum')))})$"
    if "anyOf" in words or "not" in words:
        words["pattern"] = _pattern(words)
    return {name: value for name, value in words.items() if name not in {"anyOf", "not"}}


def _pattern(words: Mapping[str, Any]) -> str:
    """Return one pattern, starting with ``^``, for all string keywords except length limits."""
    if "const" in words:
        return f"^{_literal(words['const'])}$"
    if "anyOf" in words:
        return f"^(?:{'|'.join(_pattern(_of_text(dict(arm)))[1:] for arm in words['anyOf'])})"
    if "enum" in words:
        return f"^(?:{'|'.join(map(_literal, words['enum']))})$"
    pattern: str = words.get("pattern", "^")
    rest = pattern[1:] if pattern.startswith("^") else f".*(?:{pattern})"
    return f"^(?!{_pattern(words['not'])[1:]}){rest}" if "not" in words else f"^{rest}"


def _literal(text: str) -> str:
    """Escape text for a pattern. re.escape is unsuitable because JavaScript rejects ``\\-``."""
    return _SPECIAL.sub(r"\\\g<0>", text)


def _of_number(words: Json) -> Json:
    ranges = [
        (arm.get("const", arm.get("minimum")), arm.get("const", arm.get("maximum")))
        for arm in words.pop("anyOf")
    ]
    if any(None in ends for ends in ranges):
        return words
    description = ", or ".join(
        str(low) if low == high else f"{low} to {high}" for low, high in ranges
    )
    limits = {"minimum": min(ranges)[0], "maximum": max(high for _, high in ranges)}
    return _noted({**words, **limits}, f"{description}.")


def _noted(words: Json, note: str) -> Json:
    return {**words, "description": f"{words.get('description', '')} {note}".lstrip()}
