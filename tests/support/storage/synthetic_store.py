"""Writes backups straight into an unencrypted store, far faster than VMs could produce them.

The manifests, block lists and packs are valid, but each block of a disk has only 16 bytes of data.
"""

from __future__ import annotations

import os
import random
from collections.abc import Iterable
from pathlib import Path

from blixard.backups import manifest
from blixard.backups.cipher import PLAIN
from blixard.backups.manifest import LIST_BLOCKS, LIST_SPAN_BYTES, StoredContent
from blixard.backups.packs import (
    CHUNK_BYTES,
    DIGEST_BYTES,
    MAGIC,
    PACK_BYTES,
    TRAILER,
    StoredChunk,
    encode_pack,
)
from blixard.model.image import ImageFormat
from blixard.model.vm_backup import VmBackup

CHANGED_BLOCKS_PER_LIST = 4


class SyntheticDisk:
    """A fully written disk. Each later backup changes its first block list and a random list."""

    def __init__(self, store: Path, list_count: int, seed: object) -> None:
        self._store, self._random = store, random.Random(str(seed))
        self._blocks = [[b""] * LIST_BLOCKS for _ in range(list_count)]
        self._lists: dict[int, str] = {}

    def back_up(self, backup: VmBackup) -> None:
        """Change the disk, and write a pack and the manifest."""
        draw, chunks = self._random, []
        changed, block_count = set(range(len(self._blocks))), LIST_BLOCKS
        if self._lists:
            changed, block_count = {0, draw.randrange(len(self._blocks))}, CHANGED_BLOCKS_PER_LIST
        for number in sorted(changed):
            for position in draw.sample(range(LIST_BLOCKS), block_count):
                chunks.append(draw.randbytes(16))
                self._blocks[number][position] = PLAIN.digest(chunks[-1])
            chunks.append(b"".join(self._blocks[number]))
            self._lists[number] = PLAIN.digest(chunks[-1]).hex()
        write_pack(self._store, chunks)
        write_manifest(self._store, backup, self._lists)


def pack_path(store: Path, name: str) -> Path:
    """Return the path of a pack, and create its directory."""
    (store / "packs" / name[:2]).mkdir(parents=True, exist_ok=True)
    return store / "packs" / name[:2] / name


def write_pack(store: Path, chunks: Iterable[bytes]) -> list[bytes]:
    """Write distinct chunks to a new pack, and return their digests."""
    name = f"{os.urandom(8).hex()}-000000"
    stored = {PLAIN.digest(chunk): StoredChunk(chunk, compressed=False) for chunk in chunks}
    pack_path(store, name).write_bytes(b"".join(encode_pack(name, stored, PLAIN)[0]))
    return list(stored)


def write_sparse_pack(store: Path) -> list[bytes]:
    """Write a full pack with a valid table but without data, and return its random digests."""
    digests = [os.urandom(DIGEST_BYTES) for _ in range(PACK_BYTES // CHUNK_BYTES)]
    table = b"".join(digest + CHUNK_BYTES.to_bytes(4, "little") for digest in digests)
    with pack_path(store, f"{os.urandom(8).hex()}-000000").open("wb") as file:
        file.write(MAGIC)
        file.seek(len(MAGIC) + PACK_BYTES)
        file.write(table + TRAILER.pack(len(digests), PLAIN.digest(table)))
    return digests


def write_manifest(store: Path, backup: VmBackup, lists: dict[int, str]) -> Path:
    """Write the manifest of a backup whose root disk has these block lists."""
    empty, root = StoredContent(), StoredContent(len(lists) * LIST_SPAN_BYTES, lists)
    image = manifest.Image("tiny", "1", "ab" * 32, ImageFormat.RAW, 0, {}, empty)
    body = manifest.ManifestBody({}, None, {}, "", image, root, (), empty, empty)
    path = store / "backups" / manifest.label_of(backup).file_name
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(manifest.encode_manifest(manifest.Manifest(backup, body), PLAIN))
    return path
