"""Pairs of hosts, and the connections that carry a migration between them."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.migration import (
    MigrationLimits,
    MigrationProgress,
    MigrationSockets,
    TargetLayout,
)
from blixard.hypervisor.host.migration_sockets import PREFIX, socket_paths
from blixard.hypervisor.libvirt.connection.daemon_socket import socket_path
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import FakeHost, Host, LibvirtHost
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

OPERATION = "op-1"


def ignore_progress(progress: MigrationProgress) -> None:
    """Discard a progress report."""


class HostPair(ABC):
    """Migrates guests from `source` to `target` with the same calls that a node makes."""

    source: Host
    target: Host

    def on_target(self, domain: Domain, **changes: Any) -> Domain:
        """Return a domain of the source as the target would define it."""
        other = self.target.domain(uuid=domain.uuid, name=domain.name)
        paths = {name: getattr(other, name) for name in ("overlay", "seed", "console_log")}
        base = self.target.root / Path(domain.overlay.base_path).name
        paths["overlay"] = replace(domain.overlay, path=other.overlay.path, base_path=str(base))
        return replace(domain, directory=other.directory, **paths | changes)

    async def receive(
        self, domain: Domain, *, live: bool = True, **volumes: int
    ) -> tuple[TargetLayout, MigrationSockets]:
        """Prepare the target to receive a guest, and connect the hosts."""
        sockets = socket_paths(domain.name, OPERATION)
        receive = self.target.backend.receive
        return await receive(domain, volumes, self.at_target(sockets), live=live), sockets

    async def send(
        self,
        domain: Domain,
        *,
        limits: MigrationLimits = MigrationLimits(),  # noqa: B008 - it is frozen
        on_progress: Callable[[MigrationProgress], None] = ignore_progress,
        live: bool = True,
        **volumes: int,
    ) -> bool:
        """Prepare the target, and migrate the guest."""
        layout, sockets = await self.receive(domain, live=live, **volumes)
        backend = self.source.backend
        return await backend.send(
            domain.uuid, layout, sockets, limits=limits, on_progress=on_progress
        )

    def at_target(self, sockets: MigrationSockets) -> MigrationSockets:
        """Return the paths at which this process reaches the target's sockets."""
        return sockets

    @abstractmethod
    def drop_final_reply(self) -> None:
        """Cut the connection after the target has the next guest, but before the source knows."""


class FakeHostPair(HostPair):
    """Two fake backends."""

    source: FakeHost
    target: FakeHost

    def __init__(self, root: Path) -> None:
        for name in ("source", "target"):
            (root / name).mkdir()
            setattr(self, name, FakeHost(root / name))

    def drop_final_reply(self) -> None:
        def lost(operation: str, uuid: str) -> BlixardError | None:
            if operation != "send:answered":
                return None
            self.source.backend.faults.failure = lambda operation, uuid: None
            return BlixardError(Code.UNAVAILABLE, "the connection was cut")

        self.source.backend.faults.failure = lost


class PrivateHost(LibvirtHost):
    """A host with its own libvirtd, in separate namespaces."""

    def __init__(self, namespaces: Namespaces, name: str) -> None:
        self.namespaces = namespaces
        self.uri = namespaces.uri
        self.libvirt_directory = namespaces.root / "lib"
        self.saves = namespaces.root / "lib/qemu/save"
        self.tpm_states = namespaces.root / "lib/swtpm"
        root = namespaces.root / name
        root.mkdir()
        super().__init__(root)

    async def is_connected(self) -> bool:
        """Return whether the backend is connected to its libvirtd."""
        try:
            await self.backend.observe_all()
        except BlixardError:
            return False
        return True

    def outside(self, sockets: MigrationSockets) -> MigrationSockets:
        """Translate socket paths inside the namespaces to paths for this process."""
        paths = {name: getattr(sockets, name) for name in sockets.__struct_fields__}
        return MigrationSockets(
            **{name: f"{self.namespaces.root}{path}" for name, path in paths.items()}
        )

    async def crash(self, uuid: str) -> None:
        observed = await self.backend.observe(uuid)
        assert observed is not None
        pid = self.namespaces.root / "run/libvirt/qemu" / f"{observed.name}.pid"
        await asyncio.to_thread(self.namespaces.inside, "kill", "-9", pid.read_text())


