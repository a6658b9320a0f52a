"""Reads the source store of an off-site copy from the thread of the bucket. Every method blocks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import wait
from contextlib import suppress
from typing import TypeVar

from blixard.backups.pack_reader import Destination
from blixard.backups.packs import CHUNK_BYTES, PackEntry
from blixard.backups.store_handle import OpenStore, StoreHandle
from blixard.backups.store_io.tasks import (
    AttachBuffer,
    Output,
)
from blixard.fileio.descriptors import SharedDescriptor
from blixard.model.errors import BlixardError
from blixard.syscalls import memfd_create

T = TypeVar("T")

_HEARTBEAT_SECONDS = 1.0


class SourceUnavailableError(Exception):
    """The source store has failed. `Source.problem` has the cause."""


class Source:
    """The source store, which is not used again after its first failure.

    :param handle: the open store, or the reason why the store cannot be used.
    :param heartbeat: called while waiting, so that a slow store does not look like a hung bucket.
    """

    def __init__(self, handle: StoreHandle | str, heartbeat: Callable[[], None]) -> None:
        self._handle, self._heartbeat = handle, heartbeat
        self._loop = asyncio.get_running_loop()
        self.buffer = SharedDescriptor(memfd_create("blixard-chunks"))
        """A file in memory that carries chunks from the store's IO process to the bucket's."""

    @property
    def problem(self) -> str:
        """Why the store cannot be used, or ''."""
        return self._handle if isinstance(self._handle, str) else ""

    def run(self, call: Callable[[OpenStore], T]) -> T:
        """Run a call in the store's thread.

        :raises SourceUnavailableError: if the store fails or has failed before.
        """
        if isinstance(self._handle, str):
            raise SourceUnavailableError
        self._heartbeat()
        future = asyncio.run_coroutine_threadsafe(self._handle.run(call), self._loop)
        try:
            while not wait([future], _HEARTBEAT_SECONDS).done:
                self._heartbeat()
        finally:
            future.cancel()
        try:
            return future.result()
        except BlixardError as error:
            self._handle = error.message
            raise SourceUnavailableError from error

    def read(self, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return the readable chunks of a backup that the store has."""
        return self.run(lambda store: store.chunks.read(digests))

    def read_stored(self, digests: Sequence[bytes]) -> dict[bytes, PackEntry]:
        """Overwrite `buffer` with the stored form of the intact chunks, and return their places."""

        def fill_buffer(store: OpenStore) -> dict[bytes, PackEntry]:
            store.directory.pipeline.attach(AttachBuffer(), self.buffer)
            slot_bytes = CHUNK_BYTES + store.directory.cipher.overhead_bytes
            offsets = {digest: [slot * slot_bytes] for slot, digest in enumerate(digests)}
            return {
                digest: chunk.entry._replace(offset=offsets[digest][0])
                for batch in store.chunks.stream(digests, Destination(Output.BUFFER, offsets))
                for digest, chunk in batch.items()
            }

        return self.run(fill_buffer)

    def read_if_present(
        self, read: Callable[[Sequence[bytes]], dict[bytes, T]], digests: Sequence[bytes]
    ) -> dict[bytes, T]:
        """Call `read` for the chunks that the store has. A store that fails has no chunks."""
        with suppress(SourceUnavailableError):
            # Reading a chunk that the store lacks would scan all of its packs again.
            missing = self.run(lambda store: store.chunks.missing(digests))
            return read([digest for digest in digests if digest not in missing])
        return {}
