"""Copies of images that come and go at once, and names that would lead elsewhere."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from pathlib import Path

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.system.faults.dual_transport import MIB, TARGET, Dual, dual
from tests.system.faults.environment import PATIENCE_SECONDS, require

ROUNDS = 5
"""So often the same race is run, with other starts."""
DELAYS_SECONDS = (-0.5, -0.1, 0.0, 0.01, 0.05)
"""By how much the drop comes after what it races; negative: before."""


@dual
async def two_imports_of_one_name(here: Dual) -> str:
    """two members import different files under one name at once"""
    for _ in range(ROUNDS):
        name, files = here.new_name(), [_file(here) for _ in range(2)]
        answers = await asyncio.gather(
            *(
                here.clients[node].upload_image(file, name, "1")
                for node, file in zip(("n1", "n3"), files, strict=True)
            ),
            return_exceptions=True,
        )
        refusals = [one for one in answers if isinstance(one, BlixardError)]
        require(len(refusals) == 1, f"{len(refusals)} of two were refused: {answers}")
        require(refusals[0].code is Code.ALREADY_EXISTS, f"refused as {refusals[0].code}")
        image = await here.clients["n1"].image(name)
        lost = ({_sha256(file) for file in files} - {image.sha256}).pop()
        for node in ("n1", "n3"):
            kept = {one.sha256 for one in (await here.clients["n1"].image_copies(node=node)).copies}
            require(lost not in kept, f"{node} has kept the bytes that were refused")
        await here.clients["n1"].delete_image(name, "1")
    return f"one is taken, the other is told: {refusals[0].message}"


@dual
async def names_that_leave(here: Dual) -> str:
    """names of images and nodes that would lead out of the store's directory"""
    client, said = here.clients["n1"], ""
    file = _file(here)
    for bad in ("../etc", "/etc/passwd", "a/../../b", "..", ".", "a\0b", "%2e%2e%2f", "ａ"):
        calls: tuple[Callable[[], Awaitable[object]], ...] = (
            lambda bad=bad: client.upload_image(file, bad, "1"),
            lambda bad=bad: client.upload_image(file, "fine", bad if bad != "." else ".."),
            lambda bad=bad: client.image("", sha256=bad),
            lambda bad=bad: client.pin_image("fine", "1", [bad]),
            lambda bad=bad: client.drop_image_copy("fine", "1", node=bad),
            lambda bad=bad: client.image_copies(node=bad),
        )
        for call in calls:
            try:
                await call()
            except BlixardError as error:
                require(error.code is Code.INVALID_ARGUMENT, f"{bad!r}: {error}")
                said = error.message
            else:
                require(False, f"{bad!r} was taken")
    return said


@dual
async def holders_drop_at_once(here: Dual) -> str:
    """all holders of an image give up their copies at the same moment"""
    left = set()
    for _ in range(ROUNDS):
        image = await _everywhere(here)
        answers = await asyncio.gather(
            *(client.drop_image_copy(image.name, "1") for client in here.clients.values()),
            return_exceptions=True,
        )
        refusals = [one for one in answers if isinstance(one, BlixardError)]
        holders = (await here.clients["n1"].image(image.name)).holders
        require(len(holders) == len(refusals) >= 1, f"{holders} are left: {answers}")
        left.add(len(holders))
        await _whole(here, image)
        await here.clients["n1"].delete_image(image.name, "1")
    return f"{min(left)} whole copy or more is left each time: {refusals[0].message}"


@dual
async def drop_races_boot(here: Dual) -> str:
    """a copy is given up while a VM is made on it"""
    client = here.clients["n1"]

    async def boot(image: Image) -> None:
        spec = VmSpec(name=image.name, image=f"{image.name}:1", memory_mib=64)
        await client.create_vm(spec, power=Power.RUNNING, on_node=TARGET)
        await client.wait_vm(image.name, [WaitCondition.RUNNING], timeout_seconds=PATIENCE_SECONDS)
        holders = (await client.image(image.name)).holders
        require(TARGET in holders, f"a VM runs on {TARGET} without its image")
        await client.delete_vm(image.name, force=True)
        await client.wait_vm(image.name, [WaitCondition.ABSENT], timeout_seconds=PATIENCE_SECONDS)

    return f"the VM runs each time; {await _race(here, boot)}"


