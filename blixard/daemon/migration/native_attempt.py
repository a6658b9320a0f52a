"""Holds the resources of one migration attempt with QEMU's native TLS, on the source or target."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from blixard.aiokit.tasks import cancel_all, spawn
from blixard.daemon.migration.qemu_connections import QemuConnections
from blixard.hypervisor.contract.native_tls import busy_error, unavailable_error
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.hypervisor.host.migration_tls import CertificateDirectory, Role

START_POLL_SECONDS = 0.05
ABORT_REPEAT_SECONDS = 0.2


class NativeHost:
    """The resources that all migration attempts on one node share.

    libvirt has one certificate directory for the whole host. An attempt therefore holds `lock`
    from writing its certificates until its QEMU has loaded them.

    :param records: the directory in which attempts record QEMU's ports, so that a restarted daemon
        can abort leftover connections.
    """

    def __init__(
        self,
        node: str,
        certificates: CertificateDirectory,
        records: Path,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self.node = node
        self.certificates = certificates
        self.records = records
        self.on_failure = on_failure
        self.lock = asyncio.Lock()


class NativeAttempt:
    """One node's side of an attempt. Call `lock`, `install` and `watch`, and always `close`."""

    def __init__(self, host: NativeHost) -> None:
        self._host = host
        self._locked = False
        self._cleanup = ExitStack()
        self._task: asyncio.Task[None] | None = None
        self.is_closed = False

    async def lock(self, timeout_seconds: float) -> None:
        """Wait for exclusive use of the certificate directory.

        Do nothing if this attempt already holds the lock.

        :raises BlixardError: `busy_error` after the timeout.
        """
        if self._locked:
            return
        try:
            async with asyncio.timeout(timeout_seconds):
                await self._host.lock.acquire()
        except TimeoutError as error:
            raise busy_error(self._host.node) from error
        self._locked = True

    def install(
        self, connections: QemuConnections, role: Role, *, ca: bytes, certificate: bytes, key: bytes
    ) -> None:
        """Write the certificates for QEMU, and make `close` abort QEMU's connections.

        :raises BlixardError: `unavailable_error` if a file cannot be written.
        """
        assert self._locked, "the directory is locked first"
        try:
            self._host.certificates.write(role, ca=ca, certificate=certificate, key=key)
            record = connections.record(self._host.records)
        except OSError as error:
            message = f"node {self._host.node} cannot write the files for native TLS: {error}"
            raise unavailable_error(message) from error
        self._cleanup.callback(record.unlink, missing_ok=True)
        self._cleanup.callback(connections.abort)

    def watch(self, connections: QemuConnections, tunnel: Tunnel) -> None:
        """Unlock the certificate directory once QEMU has loaded the certificates.

        Also abort QEMU's connections when `tunnel` ends. The tunnel is Blixard's own connection
        between the two nodes, and its heartbeats detect a dead peer.
        """
        self._task = spawn(
            self._watch(connections, tunnel), name="native TLS", on_failure=self._host.on_failure
        )

    async def close(self) -> None:
        """Abort the connections and remove the certificates. Idempotent."""
        if self._task is not None:
            await cancel_all(self._task)
        self._release()

    async def _watch(self, connections: QemuConnections, tunnel: Tunnel) -> None:
        ended = spawn(tunnel.wait_ended(), name="tunnel", on_failure=self._host.on_failure)
        try:
            while not ended.done() and not connections.has_started():
                await asyncio.wait({ended}, timeout=START_POLL_SECONDS)
            self._unlock()
            await ended
            # On the source, abort repeatedly, because libvirt may open another connection until its
            # migration call returns.
            while connections.target_address:
                connections.abort()
                await asyncio.sleep(ABORT_REPEAT_SECONDS)
        finally:
            ended.cancel()
            self._release()

    def _release(self) -> None:
        self.is_closed = True
        self._unlock()
        self._cleanup.close()

    def _unlock(self) -> None:
        if self._locked:
            self._locked = False
            self._host.certificates.clear()
            self._host.lock.release()
