"""Updates an index from keys to VM UUIDs, where each key should belong to only one VM."""

from __future__ import annotations

from collections.abc import Set
from typing import TypeAlias

from rpds import HashTrieMap

KeyOwners: TypeAlias = "HashTrieMap[str, tuple[str, ...]]"


def update_keys(owners: KeyOwners, uuid: str, old: Set[str], new: Set[str]) -> KeyOwners:
    """Return the index after a VM's keys change from `old` to `new`."""
    for key in sorted(old - new):
        left = tuple(other for other in owners.get(key, ()) if other != uuid)
        owners = owners.insert(key, left) if left else owners.discard(key)
    for key in sorted(new - old):
        owners = owners.insert(key, tuple(sorted({*owners.get(key, ()), uuid})))
    return owners
