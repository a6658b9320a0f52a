"""Races between operations on image replicas, and path traversal in names."""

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
from tests.system.faults.dual_transport import MIB, TARGET, DualCluster, dual
from tests.system.faults.environment import TIMEOUT_SECONDS, require

ROUNDS = 5
"""The number of times that each race is run."""
DELAYS_SECONDS = (-0.5, -0.1, 0.0, 0.01, 0.05)
"""The delay of the drop after the competing operation. Negative values drop first."""


@dual
async def two_imports_of_one_name(env: DualCluster) -> str:
    """two nodes import different files under the same name concurrently"""
    for _ in range(ROUNDS):
        name, files = env.new_name(), [_file(env) for _ in range(2)]
        results = await asyncio.gather(
            *(
                env.clients[node].upload_image(file, name, "1")
                for node, file in zip(("n1", "n3"), files, strict=True)
            ),
            return_exceptions=True,
        )
        refusals = [answer for answer in results if isinstance(answer, BlixardError)]
        require(len(refusals) == 1, f"{len(refusals)} of two were refused: {results}")
        require(refusals[0].code is Code.ALREADY_EXISTS, f"refused as {refusals[0].code}")
        image = await env.clients["n1"].image(name)
        lost = ({_sha256(file) for file in files} - {image.sha256}).pop()
        for node in ("n1", "n3"):
            kept = {
                copy.sha256 for copy in (await env.clients["n1"].image_copies(node=node)).copies
            }
            require(lost not in kept, f"{node} kept the content of the refused import")
        await env.clients["n1"].delete_image(name, "1")
    return f"one import succeeds, and the other fails: {refusals[0].message}"


@dual
async def path_traversal_names(env: DualCluster) -> str:
    """image and node names that would escape the store's directory"""
    client, message = env.clients["n1"], ""
    file = _file(env)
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
                message = error.message
            else:
                require(False, f"{bad!r} was accepted")
    return message


@dual
async def concurrent_replica_drops(env: DualCluster) -> str:
    """all nodes drop their replicas of an image at the same time"""
    remaining = set()
    for _ in range(ROUNDS):
        image = await _image_on_all_nodes(env)
        results = await asyncio.gather(
            *(client.drop_image_copy(image.name, "1") for client in env.clients.values()),
            return_exceptions=True,
        )
        refusals = [answer for answer in results if isinstance(answer, BlixardError)]
        holders = (await env.clients["n1"].image(image.name)).holders
        require(len(holders) == len(refusals) >= 1, f"{holders} are left: {results}")
        remaining.add(len(holders))
        await _check_replicas(env, image)
        await env.clients["n1"].delete_image(image.name, "1")
    return f"at least {min(remaining)} replica remains each time: {refusals[0].message}"


@dual
async def drop_races_boot(env: DualCluster) -> str:
    """a replica is dropped while a VM is created from the image"""
    client = env.clients["n1"]

    async def boot(image: Image) -> None:
        spec = VmSpec(name=image.name, image=f"{image.name}:1", memory_mib=64)
        await client.create_vm(spec, power=Power.RUNNING, on_node=TARGET)
        await client.wait_vm(image.name, [WaitCondition.RUNNING], timeout_seconds=TIMEOUT_SECONDS)
        holders = (await client.image(image.name)).holders
        require(TARGET in holders, f"a VM runs on {TARGET} without its image")
        await client.delete_vm(image.name, force=True)
        await client.wait_vm(image.name, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)

    return f"the VM runs each time; {await _race(env, boot)}"


@dual
async def drop_races_prefetch(env: DualCluster) -> str:
    """a replica is dropped while the image is pinned to the node"""

    async def prefetch(image: Image) -> None:
        await env.clients["n1"].pin_image(image.name, "1", [TARGET])
        await _until_done(env.clients["n1"], image.name)
        holders = (await env.clients["n1"].image(image.name)).holders
        require(TARGET in holders, f"{TARGET} lacks the pinned image")

    return f"the replica exists each time; {await _race(env, prefetch)}"


@dual
async def drop_races_import(env: DualCluster) -> str:
    """a replica is dropped while the same content is imported as another version"""

    async def import_again(image: Image) -> None:
        file = Path(env.root, f"{image.sha256}.raw")
        await env.clients[TARGET].upload_image(file, image.name, "again")
        await env.clients["n1"].delete_image(image.name, "again")

    return f"each import is atomic; {await _race(env, import_again)}"


async def _race(env: DualCluster, other: Callable[[Image], Awaitable[None]]) -> str:
    """Drop the replica on TARGET while another operation uses the image."""
    drop_count = 0
    for delay in DELAYS_SECONDS:
        image = await _image_on_all_nodes(env)

        async def drop(image: Image = image, delay: float = delay) -> bool:
            await asyncio.sleep(max(0.0, delay))
            try:
                await env.clients[TARGET].drop_image_copy(image.name, "1")
            except BlixardError as error:
                require(error.code is Code.FAILED_PRECONDITION, f"refused as {error}")
                return False
            return True

        async def compete(image: Image = image, delay: float = delay) -> None:
            await asyncio.sleep(max(0.0, -delay))
            await other(image)

        dropped, _ = await asyncio.gather(drop(), compete())
        drop_count += dropped
        await _check_replicas(env, image)
        await env.clients["n1"].unpin_image(image.name, "1")
        await env.clients["n1"].delete_image(image.name, "1")
    return f"the drop succeeded in {drop_count} of {len(DELAYS_SECONDS)} races"


async def _image_on_all_nodes(env: DualCluster) -> Image:
    """Create an image that all nodes have, and that is not pinned."""
    client, name = env.clients["n1"], env.new_name()
    await client.upload_image(_file(env), name, "1")
    await client.pin_image(name, "1", ["*"])
    await _until_done(client, name)
    await client.unpin_image(name, "1")
    image = await client.image(name)
    require(len(image.holders) == 3, f"the image is only on {image.holders}")
    return image


async def _until_done(client: AsyncClient, name: str) -> None:
    watched = client.watch_image_transfers(
        name, until_done=True, timeout_seconds=int(TIMEOUT_SECONDS)
    )
    async with aclosing(watched) as items:
        last = [item async for item in items][-1]
    require(
        not [transfer for transfer in last.transfers if transfer.reason],
        f"transfers are still pending: {last}",
    )


async def _check_replicas(env: DualCluster, image: Image) -> None:
    """Check that each listed replica exists and has the correct content."""
    holders = (await env.clients["n1"].image(image.name)).holders
    require(bool(holders), "no replica remains")
    for node in holders:
        root = env.cluster.daemons[node].data_dir / "images" / "sha256"
        path = root / image.sha256[:2] / image.sha256
        require(path.exists(), f"the replica on {node} is listed, but its file is missing")
        require(_sha256(path) == image.sha256, f"the replica on {node} is corrupt")


def _file(env: DualCluster) -> Path:
    """Create a file with random content, named after its hash."""
    content = os.urandom(MIB)
    path = Path(env.root, f"{hashlib.sha256(content).hexdigest()}.raw")
    path.write_bytes(content)
    return path


def _sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


FAULTS = (
    two_imports_of_one_name,
    path_traversal_names,
    concurrent_replica_drops,
    drop_races_boot,
    drop_races_prefetch,
    drop_races_import,
)
