"""Takes the blocks of a full transfer from earlier copies of the disks on the replica node.

Such a copy is a *base*: the previous replica, or an old disk that a failover left on the node. A
base is only read, and a block is used only if it matches the sender's checksum. A base that is
outdated or damaged therefore only causes more data to be sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import (
    BLOCK_BYTES,
    CheckpointBackend,
    Extent,
    StoredDisk,
)
from blixard.model.errors import BlixardError
from blixard.replication.checksums import checksum
from blixard.replication.pieces import Piece, build_piece
from blixard.replication.protocol import Offer

_log = structlog.get_logger(__name__)


class Bases:
    """The bases of one transfer, by disk key. Each is opened on first use."""

    def __init__(self, backend: CheckpointBackend, paths: Mapping[str, Path]) -> None:
        self._backend = backend
        self._paths = dict(paths)
        self._disks: dict[str, StoredDisk] = {}
        self._stack = AsyncExitStack()

    async def matching_blocks(self, offer: Offer) -> tuple[Piece, bytes]:
        """Return a piece with the offered blocks that the base has, and with the zero extents."""
        try:
            read = await self._read(offer)
        except BlixardError as error:
            path = self._paths.pop(offer.disk)
            _log.warning("cannot reuse a copy of a disk", path=str(path), error=error.message)
            read = []
        return await in_thread(partial(_matching_piece, offer, read))

    async def aclose(self) -> None:
        """Close the files."""
        with suppress(BlixardError):  # Every block that was used has been verified.
            await self._stack.aclose()

    async def _read(self, offer: Offer) -> list[tuple[Extent, bytes]]:
        if (path := self._paths.get(offer.disk)) is None:
            return []
        if offer.disk not in self._disks:
            opened = self._backend.read_disk(str(path))
            self._disks[offer.disk] = await self._stack.enter_async_context(opened)
        disk = self._disks[offer.disk]
        parts = [
            extent
            for extent in offer.extents
            if not extent.zero and extent.offset + extent.length <= disk.size_bytes
        ]
        data = await asyncio.gather(*(disk.read(offset, length) for offset, length, _ in parts))
        return list(zip(parts, data, strict=True))


def _matching_piece(offer: Offer, read: Sequence[tuple[Extent, bytes]]) -> tuple[Piece, bytes]:
    blocks = [(extent, b"") for extent in offer.extents if extent.zero]
    for extent, content in read:
        for at in range(0, extent.length, BLOCK_BYTES):
            block = content[at : at + BLOCK_BYTES]
            if checksum(block) == offer.checksums.get(extent.offset + at):
                blocks.append((Extent(extent.offset + at, len(block)), block))
    return build_piece(offer.disk, blocks)
