"""Starts and stops the helper (sidecar) process that does the file IO of one backup store."""

from __future__ import annotations

import socket
from collections.abc import Callable
from pathlib import Path

import msgspec

from blixard.backups.store_io.protocol import Connect
from blixard.dataplane.sidecar import process
from blixard.dataplane.sidecar.messages import Idle
from blixard.dataplane.sidecar.process import Sidecar, SidecarKind
from blixard.dataplane.sidecar.supervisor import Supervisor
from blixard.model.errors import BlixardError, Code


class IoProcess:
    """A store's IO process, which starts on first use and exits after being idle for a while.

    :param on_failure: called on an unexpected exception in the task that watches the process.
    :param bucket_file: the store's bucket file, if the store is an S3 bucket.
    """

    def __init__(
        self,
        store: str,
        on_failure: Callable[[BaseException], None],
        bucket_file: Path | None = None,
    ) -> None:
        self._connect = Connect(b"" if bucket_file is None else bytes(bucket_file))
        self._kind: SidecarKind[Idle] = SidecarKind(
            "blixard.backups.store_io",
            f"the IO process of backup store {store}",
            msgspec.msgpack.Decoder(Idle),
            may_hang=True,
        )
        # The callbacks have nothing to do. The only message from the process is Idle, which the
        # supervisor handles, and a caller learns of the process's exit when its socket closes.
        self._supervisor = Supervisor(
            self._kind,
            self._start,
            on_message=lambda sidecar, message: None,
            on_exit=lambda sidecar: None,
            on_failure=on_failure,
        )

    async def attach(self, connection: socket.socket) -> None:
        """Pass a socket to the process, which then answers the requests on that socket.

        :raises BlixardError: if the process cannot be started or has exited.
        """
        sidecar = await self._supervisor.ensure_running()
        try:
            await sidecar.send(self._connect, [connection])
        except ConnectionError as error:
            raise self._supervisor.exited_error() from error

    async def close(self) -> None:
        """Stop the process. A process that is stuck in the kernel is left behind."""
        await self._supervisor.close()

    async def _start(self) -> Sidecar[Idle]:
        try:
            return await process.start(self._kind, Connect(), None)
        except OSError as error:
            message = f"cannot start {self._kind.name}: {error.strerror or error}"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0) from error
