"""What every backend promises of checkpoints."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Disk, Domain
from blixard.vm.checkpoints import BLOCK_BYTES
from tests.vm.hosts import BASE_BYTES, Host
from tests.vm.keeping import Keeper, blocks, scribble, stopped_disk

B = BLOCK_BYTES
VOLUME_BYTES = 20 * B + 512


async def volume(host: Host, name: str = "data", **more: Any) -> Disk:
    path = str(host.root / "volumes" / f"{name}.qcow2")
    await host.backend.create_volume(path, VOLUME_BYTES)
    return Disk(name=name, path=path, **more)


async def defined(host: Host, *, on: bool, **changes: Any) -> Domain:
    domain = host.domain(**({"disks": (await volume(host),)} | changes))
    await host.backend.define(domain)
    if on:
        await host.backend.start(domain.uuid)
    return domain


@pytest.mark.parametrize("on", [False, True], ids=["off", "on"])
async def test_a_chain_names_what_differs_and_then_what_changed(host: Host, on: bool) -> None:
    domain = await defined(host, on=on)
    data, keeper = domain.disks[0].path, Keeper(domain)
    await scribble(host, domain, 3 * B + 512, 1)
    await scribble(host, domain, 100 * B, 2, 2 * B)
    await scribble(host, domain, 20 * B, 3, path=data)
    first = await keeper.catch_up(host.backend)
    assert (first.root.incremental, blocks(first.root)) == (False, [3, 100, 101])
    assert (first.volumes[data].incremental, blocks(first.volumes[data])) == (False, [20])
    assert on or first.quiesced

    await scribble(host, domain, 0, 0, B)  # over the image's boot sector
    await scribble(host, domain, 101 * B, 4)
    second = await keeper.catch_up(host.backend)
    assert (second.root.incremental, blocks(second.root)) == (True, [0, 101])
    assert (second.volumes[data].incremental, blocks(second.volumes[data])) == (True, [])

    other = Keeper(domain, "other")
    assert blocks((await other.catch_up(host.backend)).root) == [0, 3, 100, 101]
    keeper.since = first.checkpoint  # as if the second had not been kept
    await scribble(host, domain, 7 * B, 5)
    assert blocks((await keeper.catch_up(host.backend)).root) == [0, 7, 101]
    assert await host.backend.chains(domain.uuid) == {"kept", "other"}
    await host.backend.end_chain(domain.uuid, "other")
    assert await host.backend.chains(domain.uuid) == {"kept"}
    assert not (await other.catch_up(host.backend)).root.incremental
    keeper.since = second.checkpoint
    assert not (await keeper.catch_up(host.backend)).root.incremental

    await host.backend.destroy(domain.uuid)
    keeper.check(host, domain)
    other.check(host, domain)


async def test_disks_are_written_as_a_guest_would_see_them(host: Host) -> None:
    domain = host.domain()
    root, data = domain.overlay.path, str(host.root / "volumes" / "new.qcow2")
    async with host.backend.write_disk(root, BASE_BYTES, base=domain.overlay) as disk:
        await disk.write(B + 1, b"root")
    expected = bytearray(host.bases[True].read_bytes())
    expected[B + 1 : B + 5] = b"root"
    assert stopped_disk(host, root) == expected
    async with host.backend.write_disk(root, 2 * BASE_BYTES, base=domain.overlay) as disk:
        await disk.zero(0, B)
        await disk.write(BASE_BYTES, memoryview(b"\1" * BASE_BYTES))
        with pytest.raises(BlixardError) as beyond:
            await disk.write(2 * BASE_BYTES - 1, b"xx")
    assert beyond.value.code is Code.INVALID_ARGUMENT
    assert stopped_disk(host, root) == bytes(B) + expected[B:] + b"\1" * BASE_BYTES
    async with host.backend.write_disk(data, VOLUME_BYTES) as disk:
        await disk.write(VOLUME_BYTES - 3, b"end")
    assert stopped_disk(host, data) == b"end".rjust(VOLUME_BYTES, b"\0")

    domain = replace(domain, disks=(Disk(name="new", path=data),))
    await host.backend.define(domain)
    keeper = Keeper(domain)
    await keeper.catch_up(host.backend)
    async with host.backend.write_disk(data, VOLUME_BYTES) as disk:
        await disk.write(B, b"later")
    await keeper.catch_up(host.backend)
    keeper.check(host, domain)
