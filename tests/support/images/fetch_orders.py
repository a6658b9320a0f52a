"""Sends image fetch requests directly to a daemon's mover, bypassing the services.

cluster = Cluster(root, prelude=orders.PRELUDE)
async for transfer in orders.fetch(cluster.daemons["n2"], order): ...
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import msgspec

from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Transfer
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess

PRELUDE = AFTER_IMPORTS + "from tests.support.images import fetch_orders; fetch_orders.plant()\n"
"""Prelude for the daemons that should accept these requests."""


class _Failed(msgspec.Struct, tag=True):
    code: Code
    message: str


class _Moved(msgspec.Struct, tag=True):
    transfer: Transfer


_decoder = msgspec.json.Decoder(_Failed | _Moved)


def plant() -> None:
    """Patch this process's daemon to accept fetch requests once it runs."""
    from blixard.daemon.runtime import NodeRuntime  # imported only in the daemon's process

    run = NodeRuntime.start_local_loops

    async def run_and_serve(self: NodeRuntime, *arguments: object, **options: object) -> None:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            order = msgspec.json.decode(await reader.readline(), type=FetchOrder)
            try:
                async with aclosing(self.peers.image_transfers.fetch(order)) as steps:
                    async for step in steps:
                        writer.write(msgspec.json.encode(_Moved(step)) + b"\n")
                        await writer.drain()
            except BlixardError as error:
                writer.write(msgspec.json.encode(_Failed(error.code, error.message)) + b"\n")
            writer.close()

        await asyncio.start_unix_server(serve, _socket_path(Path(self.node.settings.node.run_dir)))
        await run(self, *arguments, **options)  # type: ignore[arg-type]

    NodeRuntime.start_local_loops = run_and_serve  # type: ignore[method-assign]


async def fetch(daemon: DaemonProcess, order: FetchOrder) -> AsyncIterator[Transfer]:
    """Call ImageMover.fetch in the daemon and yield its progress."""
    reader, writer = await asyncio.open_unix_connection(_socket_path(daemon.run_dir))
    try:
        writer.write(msgspec.json.encode(order) + b"\n")
        while line := await reader.readline():
            step = _decoder.decode(line)
            if isinstance(step, _Failed):
                raise BlixardError(step.code, step.message)
            yield step.transfer
    finally:
        writer.close()


def _socket_path(run_dir: Path) -> Path:
    return run_dir / "orders.sock"
