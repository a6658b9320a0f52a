"""Starts and stops the IO process of one store."""

from __future__ import annotations

import socket
from collections.abc import Callable

import msgspec

from blixard.backups.store_io.protocol import Connect
from blixard.dataplane.sidecar import process
from blixard.dataplane.sidecar.keeper import Keeper
from blixard.dataplane.sidecar.messages import Idle
from blixard.dataplane.sidecar.process import Kind, Sidecar
from blixard.model.errors import BlixardError, Code


class IoProcess:
    """A store's IO process, which starts on first use and exits after being idle for a while.

    :param on_failure: called on an unexpected exception in the task that watches the process.
    """

    def __init__(self, store: str, on_failure: Callable[[BaseException], None]) -> None:
        self._kind: Kind[Idle] = Kind(
            "blixard.backups.store_io",
            f"the IO process of backup store {store}",
            msgspec.msgpack.Decoder(Idle),
            may_hang=True,
        )
        # The process sends nothing but Idle, and the connections notice its end.
        self._keeper = Keeper(
            self._kind,
            self._start,
            heard=lambda sidecar, message: None,
            died=lambda sidecar: None,
            on_failure=on_failure,
        )

    async def attach(self, connection: socket.socket) -> None:
        """Pass a socket to the process, which then serves it. :raises BlixardError:"""
        sidecar = await self._keeper.needed()
        try:
            await sidecar.say(Connect(), [connection])
        except ConnectionError as error:
            raise self._keeper.gone() from error

    async def close(self) -> None:
        """Stop the process. A process that is stuck in the kernel is left behind."""
        await self._keeper.close()

    async def _start(self) -> Sidecar[Idle]:
        try:
            return await process.start(self._kind, Connect(), None)
        except OSError as error:
            message = f"cannot start {self._kind.name}: {error.strerror or error}"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0) from error
