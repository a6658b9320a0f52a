"""Two hosts, and what carries a migration from one to the other."""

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


def unheard(sent: MigrationProgress) -> None:
    """Nobody listens to how far a guest is."""


class Road(ABC):
    """The way of guests from `source` to `target`, as a node's driver goes it."""

    source: Host
    target: Host

    def there(self, domain: Domain, **changes: Any) -> Domain:
        """A domain of the source as the target would define it."""
        other = self.target.domain(uuid=domain.uuid, name=domain.name)
        own = {name: getattr(other, name) for name in ("overlay", "seed", "console_log")}
        base = self.target.root / Path(domain.overlay.base_path).name
        own["overlay"] = replace(domain.overlay, path=other.overlay.path, base_path=str(base))
        return replace(domain, directory=other.directory, **own | changes)

    async def receive(
        self, there: Domain, *, live: bool = True, **volumes: int
    ) -> tuple[TargetLayout, MigrationSockets]:
        """Make ready for a guest, and open the way."""
        sockets = socket_paths(there.name, OPERATION)
        receive = self.target.backend.receive
        return await receive(there, volumes, self.at_target(sockets), live=live), sockets

    async def send(
        self,
        there: Domain,
        *,
        pace: MigrationLimits = MigrationLimits(),  # noqa: B008 - it is frozen
        told: Callable[[MigrationProgress], None] = unheard,
        live: bool = True,
        **volumes: int,
    ) -> bool:
        """Make ready, and move the guest."""
        berth, sockets = await self.receive(there, live=live, **volumes)
        backend = self.source.backend
        return await backend.send(there.uuid, berth, sockets, limits=pace, on_progress=told)

    def at_target(self, sockets: MigrationSockets) -> MigrationSockets:
        """The sockets as this process finds them on the target's host."""
        return sockets

    @abstractmethod
    def lose_answer(self) -> None:
        """Cut the way when the target has the next guest whole, before the source knows it."""


class FakeRoad(Road):
    """Between two fake backends."""

    source: FakeHost
    target: FakeHost

    def __init__(self, root: Path) -> None:
        for name in ("source", "target"):
            (root / name).mkdir()
            setattr(self, name, FakeHost(root / name))

    def lose_answer(self) -> None:
        def lost(operation: str, uuid: str) -> BlixardError | None:
            if operation != "send:answered":
                return None
            self.source.backend.faults.failure = lambda operation, uuid: None
            return BlixardError(Code.UNAVAILABLE, "the way was cut")

        self.source.backend.faults.failure = lost


class PrivateHost(LibvirtHost):
    """Has a libvirtd of its own, in namespaces."""

    def __init__(self, namespaces: Namespaces, name: str) -> None:
        self.namespaces = namespaces
        self.uri = namespaces.uri
        self.libvirt_directory = namespaces.root / "lib"
        self.saves = namespaces.root / "lib/qemu/save"
        self.tpm_states = namespaces.root / "lib/swtpm"
        root = namespaces.root / name
        root.mkdir()
        super().__init__(root)

    async def answers(self) -> bool:
        """Whether the backend has its libvirtd again."""
        try:
            await self.backend.observe_all()
        except BlixardError:
            return False
        return True

    def outside(self, sockets: MigrationSockets) -> MigrationSockets:
        """Where this process finds the sockets that its libvirtd knows by these names."""
        paths = {name: getattr(sockets, name) for name in sockets.__struct_fields__}
        return MigrationSockets(
            **{name: f"{self.namespaces.root}{path}" for name, path in paths.items()}
        )

    async def crash(self, uuid: str) -> None:
        observed = await self.backend.observe(uuid)
        assert observed is not None
        pid = self.namespaces.root / "run/libvirt/qemu" / f"{observed.name}.pid"
        await asyncio.to_thread(self.namespaces.inside, "kill", "-9", pid.read_text())


class LibvirtRoad(Road):
    """Between two private libvirtds, over plain relays in this process."""

    source: PrivateHost
    target: PrivateHost

    def __init__(self, source: Namespaces, target: Namespaces, name: str) -> None:
        self.source, self.target = PrivateHost(source, name), PrivateHost(target, name)
        self._loses_answer: Callable[[], object] | None = None
        self._open: set[asyncio.StreamWriter] = set()
        self._servers = AsyncExitStack()

    async def receive(
        self, there: Domain, *, live: bool = True, **volumes: int
    ) -> tuple[TargetLayout, MigrationSockets]:
        berth, sockets = await super().receive(there, live=live, **volumes)
        await self.close()
        ends = self.source.outside(sockets), self.at_target(sockets)
        Path(ends[0].control).parent.mkdir(mode=0o711, exist_ok=True)
        hypervisor = socket_path(self.target.namespaces.uri)
        for name in sockets.__struct_fields__:
            here, there_ = (getattr(end, name) for end in ends)
            Path(here).unlink(missing_ok=True)
            serve = partial(
                self._serve, hypervisor if name == "control" else there_, uuid=there.uuid
            )
            server = await asyncio.start_unix_server(serve, here)
            self._servers.callback(server.close)
        return berth, replace(sockets, files=ends[0].files)  # this process connects there

    def at_target(self, sockets: MigrationSockets) -> MigrationSockets:
        return self.target.outside(sockets)

    def lose_answer(self, *, by: Callable[[], object] | None = None) -> None:
        """`by`: blocks, and does more harm at that moment."""
        self._loses_answer = by or (lambda: None)

    def ways_at_target(self) -> list[Path]:
        """The directories in which guests are waited for."""
        return list((self.target.namespaces.root / "run/libvirt").glob(f"{PREFIX}*"))

    def cut(self) -> None:
        """End what is carried, at both ends."""
        for writer in self._open:
            # Python 3.11.2 fails to abort a transport that has closed after flushing its buffer.
            if not writer.is_closing() or writer.transport.get_write_buffer_size():
                writer.transport.abort()
        self._open.clear()

    async def close(self) -> None:
        """End the way."""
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
        """Whether the target's next words reach the source."""
        harm = self._loses_answer
        if harm is not None and await self.target.backend.has_arrived(uuid):
            self._loses_answer = None
            await asyncio.to_thread(harm)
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
async def opened(road: Road) -> AsyncIterator[Road]:
    """The road with both backends open, and everything on it removed afterwards."""
    async with AsyncExitStack() as stack:
        for host in (road.source, road.target):
            await host.backend.open()
            stack.push_async_callback(host.clean_up)
        if isinstance(road, LibvirtRoad):
            stack.push_async_callback(road.close)
        yield road
