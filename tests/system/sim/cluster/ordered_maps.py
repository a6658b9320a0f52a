"""Orders what no seed controls: the collections of `rpds`, and the entries of directories."""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Iterable
from operator import attrgetter
from random import Random
from typing import Any, Self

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


class _SortedEntries:
    """Replaces `os.scandir`, whose order depends on the kernel's version."""

    _scan = staticmethod(os.scandir)

    def __init__(self, path: Any = ".") -> None:
        self._entries = iter(sorted(self._scan(path), key=attrgetter("name")))

    def __next__(self) -> os.DirEntry[Any]:
        return next(self._entries)

    def __iter__(self) -> Self:
        return self

    def close(self, *_: object) -> None:
        pass

    __enter__, __exit__ = __iter__, close


def install() -> None:
    """Replace the collections for all modules that are imported from now on."""
    assert "blixard.state" not in sys.modules
    rpds.HashTrieMap, rpds.HashTrieSet = OrderedMap, OrderedSet
    list_names = os.listdir
    os.listdir, os.scandir = lambda path=".": sorted(list_names(path)), _SortedEntries
    tempfile._Random = lambda: Random(0)
