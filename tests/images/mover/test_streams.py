"""qemu-io reads an image from a real mover while the image arrives."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import aclosing
from pathlib import Path

from blixard.hypervisor.host.unix_listener import listen
from blixard.images.ports import FetchOrder, StreamOrder
from tests.support.images.movers import MoverHost

MIB = 1 << 20


async def reads_pattern(socket: Path, mib: int) -> bool:
    """Return whether qemu-io finds the byte `mib` + 1 in a range of that MiB."""
    url, command = f"nbd+unix:///?socket={socket.name}", f"read -P {mib + 1} {mib}M 128k"
    process = await asyncio.create_subprocess_exec(
        "qemu-io", "-r", "-f", "raw", "-c", command, url, cwd=socket.parent
    )
    return await process.wait() == 0


async def test_export_traces_reads_and_survives_a_killed_mover(
    hosts: list[MoverHost], tmp_path: Path
) -> None:
    source, node, _ = hosts
    image = await source.import_image(b"".join(bytes([mib + 1]) * MIB for mib in range(8)))
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        holders=("n1",),
        manifest_digest=image.manifest_digest,
        max_bytes_per_second=1,
    )
    async with aclosing(node.mover.fetch(order)) as updates:
        await anext(updates)
    socket = tmp_path / "nbd"
    stream = node.mover.stream(
        StreamOrder(
            sha256=image.sha256,
            size_bytes=image.size_bytes,
            format=image.format,
            trusted_manifest=image.manifest_digest,
        ),
        listen(socket),
    )
    await stream.check(60)
    assert await reads_pattern(socket, 6)
    assert await reads_pattern(socket, 2)
    assert await stream.boot_trace() == ((96, 2), (32, 2))

    killed = node.started[-1]
    os.kill(killed.pid, signal.SIGKILL)
    async with asyncio.timeout(60):
        while node.mover.supervisor.running in {killed, None}:
            await asyncio.sleep(0.05)  # the client has no event for a restart
    await stream.check(60)
    assert await reads_pattern(socket, 4)
    assert await stream.boot_trace() == (), "the reads after a crash are not a boot"
    assert not await node.store.is_intact(image.sha256)
    await stream.close()