@dual
async def drop_races_prefetch(here: Dual) -> str:
    """a copy is given up while it is ordered"""

    async def prefetch(image: Image) -> None:
        await here.clients["n1"].pin_image(image.name, "1", [TARGET])
        await _until_done(here.clients["n1"], image.name)
        holders = (await here.clients["n1"].image(image.name)).holders
        require(TARGET in holders, f"{TARGET} does not have what was pinned there")

    return f"it is there each time; {await _race(here, prefetch)}"


@dual
async def drop_races_import(here: Dual) -> str:
    """a copy is given up while the same bytes are imported under another name"""

    async def again(image: Image) -> None:
        file = Path(here.root, f"{image.sha256}.raw")
        await here.clients[TARGET].upload_image(file, image.name, "again")
        await here.clients["n1"].delete_image(image.name, "again")

    return f"each import is kept or refused whole; {await _race(here, again)}"


async def _race(here: Dual, other: Callable[[Image], Awaitable[None]]) -> str:
    """Drop TARGET's copy while something else is done with it."""
    gone = 0
    for delay in DELAYS_SECONDS:
        image = await _everywhere(here)

        async def drop(image: Image = image, delay: float = delay) -> bool:
            await asyncio.sleep(max(0.0, delay))
            try:
                await here.clients[TARGET].drop_image_copy(image.name, "1")
            except BlixardError as error:
                require(error.code is Code.FAILED_PRECONDITION, f"refused as {error}")
                return False
            return True

        async def against(image: Image = image, delay: float = delay) -> None:
            await asyncio.sleep(max(0.0, -delay))
            await other(image)

        dropped, _ = await asyncio.gather(drop(), against())
        gone += dropped
        await _whole(here, image)
        await here.clients["n1"].unpin_image(image.name, "1")
        await here.clients["n1"].delete_image(image.name, "1")
    return f"the copy had gone before in {gone} of {len(DELAYS_SECONDS)} races"


async def _everywhere(here: Dual) -> Image:
    """A new image that all members have, and none is held to."""
    client, name = here.clients["n1"], here.new_name()
    await client.upload_image(_file(here), name, "1")
    await client.pin_image(name, "1", ["*"])
    await _until_done(client, name)
    await client.unpin_image(name, "1")
    image = await client.image(name)
    require(len(image.holders) == 3, f"it is on {image.holders} alone")
    return image


async def _until_done(client: AsyncClient, name: str) -> None:
    watched = client.watch_image_transfers(
        name, until_done=True, timeout_seconds=int(PATIENCE_SECONDS)
    )
    async with aclosing(watched) as items:
        last = [item async for item in items][-1]
    require(not [one for one in last.transfers if one.reason], f"still due: {last}")


async def _whole(here: Dual, image: Image) -> None:
    """Each node that is said to have the image has it, bit for bit."""
    holders = (await here.clients["n1"].image(image.name)).holders
    require(bool(holders), "nobody has it any more")
    for node in holders:
        root = here.cluster.daemons[node].data_dir / "images" / "sha256"
        path = root / image.sha256[:2] / image.sha256
        require(path.exists(), f"{node} is said to have the image, and does not")
        require(_sha256(path) == image.sha256, f"the copy on {node} has other bytes")


def _file(here: Dual) -> Path:
    """A file of new bytes, named by its hash."""
    content = os.urandom(MIB)
    path = Path(here.root, f"{hashlib.sha256(content).hexdigest()}.raw")
    path.write_bytes(content)
    return path


def _sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


FAULTS = (
    two_imports_of_one_name,
    names_that_leave,
    holders_drop_at_once,
    drop_races_boot,
    drop_races_prefetch,
    drop_races_import,
)
