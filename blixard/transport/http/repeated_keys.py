"""A key that a JSON object has twice: the last one counts, and the caller is told so.

RFC 8259 allows it, and such requests have always been carried out, so they are not refused.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import msgspec

from blixard.transport.http import json_text

HEADER = "Blixard-Warning"
_PATH_MAX = 200


class _Object(tuple[tuple[str, object], ...]):
    """All keys and values of one, in order."""

    __slots__ = ()


def warning(data: bytes) -> str:
    """The first key with two values in a body that was decoded, as a line of ASCII; or ''."""
    if data.count(b":") < 2:
        return ""
    data = json_text.as_utf8(data).strip()
    try:
        # Written anew, a body has fewer colons where a key was dropped. That spares nearly all
        # bodies a parser that keeps every key, which takes five times as long.
        anew = msgspec.json.encode(msgspec.json.decode(data))
        if anew.count(b":") == data.count(b":") and b"\\u003" not in data:
            return ""
        path = next(_repeated(json.loads(data, object_pairs_hook=_Object), ""), None)
    except (ValueError, msgspec.DecodeError, RecursionError):  # a number that no field would take
        return ""
    if path is None:
        return ""
    return f"the body gives {json.dumps(path[:_PATH_MAX])} twice: the last value counts"


def _repeated(item: object, path: str) -> Iterator[str]:
    if isinstance(item, _Object):
        seen: dict[str, object] = {}
        for key, value in item:
            inner = f"{path}.{key}" if path else key
            if seen.setdefault(key, value) != value:
                yield inner
            yield from _repeated(value, inner)
    elif isinstance(item, list):
        for index, value in enumerate(item):
            yield from _repeated(value, f"{path}[{index}]")
