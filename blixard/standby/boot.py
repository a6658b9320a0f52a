"""A VM's boot state as it is sent and kept: packed, and named by its digest. Every call blocks."""

from __future__ import annotations

import zlib
from pathlib import Path

import msgspec
from blake3 import blake3

from blixard.model.boot_state import BootState
from blixard.standby.index import Damaged, Point


def packed(state: BootState) -> bytes:
    """Most of a firmware's variables is empty."""
    return zlib.compress(msgspec.msgpack.encode(state), 1)


def digest(data: bytes) -> str:
    """Of what is packed."""
    return blake3(data).hexdigest()


def read(directory: Path, point: Point) -> BootState:
    """That of a checkpoint. :raises Damaged: where it is not what was sent."""
    path = directory / point.boot_file
    data = path.read_bytes()
    if digest(data) != point.boot:
        raise Damaged(path, "has other content than was written")
    return msgspec.msgpack.decode(zlib.decompress(data), type=BootState)
