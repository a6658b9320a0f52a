"""Replaces the data channels between nodes, and the NBD servers from which guests read."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from blixard.hypervisor.host.files import file_errors, write_private
from blixard.images.ports import FetchOrder, StreamOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Transfer
from blixard.reconcile.replication.ports import AdmitCallback
from tests.support.simulation.network import Socket, not_sent

if TYPE_CHECKING:
    from tests.support.simulation.peers import Peers

IMAGE_TRANSFER_SECONDS = 0.2
FILE_TRANSFER_SECONDS = 2.0


class ReplicationTransport:
    """Implements `blixard.reconcile.replication.ports.ReplicationTransport`."""

    def __init__(self, peers: Peers) -> None:
        self._peers, self._network = peers, peers.host.cluster.network
        self._admit: AdmitCallback | None = None

    def serve(self, admit: AdmitCallback) -> None:
        self._admit = admit

    @asynccontextmanager
    async def connect(self, replica_node: str, uuid: str, epoch: int) -> AsyncIterator[Socket]:
        peer = self._peers.find_node(replica_node)
        if peer is None or (admit := peer.replication_transport._admit) is None:
            raise not_sent(replica_node)
        own_end, other_end = self._network.socket_pair(self._peers.process, peer.process)

        async def accept() -> None:
            serve = await admit(self._peers.host.name, uuid, epoch)
            serve(other_end)

        with own_end:
            await self._network.call(peer.process, accept)
            yield own_end


async def send_file(sock: Socket, path: Path, bytes_per_second: int) -> None:
    """Replaces the function of `socket_work`, which needs a real socket."""
    with file_errors(f"reading {path}"):
        content = path.read_bytes()
    await asyncio.sleep(FILE_TRANSFER_SECONDS)
    await _send_message(sock, content)
    if problem := await _receive_message(sock):
        code, _, message = problem.decode().partition(" ")
        raise BlixardError(Code(code), message)


async def receive_file(sock: Socket, path: Path, accept: Callable[[], Awaitable[None]]) -> None:
    """The counterpart of `send_file`."""
    try:
        content = await _receive_message(sock)
        with file_errors(f"writing {path}"):
            write_private(path, content)
        await accept()
    except BlixardError as error:
        await _send_message(sock, f"{error.code.value} {error.message}".encode())
    else:
        await _send_message(sock, b"")


async def _send_message(sock: Socket, message: bytes) -> None:
    try:
        await sock.send_all(len(message).to_bytes(8, "big") + message)
    except OSError as error:
        raise not_sent("the other node") from error


async def _receive_message(sock: Socket) -> bytes:
    async def read(count: int) -> bytes:
        data, done = bytearray(count), 0
        while done < count:
            if not (received := await sock.receive_into(memoryview(data)[done:])):
                raise not_sent("the other node")
            done += received
        return bytes(data)

    return await read(int.from_bytes(await read(8), "big"))


class ImageTransfers:
    """Implements `ImageMover`, by importing the file of a reachable node."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        host = self._peers.host
        yield Transfer(sha256=order.sha256, node=host.name, total_bytes=order.size_bytes)
        await asyncio.sleep(IMAGE_TRANSFER_SECONDS)
        store = host.context.images
        name = store.path(order.sha256).relative_to(host.root)
        for peer in filter(None, map(self._peers.find_node, order.holders)):
            if (path := peer.host.root / name).exists():
                with path.open("rb") as file:
                    await store.import_fd(file.fileno(), expected_sha256=order.sha256)
                return
        raise not_sent("a node that has the image")

    def transfers(self) -> tuple[Transfer, ...]:
        return ()

    async def cancel(self, sha256: str) -> None:
        pass

    def stream(self, order: StreamOrder, listener: int) -> _ImageStream:
        os.close(listener)
        return _ImageStream()


class _ImageStream:
    async def serve(self, *_: object) -> None:
        pass

    check = close = serve

    async def boot_trace(self) -> tuple[()]:
        return ()


class NbdServer:
    """Replaces the server of a live copy, because a fake guest does not connect to it."""

    def __init__(self, listener: int, export: object) -> None:
        os.close(listener)

    def close(self) -> None:
        pass
