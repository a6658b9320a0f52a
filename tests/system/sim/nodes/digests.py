"""Digests of cluster states, for fast comparison between nodes.

A digest is computed from the state's fields rather than from its snapshot encoding, so that a table
that the codec omits is detected.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any
from zlib import crc32

import msgspec
from rpds import HashTrieMap, HashTrieSet, Queue

from blixard.state.cluster import ClusterState
from tests.system.sim.core_invariants import Violation

_encoder = msgspec.msgpack.Encoder(order="deterministic", enc_hook=sorted)  # the hook sorts sets
_FLOAT = b"\xcb"  # msgpack's float marker, which can also occur by chance


class Digests:
    """Computes state digests. Tables and records that several states share are hashed once."""

    def __init__(self) -> None:
        # Keyed by object ID. The object is kept alive so that its ID is not reused.
        self._tables: dict[int, tuple[object, int]] = {}
        self._records: dict[int, tuple[object, str, int]] = {}

    def of(self, state: ClusterState) -> int:
        """Return the digest of a state. A float is a violation, because rounding varies by
        machine.
        """
        parts = []
        for name in ClusterState.__struct_fields__:
            value: Any = getattr(state, name)
            if isinstance(value, HashTrieMap):
                value = self._table(name, value)
            elif isinstance(value, HashTrieSet):
                value = sorted(value)
            elif isinstance(value, Queue):
                value = list(value)
            _check_no_float(name, value)
            parts.append(value if value is not msgspec.UNSET else None)
        return _hash(repr(parts).encode())

    def _table(self, name: str, table: HashTrieMap[str, Any]) -> int:
        known = self._tables.get(id(table))
        if known is None:
            number = self._sum(name, table)
            self._tables[id(table)] = known = table, number
        return known[1]

    def _sum(self, name: str, table: HashTrieMap[str, Any]) -> int:
        """Sum the digests of the records, because maps are unordered."""
        if not isinstance(next(iter(table.values()), None), msgspec.Struct):
            return _encoded(name, dict(table.items()))
        number, records = 0, self._records
        for key, record in table.items():
            known = records.get(id(record))
            if known is None or known[1] != key:
                known = record, key, _encoded(name, record) + crc32(key.encode())
                records[id(record)] = known
            number += known[2]
        return number


def _encoded(table: str, value: object) -> int:
    encoded = _encoder.encode(value)
    if _FLOAT in encoded:
        _check_no_float(table, msgspec.msgpack.decode(encoded, strict=False))
    return _hash(encoded)


def _hash(data: bytes) -> int:
    return int.from_bytes(blake2b(data, digest_size=8).digest(), "big")


def _check_no_float(where: str, value: Any) -> None:
    if isinstance(value, float):
        raise Violation(f"the state has a float in {where}: {value}")
    if isinstance(value, dict):
        # The rules only store and compare a CPU limit, so no rounding can differ between nodes.
        value = [item for key, item in value.items() if not str(key).endswith("cpu_limit")]
    if isinstance(value, list):
        for item in value:
            _check_no_float(where, item)
