"""Mutates valid input into almost valid input, which gets past the first checks."""

from __future__ import annotations

import json
import random
from typing import Any

from tests.system.fuzz.values import NUMBERS, TEXTS

_DEPTHS = (1, 10, 100, 900)  # json.dumps recurses; deep_text goes deeper


def bytes_mutated(rng: random.Random, data: bytes, other: bytes) -> bytes:
    """Flip bits, and delete, repeat or insert bytes, some of which come from `other`."""
    changed = bytearray(data)
    for _ in range(rng.choice((1, 1, 2, 8))):
        at = rng.randrange(len(changed) + 1)
        end = min(len(changed), at + rng.choice((1, 2, 16)))
        match rng.randrange(6):
            case 0 if at < len(changed):
                changed[at] ^= 1 << rng.randrange(8)
            case 1:
                del changed[at:end]
            case 2:
                changed[at:at] = changed[at:end] * rng.choice((1, 50))
            case 3:
                changed[at:end] = other[at : at + rng.choice((1, 8, 64))]
            case 4:
                changed[at:at] = rng.randbytes(rng.choice((1, 4, 10)))
            case _:
                changed[at:end] = rng.choice((b"\xff" * 10, b"\x80" * 9 + b"\x01", b"\0"))
    return bytes(changed)


def json_mutated(rng: random.Random, data: bytes, other: bytes) -> bytes:
    """Replace up to two values, keys or bytes of a JSON text with hostile data."""
    if rng.random() < 0.2:
        return bytes_mutated(rng, data, other)
    tree = json.loads(data)
    for _ in range(rng.choice((0, 1, 1, 1, 2))):
        tree = _tree_mutated(rng, tree)
    text = json.dumps(tree, ensure_ascii=rng.random() < 0.5)
    return text.encode(errors="surrogatepass")


def _tree_mutated(rng: random.Random, tree: Any) -> Any:
    if isinstance(tree, dict) and tree and rng.random() < 0.9:
        key = rng.choice(list(tree))
        match rng.randrange(8):
            case 0:
                return {name: value for name, value in tree.items() if name != key}
            case 1:
                return {**tree, rng.choice(TEXTS): tree[key]}
            case _:
                return {**tree, key: _tree_mutated(rng, tree[key])}
    if isinstance(tree, list) and tree and rng.random() < 0.7:
        at = rng.randrange(len(tree))
        return [*tree[:at], _tree_mutated(rng, tree[at]), *tree[at + rng.randrange(2) :]]
    return _hostile(rng)


def _hostile(rng: random.Random) -> Any:
    match rng.randrange(8):
        case 0:
            return rng.choice((None, True, False, 0.5, float("nan"), float("inf"), 1e308))
        case 1 | 2:
            return rng.choice(NUMBERS)
        case 3:
            return {rng.choice(TEXTS): rng.choice(TEXTS)}
        case 4:
            return [rng.choice(TEXTS)] * rng.choice((0, 1, 100))
        case 5 if rng.random() < 0.1:
            return _nested(rng.choice(_DEPTHS))
        case _:
            return rng.choice(TEXTS)


def _nested(depth: int) -> Any:
    tree: Any = 1
    for at in range(depth):
        tree = [tree] if at % 2 else {"a": tree}
    return tree


def deep_text(rng: random.Random) -> bytes:
    """JSON nested deeper than any stack, well-formed or not."""
    depth = rng.choice((1_000, 10_000, 100_000))
    opened = b"[" * depth if rng.random() < 0.5 else b'{"spec":' * depth
    return opened + rng.choice((b"", b"1" + b"]" * depth))
