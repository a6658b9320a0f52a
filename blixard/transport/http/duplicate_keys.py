"""Warns about duplicate keys in a JSON request. The last value of a key is used.

Such requests are not rejected, because RFC 8259 allows them and earlier versions accepted them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import msgspec

from blixard.transport.http import json_text

HEADER = "Blixard-Warning"
_PATH_MAX = 200


class _Object(tuple[tuple[str, object], ...]):
    """All key-value pairs of a JSON object, in order."""

    __slots__ = ()


def warning(data: bytes) -> str:
    """Return an ASCII warning if a key occurs twice with different values, or else ''."""
    if data.count(b":") < 2:
        return ""
    data = json_text.as_utf8(data).strip()
    try:
        # Decode and re-encode the body, and compare the numbers of colons. Decoding drops duplicate
        # keys, so fewer colons mean that the body had duplicates. This check is five times faster
        # than the exact search below, and is enough for nearly all bodies. An escaped colon
        # (\u003a) would distort the count, so a body that may contain one always gets the exact
        # search.
        reencoded = msgspec.json.encode(msgspec.json.decode(data))
        if reencoded.count(b":") == data.count(b":") and b"\\u003" not in data:
            return ""
        path = next(_duplicate_paths(json.loads(data, object_pairs_hook=_Object), ""), None)
    except (ValueError, msgspec.DecodeError, RecursionError):  # a number too large for any field
        return ""
    if path is None:
        return ""
    return f"the body contains the key {json.dumps(path[:_PATH_MAX])} twice: the last value is used"


def _duplicate_paths(item: object, path: str) -> Iterator[str]:
    if isinstance(item, _Object):
        seen: dict[str, object] = {}
        for key, value in item:
            inner = f"{path}.{key}" if path else key
            if seen.setdefault(key, value) != value:
                yield inner
            yield from _duplicate_paths(value, inner)
    elif isinstance(item, list):
        for index, value in enumerate(item):
            yield from _duplicate_paths(value, f"{path}[{index}]")
