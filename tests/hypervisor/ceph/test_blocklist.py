"""Fencing of real QEMU clients through the blocklist of a real Ceph."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from blixard.hypervisor.ceph import blocklist
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.ceph.connection import CephConnection
from tests.support.storage.ceph import Ceph

pytestmark = pytest.mark.slow


class Client:
    """A qemu-io process that has an image open."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process

    async def run(self, command: str) -> str:
        assert self.process.stdin
        assert self.process.stdout
        self.process.stdin.write(f"{command}\n".encode())
        return (await self.process.stdout.readuntil(b"qemu-io> ")).decode()


@asynccontextmanager
async def open_client(ceph: Ceph, image: str) -> AsyncIterator[Client]:
    process = await asyncio.create_subprocess_exec(
        *("qemu-io", "--format=raw", "--nocache", f"rbd:{image}:conf={ceph.directory}/ceph.conf"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        assert process.stdout
        await process.stdout.readuntil(b"qemu-io> ")
        yield Client(process)
    finally:
        process.kill()
        await process.wait()


async def test_a_fenced_client_cannot_write_and_its_short_entry_is_replaced(
    ceph: Ceph, rbd_pool: CephConnection
) -> None:
    image = f"{rbd_pool.pool}/fenced"
    ceph.rbd("create", "--size=4M", image)
    async with open_client(ceph, image) as old:
        assert "wrote" in await old.run("write -P 1 0 4k")
        (address,) = await blocklist.list_watchers(rbd_pool, image)
        (lock,) = await blocklist.list_locks(rbd_pool, image)
        assert lock.address == address
        old.process.send_signal(signal.SIGSTOP)
        ceph("osd", "blocklist", "add", address)  # Ceph's default lifetime of one hour

        await blocklist.fence(rbd_pool, [address])
        await blocklist.break_lock(rbd_pool, image, lock)
        async with open_client(ceph, image) as new:
            assert "wrote" in await new.run("write -P 2 0 4k")
            old.process.send_signal(signal.SIGCONT)
            assert "failed" in await old.run("write -P 3 0 4k")
            assert "failed" not in await new.run("read -P 2 0 4k")
            (new_lock,) = await blocklist.list_locks(rbd_pool, image)
            await blocklist.fence_exited(rbd_pool, [new_lock.address])
    assert not await blocklist._not_fenced(rbd_pool, [address])
    ceph.rbd("rm", "--no-progress", image)


@pytest.mark.long
async def test_a_short_entry_that_may_not_be_replaced_is_an_error(
    ceph: Ceph, rbd_pool: CephConnection
) -> None:
    key = ceph("auth", "get-or-create-key", "client.plain", "mon", "profile rbd").strip()
    plain = replace(rbd_pool, user="plain", key=key)
    ceph("osd", "blocklist", "add", "127.0.0.1:0/7")
    with pytest.raises(CephError, match=r"run 'ceph osd blocklist rm 127\.0\.0\.1:0/7'"):
        await blocklist.fence(plain, ["127.0.0.1:0/7"])
    ceph("osd", "blocklist", "rm", "127.0.0.1:0/7")
    await blocklist.fence(plain, ["127.0.0.1:0/7"])


@pytest.mark.parametrize("address", ["127.0.0.1:0/0", "127.0.0.1", "127.0.0.0/8"])
async def test_a_whole_host_is_never_fenced(rbd_pool: CephConnection, address: str) -> None:
    with pytest.raises(CephError, match="not the address of a single Ceph client"):
        await blocklist.fence(rbd_pool, [address])
