"""Encodes a VM's boot state (firmware variables and TPM) for replication. Every call blocks."""

from __future__ import annotations

import zlib
from pathlib import Path

import msgspec
from blake3 import blake3

from blixard.model.formats.boot_state import BootState
from blixard.replication.index import ReplicaCheckpoint, ReplicaDamagedError


def encode_boot_state(state: BootState) -> bytes:
    """Serialize and compress a boot state; firmware variables are mostly empty space."""
    return zlib.compress(msgspec.msgpack.encode(state), 1)


def digest(data: bytes) -> str:
    """Return the digest of an encoded boot state, which is also part of its file name."""
    return blake3(data).hexdigest()


def read(directory: Path, checkpoint: ReplicaCheckpoint) -> BootState:
    """Read a checkpoint's boot state.

    :raises ReplicaDamagedError: if it does not match its digest.
    """
    path = directory / checkpoint.boot_file
    data = path.read_bytes()
    if digest(data) != checkpoint.boot:
        raise ReplicaDamagedError(path, "does not match its checksum")
    return msgspec.msgpack.decode(zlib.decompress(data), type=BootState)
