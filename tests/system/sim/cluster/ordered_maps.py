"""Replaces the collections of `rpds`, whose order is random in a way that no seed controls."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any

import rpds


class OrderedMap(dict[Any, Any]):
    """A `HashTrieMap` in insertion order."""

    __slots__ = ()

    def insert(self, key: object, value: object) -> OrderedMap:
        changed = OrderedMap(self)
        changed[key] = value
        return changed

    def remove(self, key: object) -> OrderedMap:
        changed = OrderedMap(self)
        del changed[key]
        return changed

    def discard(self, key: object) -> OrderedMap:
        return self.remove(key) if key in self else OrderedMap(self)

    def update(self, items: Any) -> Any:
        return OrderedMap(self | dict(items))

    def __hash__(self) -> int:
        return len(self)


class OrderedSet(frozenset[Any]):
    """A `HashTrieSet` whose order depends only on PYTHONHASHSEED."""

    def insert(self, value: object) -> OrderedSet:
        return OrderedSet(self | {value})

    def remove(self, value: object) -> OrderedSet:
        if value not in self:
            raise KeyError(value)
        return self.discard(value)

    def discard(self, value: object) -> OrderedSet:
        return OrderedSet(self - {value})

    def update(self, *others: Iterable[object]) -> OrderedSet:
        return OrderedSet(self.union(*others))


def install() -> None:
    """Replace the collections for all modules that are imported from now on."""
    assert "blixard.state" not in sys.modules
    rpds.HashTrieMap, rpds.HashTrieSet = OrderedMap, OrderedSet
