"""Remembers how the last run left a bucket, so that the next run can skip work. Blocking."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from blake3 import blake3

from blixard.backups.cache import CacheKey, StoreCache
from blixard.backups.chunks import ChunkStore
from blixard.backups.manifest import BackupLabel

_KEY = CacheKey("last-check")


class LastCheck(msgspec.Struct, frozen=True):
    """All backups were complete when the bucket's objects had this `fingerprint`.

    `prune_at` is the Unix time from which pruning has work; None if only a change brings work.
    """

    fingerprint: str = ""
    prune_at: float | None = 0.0
    pruned_at_ms: int = 0


def read_last_check(cache: StoreCache) -> LastCheck:
    """Return the last check on this node, or a check that matches no bucket."""
    return msgspec.json.decode(cache.get(_KEY) or b"{}", type=LastCheck)


def save_last_check(cache: StoreCache, check: LastCheck) -> None:
    """Replace the last check."""
    cache.put((_KEY, msgspec.json.encode(check)))


def fingerprint(labels: Iterable[BackupLabel], chunks: ChunkStore) -> str:
    """Return a digest of the names of the backups, and of the names and sizes of the packs."""
    digest = blake3(" ".join(sorted(label.file_name for label in labels)).encode())
    for pack in sorted(chunks.pack_sizes):
        digest.update(f" {pack}={chunks.pack_sizes[pack]}".encode())
    return digest.hexdigest()
