"""Runs the migration tunnels of several nodes as real processes, without daemons."""

from __future__ import annotations

import asyncio
import pickle
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from blixard.config import settings as s
from blixard.daemon.migration.tunnels import MigrationTunnels
from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.security.pki import NodeCredentials
from tests.support.security.member_certificates import authority, member

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
NAMES = ("control", "disks", "memory", "files")


class TunnelHost:
    """One node. `sockets` belong to a migrating guest, and `libvirt` is libvirtd's socket path."""

    def __init__(
        self,
        root: Path,
        number: int,
        members: dict[str, MemberRecord],
        *,
        address: str = "127.0.0.1:0",
        credentials: NodeCredentials | None = None,
    ) -> None:
        self.members = members
        self.credentials = credentials or authority().issue(member(number))
        me = member(number)
        self.name = me.name
        directory = root / me.name
        directory.mkdir(mode=0o711, exist_ok=True)
        self.libvirt = str(directory / "libvirt")
        self.vm = directory / "vm"
        self.sockets = MigrationSockets(**{name: str(self.vm / name) for name in NAMES})
        self.bytes_forwarded = Counter[str]()
        self.refused = Counter[str]()
        self.tunnels = MigrationTunnels(
            s.Settings(
                migration=s.Migration(bind_address=address),
                vm=s.Vm(libvirt_uri=f"qemu:///system?socket={self.libvirt}"),
            ),
            me,
            self.credentials,
            member=members.get,
            observer=self,
            on_failure=self._on_failure,
        )
        members[me.name] = MemberRecord(
            name=me.name, id=number, role=MemberRole.VOTER, address="127.0.0.1:1"
        )

    @property
    def pid(self) -> int:
        """The PID of the tunnel process."""
        running = self.tunnels.manager.supervisor.running
        assert running is not None
        return running.pid

    def on_bytes_forwarded(self, sent: int, received: int) -> None:
        """Implement Observer.carried."""
        self.bytes_forwarded.update(sent=sent, received=received)

    def on_channel_refused(self, reason: str) -> None:
        """Implement Observer.lane_refused."""
        self.refused[reason] += 1

    def _on_failure(self, error: BaseException) -> None:
        raise error


class Guest:
    """The listeners on the target. `accepted` queues the accepted connections by socket name."""

    def __init__(self, host: TunnelHost) -> None:
        self.host = host
        self.accepted: dict[str, asyncio.Queue[Streams]] = {name: asyncio.Queue() for name in NAMES}
        self._servers: list[asyncio.Server] = []

    async def listen(self, *names: str) -> None:
        """Listen on the named sockets."""
        self.host.vm.mkdir(exist_ok=True)
        for name in names:
            path = self.host.libvirt if name == "control" else getattr(self.host.sockets, name)
            self._servers.append(await asyncio.start_unix_server(self.accept_callback(name), path))

    def accept_callback(
        self, name: str
    ) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]:
        """Return the callback that queues the connections of stream `name`."""
        return lambda reader, writer: self.accepted[name].put_nowait((reader, writer))

    async def close(self) -> None:
        for server in self._servers:
            server.close()


async def open_tunnel(hosts: list[TunnelHost]) -> Tunnel:
    """Open a tunnel from n1 to n2."""
    offer = await hosts[1].tunnels.admit("n1", "move-1", hosts[1].sockets)
    return await hosts[0].tunnels.open(offer, hosts[0].sockets)


async def open_stream(hosts: list[TunnelHost], guest: Guest, name: str) -> tuple[Streams, Streams]:
    """Open one stream and return both ends."""
    here = await asyncio.open_unix_connection(getattr(hosts[0].sockets, name))
    return here, await guest.accepted[name].get()


def second_guest_sockets(host: TunnelHost) -> MigrationSockets:
    """Return the sockets of a second guest."""
    directory = host.vm.with_name("other")
    return MigrationSockets(**{name: str(directory / name) for name in NAMES})


def be_source() -> None:
    """Act as the daemon of n1 with an open tunnel, until killed.

    Reads the pickled root, members, credentials and offer from standard input.
    """
    root, members, credentials, offer = pickle.load(sys.stdin.buffer)

    async def open_and_wait() -> None:
        host = TunnelHost(root, 1, members, credentials=credentials)
        await host.tunnels.open(offer, host.sockets)
        print("open", flush=True)
        await asyncio.Event().wait()

    asyncio.run(open_and_wait())
