"""Rewrites validation keywords into the subset of JSON Schema that client generators support.

Client generators mishandle a schema that combines `type` with `anyOf` or `not`. The generators emit
a class for a plain string, or code that does not compile. String alternatives are therefore merged
into one pattern, and numeric alternatives into one range.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

Json = dict[str, Any]

_WORD = re.compile(r"[a-z][a-z0-9_]*")
_PATTERN_LENGTH_MAX = 1000
"""openapi-generator scans a pattern recursively, and overflows its stack on a very long one."""
_SPECIAL = re.compile(r"[\\^$.*+?()\[\]{}|]")


def with_keywords(schema: Json, keywords: Mapping[str, Any]) -> Json:
    """Return a field's schema with the `keywords` of its validation rule added.

    The result may be less strict than the rule, but never rejects a value that the rule accepts.
    """
    narrowed, remaining = dict(schema), dict(keywords)
    for inner in ("items", "additionalProperties"):
        if inner in remaining:
            narrowed[inner] = with_keywords(narrowed[inner], remaining.pop(inner))
    if narrowed.get("type") == "string":
        remaining = _string_keywords(remaining)
        if len(remaining.get("pattern", "")) > _PATTERN_LENGTH_MAX:
            del remaining["pattern"]
    elif narrowed.get("type") in {"integer", "number"} and "anyOf" in remaining:
        remaining = _number_keywords(remaining)
    elif "not" in remaining:  # excludes an enum value that is valid in other fields
        remaining = _with_note(remaining, f"Not `{remaining.pop('not')['const']}`.")
    return {**narrowed, **remaining}


def _string_keywords(keywords: Json) -> Json:
    # Generators turn each enum value into an identifier. If a value is not a valid identifier,
    # replace the enum with a pattern.
    if "enum" in keywords and not all(map(_WORD.fullmatch, keywords["enum"])):
        keywords["pattern"] = f"^(?:{'|'.join(map(_escape, keywords.pop('enum')))})$"
    if "anyOf" in keywords or "not" in keywords:
        keywords["pattern"] = _merged_pattern(keywords)
    return {name: value for name, value in keywords.items() if name not in {"anyOf", "not"}}


def _merged_pattern(keywords: Mapping[str, Any]) -> str:
    """Merge all string keywords except length limits into one pattern that starts with ``^``."""
    if "const" in keywords:
        return f"^{_escape(keywords['const'])}$"
    if "anyOf" in keywords:
        arms = (_merged_pattern(_string_keywords(dict(arm)))[1:] for arm in keywords["anyOf"])
        return f"^(?:{'|'.join(arms)})"
    if "enum" in keywords:
        return f"^(?:{'|'.join(map(_escape, keywords['enum']))})$"
    pattern: str = keywords.get("pattern", "^")
    rest = pattern[1:] if pattern.startswith("^") else f".*(?:{pattern})"
    return f"^(?!{_merged_pattern(keywords['not'])[1:]}){rest}" if "not" in keywords else f"^{rest}"


def _escape(text: str) -> str:
    """Escape text for a pattern. re.escape is unsuitable because JavaScript rejects ``\\-``."""
    return _SPECIAL.sub(r"\\\g<0>", text)


def _number_keywords(keywords: Json) -> Json:
    ranges = [
        (arm.get("const", arm.get("minimum")), arm.get("const", arm.get("maximum")))
        for arm in keywords.pop("anyOf")
    ]
    if any(None in ends for ends in ranges):
        return keywords
    description = ", or ".join(
        str(low) if low == high else f"{low} to {high}" for low, high in ranges
    )
    limits = {"minimum": min(ranges)[0], "maximum": max(high for _, high in ranges)}
    return _with_note({**keywords, **limits}, f"{description}.")


def _with_note(keywords: Json, note: str) -> Json:
    return {**keywords, "description": f"{keywords.get('description', '')} {note}".lstrip()}
