"""A network between local processes that a test can partition, also in only one direction.

    async with Partitions({"n1": ("127.1.1.1", 7002), "n2": ("127.1.1.2", 7002)}, pids) as network:
        ...                                 # n2 reaches n1 at network.address("n1")
        network.cut("n1", "n2")             # no traffic from n1 reaches n2
        network.heal()

Each process listens at its own address and advertises the address of a relay in front of it. The
relay identifies the connecting process through /proc, so all peers can use the same address. A cut
behaves like an unplugged cable: neither data nor connection closes arrive, and buffered data is
delivered after the cut heals.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path
from typing import Self, TypeAlias

Address: TypeAlias = tuple[str, int]

_READ_BYTES = 65536


class Partitions:
    """The relays, and the state of each link between the processes.

    :param targets: the listen address of each process, by name.
    :param pids: returns the running processes by name. No other process may connect.
    :param host: the address on which the relays listen.
    """

    def __init__(
        self,
        targets: Mapping[str, Address],
        pids: Callable[[], Mapping[str, int]],
        *,
        host: str = "127.0.0.1",
    ) -> None:
        self._targets = targets
        self._pids = pids
        self._host = host
        self._addresses: dict[str, Address] = {}
        self._open: dict[tuple[str, str], asyncio.Event] = defaultdict(_set_event)
        self._connections: set[asyncio.Task[None]] = set()
        self._servers = AsyncExitStack()

    async def __aenter__(self) -> Self:
        for name in self._targets:
            server = await asyncio.start_server(self._accept_callback(name), self._host, 0)
            self._servers.push_async_callback(server.wait_closed)
            self._servers.callback(server.close)
            self._addresses[name] = server.sockets[0].getsockname()
        return self

    async def __aexit__(self, *_exc: object) -> None:
        for task in self._connections:
            task.cancel()
        if self._connections:
            await asyncio.wait(self._connections)
        await self._servers.aclose()

    def address(self, name: str) -> str:
        """Return the HOST:PORT at which other processes reach `name`."""
        host, port = self._addresses[name]
        return f"{host}:{port}"

    def cut(self, sender: str, receiver: str) -> None:
        """Block traffic from `sender` to `receiver`. The other direction is unaffected."""
        self._open[sender, receiver].clear()

    def split(self, *sides: Iterable[str]) -> None:
        """Cut all links between different sides, and heal the links within each side."""
        side_of = {name: number for number, side in enumerate(sides) for name in side}
        for sender, side in side_of.items():
            for other, other_side in side_of.items():
                if side == other_side:
                    self._open[sender, other].set()
                else:
                    self._open[sender, other].clear()

    def heal(self) -> None:
        """Heal all links."""
        for way in self._open.values():
            way.set()

    def _accept_callback(self, target: str) -> Callable[..., None]:
        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.get_running_loop().create_task(self._relay(target, reader, writer))
            self._connections.add(task)
            task.add_done_callback(self._connections.discard)

        return accept

    async def _relay(
        self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with closing(writer), suppress(OSError):  # either process may exit at any time
            source = socket_owner(writer.get_extra_info("peername"), self._pids())
            if source is None:  # the process has exited, or is unknown
                return
            forward, back = self._open[source, target], self._open[target, source]
            await _wait_open(forward)
            far_reader, far_writer = await asyncio.open_connection(*self._targets[target])
            with closing(far_writer):
                async with asyncio.TaskGroup() as both:
                    both.create_task(_pump(reader, far_writer, forward))
                    both.create_task(_pump(far_reader, writer, back))


async def _pump(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, link_open: asyncio.Event
) -> None:
    """Forward data and the end of the stream, pausing while the link is cut."""
    with suppress(OSError):
        while piece := await reader.read(_READ_BYTES):
            await _wait_open(link_open)
            writer.write(piece)
            await writer.drain()
    await _wait_open(link_open)
    with suppress(OSError):
        if writer.can_write_eof():
            writer.write_eof()


async def _wait_open(link_open: asyncio.Event) -> None:
    """Wait until a link is open. Loop, because it may be cut again before this task resumes."""
    while not link_open.is_set():
        await link_open.wait()


def _set_event() -> asyncio.Event:
    event = asyncio.Event()
    event.set()
    return event


def socket_owner(address: Address, pids: Mapping[str, int]) -> str | None:
    """Return the name of the process whose socket has this local IPv4 address, or None."""
    packed = f"{int.from_bytes(socket.inet_aton(address[0]), 'little'):08X}"
    # gRPC uses IPv6 sockets with IPv4-mapped addresses (::ffff:127.0.0.1).
    wanted = {f"{before}{packed}:{address[1]:04X}" for before in ("", "0000000000000000FFFF0000")}
    tables = (Path(f"/proc/net/{name}").read_text() for name in ("tcp", "tcp6"))
    lines = (line.split() for table in tables for line in table.splitlines()[1:])
    ends = {f"socket:[{fields[9]}]" for fields in lines if fields[1] in wanted}
    return next((name for name, pid in pids.items() if ends & _descriptors(pid)), None)


def _descriptors(pid: int) -> set[str]:
    """Return the targets of a process's descriptors, or an empty set if it has exited."""
    found = set()
    with suppress(OSError):
        for entry in os.scandir(f"/proc/{pid}/fd"):
            with suppress(OSError):  # closed meanwhile
                found.add(os.readlink(entry.path))
    return found