class LibvirtHostPair(HostPair):
    """Two private libvirtds, connected by plain relays in this process."""

    source: PrivateHost
    target: PrivateHost

    def __init__(self, source: Namespaces, target: Namespaces, name: str) -> None:
        self.source, self.target = PrivateHost(source, name), PrivateHost(target, name)
        self._final_reply_fault: Callable[[], object] | None = None
        self._open: set[asyncio.StreamWriter] = set()
        self._servers = AsyncExitStack()

    async def receive(
        self, domain: Domain, *, live: bool = True, **volumes: int
    ) -> tuple[TargetLayout, MigrationSockets]:
        layout, sockets = await super().receive(domain, live=live, **volumes)
        await self.close()
        ends = self.source.outside(sockets), self.at_target(sockets)
        Path(ends[0].control).parent.mkdir(mode=0o711, exist_ok=True)
        hypervisor = socket_path(self.target.namespaces.uri)
        for name in sockets.__struct_fields__:
            source_path, target_path = (getattr(end, name) for end in ends)
            Path(source_path).unlink(missing_ok=True)
            serve = partial(
                self._serve, hypervisor if name == "control" else target_path, uuid=domain.uuid
            )
            server = await asyncio.start_unix_server(serve, source_path)
            self._servers.callback(server.close)
        return layout, replace(
            sockets, files=ends[0].files
        )  # this process connects to the file socket itself

    def at_target(self, sockets: MigrationSockets) -> MigrationSockets:
        return self.target.outside(sockets)

    def drop_final_reply(self, *, by: Callable[[], object] | None = None) -> None:
        """Drop the reply, after calling the blocking function `by` to inject another fault."""
        self._final_reply_fault = by or (lambda: None)

    def target_socket_directories(self) -> list[Path]:
        """Return the target's socket directories for incoming migrations."""
        return list((self.target.namespaces.root / "run/libvirt").glob(f"{PREFIX}*"))

    def cut(self) -> None:
        """Abort all relayed connections at both ends."""
        for writer in self._open:
            # Python 3.11.2 fails to abort a transport that has closed after flushing its buffer.
            if not writer.is_closing() or writer.transport.get_write_buffer_size():
                writer.transport.abort()
        self._open.clear()

    async def close(self) -> None:
        """Abort all connections and stop the relays."""
        self.cut()
        await self._servers.aclose()

    async def _serve(
        self, path: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, uuid: str
    ) -> None:
        self._open.add(writer)
        other_reader, other = await asyncio.open_unix_connection(path)
        self._open.add(other)
        async with asyncio.TaskGroup() as group:
            group.create_task(_pump(reader, other))
            group.create_task(_pump(other_reader, writer, partial(self._may_pass, uuid)))

    async def _may_pass(self, uuid: str) -> bool:
        """Return whether the target's next data may reach the source."""
        fault = self._final_reply_fault
        if fault is not None and await self.target.backend.has_arrived(uuid):
            self._final_reply_fault = None
            await asyncio.to_thread(fault)
            self.cut()
            return False
        return True


async def _always() -> bool:
    return True


async def _pump(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    may_pass: Callable[[], Any] = _always,
) -> None:
    try:
        while (data := await reader.read(1 << 16)) and await may_pass():
            writer.write(data)
            await writer.drain()
    except ConnectionError:
        pass
    finally:
        writer.close()


@asynccontextmanager
async def open_pair(pair: HostPair) -> AsyncIterator[HostPair]:
    """Open both backends, and remove all their domains afterwards."""
    async with AsyncExitStack() as stack:
        for host in (pair.source, pair.target):
            await host.backend.open()
            stack.push_async_callback(host.clean_up)
        if isinstance(pair, LibvirtHostPair):
            stack.push_async_callback(pair.close)
        yield pair
