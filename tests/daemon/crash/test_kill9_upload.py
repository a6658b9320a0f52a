"""After kill -9 during an upload or deletion, an image has both its record and file, or neither."""

from __future__ import annotations

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import pytest

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.client.retry import NEVER
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.schema.methods import method
from tests.support.programs.daemon import DaemonProcess
from tests.support.tasks import start_task

MIB = 2**20
SIZE = 8 * MIB
UPLOAD = method("VmImageService", "UploadVmImage")
KILL_WINDOW_SECONDS = 0.1


def image_files(daemon: DaemonProcess) -> dict[str, bool]:
    """Map the name of each image file to whether the name is the hash of the content."""
    root = daemon.data_dir / "images" / "sha256"
    return {
        path.name: hashlib.sha256(path.read_bytes()).hexdigest() == path.name
        for path in root.rglob("*")
        if path.is_file() and not path.name.startswith(".")
    }


async def restart_and_check(daemon: DaemonProcess) -> list[str]:
    """Restart the daemon, compare records with files, and return the hashes of the images."""
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        recorded = sorted({image.sha256 for image in await client.images()})
        unused = (await client.unused_data()).entries
        trashed = [path.rpartition("/")[2] for each in unused for path in each.paths]
    files = await asyncio.to_thread(image_files, daemon)
    assert sorted(files) == sorted(recorded + trashed)
    assert all(files[name] for name in recorded)
    assert (
        sorted(manifest.stem for manifest in (daemon.data_dir / "images/manifests").iterdir())
        == recorded
    )
    assert not list((daemon.data_dir / "images" / "partial").iterdir())
    return recorded


async def upload(endpoint: str, data: bytes, sent: asyncio.Event, stop_at: int) -> bool:
    """Upload `data` and return whether that succeeded. Set `sent` after `stop_at` bytes."""

    async def body() -> AsyncIterator[bytes]:
        for start in range(0, SIZE, MIB):
            if start >= stop_at:
                sent.set()
                await asyncio.Event().wait()  # until the kill ends the call
            yield data[start : start + MIB]
        sent.set()

    transport = open_wire(parse(endpoint), Credentials())
    name = hashlib.sha256(data).hexdigest()[:12]
    request = r.UploadVmImageRequest(name=name, version="1", size_bytes=SIZE)
    try:
        await transport.unary(UPLOAD, request, body=body(), timeout=60)
    except BlixardError:
        return False
    finally:
        await transport.close()
    return True


@pytest.mark.parametrize("transport", ["endpoint", "grpc_endpoint"])
async def test_kill_during_an_upload_leaves_nothing(daemon: DaemonProcess, transport: str) -> None:
    data = random.Random(1).randbytes(SIZE)
    sent = asyncio.Event()
    uploading = start_task(upload(getattr(daemon, transport), data, sent, stop_at=5 * MIB))
    await sent.wait()
    partial = daemon.data_dir / "images" / "partial"
    async with asyncio.timeout(60):
        while not any(path.stat().st_size >= MIB for path in partial.rglob("*")):
            await asyncio.sleep(0.01)  # until the daemon has written some data
    await asyncio.to_thread(daemon.kill)
    await uploading
    assert await restart_and_check(daemon) == []
    # The same name and content can be uploaded again.
    assert await upload(getattr(daemon, transport), data, asyncio.Event(), stop_at=SIZE + 1)


@pytest.mark.slow
async def test_kill_near_the_commit_leaves_record_and_file_or_neither(
    daemon: DaemonProcess, pytestconfig: pytest.Config
) -> None:
    seed = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**32)
    print(f"repeat with --seed={seed}")
    rng = random.Random(seed)
    for _ in range(8):
        data = rng.randbytes(SIZE)
        sha256 = hashlib.sha256(data).hexdigest()
        sent = asyncio.Event()
        uploading = start_task(upload(daemon.endpoint, data, sent, stop_at=SIZE + 1))
        await sent.wait()
        await asyncio.sleep(rng.uniform(0, KILL_WINDOW_SECONDS))  # kill at a random time
        await asyncio.to_thread(daemon.kill)
        acknowledged = await uploading
        present = await restart_and_check(daemon)
        assert sha256 in present or not acknowledged


@pytest.mark.slow
async def test_kill_during_a_deletion_leaves_record_and_file_or_neither(
    daemon: DaemonProcess, tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    seed = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**32)
    print(f"repeat with --seed={seed}")
    rng = random.Random(seed)
    for number in range(6):
        disk = tmp_path / "disk.raw"
        disk.write_bytes(rng.randbytes(MIB))
        async with AsyncClient(daemon.endpoint, retry=NEVER) as client:
            image = (await client.upload_image(disk, f"disk{number}", "1")).image
            assert image is not None
            deleting = start_task(client.delete_image(f"disk{number}", "1"))
            await asyncio.sleep(rng.uniform(0, 0.02))  # kill at a random time
            await asyncio.to_thread(daemon.kill)
            acknowledged = False
            with suppress(BlixardError):
                await deleting
                acknowledged = True
        present = await restart_and_check(daemon)
        assert image.sha256 not in present or not acknowledged
