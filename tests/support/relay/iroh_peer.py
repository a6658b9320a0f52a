"""An endpoint of the PyPI package iroh as a program. See `tests.support.relay.peers`.

The endpoint uses only the given relay: no default relay, and no DNS discovery.
"""

from __future__ import annotations

import asyncio
import ctypes
import sys
from typing import Any

import iroh
from iroh import iroh_ffi

from tests.support.relay.peer_commands import BLOCK_BYTES, answer, serve_commands

ALPN = b"blixard-test/0"


class Stream:
    """Adapts an iroh stream to `peer_commands.Stream`."""

    def __init__(self, stream: iroh.BiStream) -> None:
        self._send, self._receive = stream.send(), stream.recv()

    async def send(self, data: bytes) -> None:
        await self._send.write_all(data)

    async def receive(self, count: int) -> bytes:
        assert count <= BLOCK_BYTES
        return await self._receive.read_exact(count)


class Endpoint:
    """Implements `peer_commands.Endpoint`."""

    def __init__(self, endpoint: iroh.Endpoint, url: str) -> None:
        self.peer_id = endpoint.id().to_bytes().hex()
        self._endpoint = endpoint
        self._url = url
        self._connection: iroh.Connection

    def addresses(self) -> list[str]:
        return self._endpoint.addr().direct_addresses()

    def expect(self, peer_id: str) -> None:
        """Do nothing, because an iroh endpoint needs no list of peers."""

    async def connect(self, peer_id: str) -> Stream:
        address = iroh.EndpointAddr(iroh.EndpointId.from_string(peer_id), self._url, [])
        self._connection = await self._endpoint.connect(address, ALPN)
        return Stream(await self._connection.open_bi())

    def is_direct(self) -> bool:
        return any(path.is_selected and path.is_ip for path in self._connection.paths())

    async def accept(self, tasks: asyncio.TaskGroup) -> None:
        while incoming := await self._endpoint.accept_next():
            tasks.create_task(self._answer(incoming))

    async def _answer(self, incoming: iroh.Incoming) -> None:
        try:
            connection = await (await incoming.accept()).connect()
            await answer(Stream(await connection.accept_bi()))
        except iroh.IrohError as error:
            print(error.message(), file=sys.stderr)


def _write_at_once(builder: Any, value: bytes) -> None:
    with builder._reserve(len(value)):
        start = ctypes.addressof(builder.rbuf.data.contents) + builder.rbuf.len if value else 0
        ctypes.memmove(start, value, len(value))


async def main(url: str, token_file: str, _ca_file: str, discovery_port: str) -> None:
    # The generated bindings copy outgoing data byte by byte, which would limit iroh to 6 MB/s.
    iroh_ffi._UniffiRustBufferBuilder.write = _write_at_once
    iroh_ffi.uniffi_set_event_loop(asyncio.get_running_loop())
    with open(token_file) as file:
        token = file.read().strip()
    relays = iroh.RelayMap.empty()
    relays.insert(iroh.RelayConfig(url=url, quic_port=int(discovery_port), auth_token=token))
    options = iroh.EndpointOptions(
        preset=iroh.preset_minimal(), alpns=[ALPN], relay_mode=iroh.RelayMode.custom(relays)
    )
    bound = await iroh.Endpoint.bind(options)
    await bound.online()
    endpoint = Endpoint(bound, url)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(endpoint.accept(tasks))
        await serve_commands(endpoint)
        await bound.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
