"""Volume creation is atomic: after an interruption, the volume is complete or absent."""

from __future__ import annotations

import asyncio
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.hypervisor.disks.qemu_img import QEMU_IMG
from blixard.hypervisor.disks.volume_files import (
    create_volume,
    remove_volume,
    require_size,
    volume_size,
)
from blixard.model.errors import BlixardError, Code
from tests.support.images.qemu_img import replace_qemu_img

needs_qemu_img = pytest.mark.skipif(
    shutil.which(QEMU_IMG) is None, reason=f"{QEMU_IMG} is not installed"
)
MIB = 1 << 20
CREATE_SCRIPT = """
import asyncio, sys
from pathlib import Path
from blixard.security.sandbox import Sandbox
from blixard.hypervisor.disks import qemu_img
from blixard.hypervisor.disks.volume_files import create_volume
qemu_img.QEMU_IMG, qemu_img.image_sandbox = sys.argv[2], lambda: Sandbox(None)
asyncio.run(create_volume(Path(sys.argv[1]), 8 << 20))
"""


def program(tmp_path: Path, body: str) -> str:
    """Write a fake qemu-img script, in which $file is the second to last argument."""
    path = tmp_path / "qemu-img"
    path.write_text(f"#!/bin/sh\nfor size; do file=$last; last=$size; done\n{body}\n")
    path.chmod(0o755)
    return str(path)


def names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.parent.iterdir())


@needs_qemu_img
async def test_volume_is_valid_and_sparse(tmp_path: Path):
    path = tmp_path / "volumes" / "data.qcow2"
    await create_volume(path, 64 * MIB)
    assert volume_size(path) == require_size(path) == 64 * MIB
    assert path.stat().st_blocks * 512 < MIB
    info = subprocess.run((QEMU_IMG, "check", path), check=True, capture_output=True, text=True)
    assert "No errors" in info.stdout


@needs_qemu_img
@pytest.mark.parametrize("body", ["kill -9 $PPID", 'echo half >"$file"; kill -9 $PPID'])
async def test_killed_creation_can_be_repeated(tmp_path: Path, body: str):
    path = tmp_path / "volumes" / "data.qcow2"
    killed = await asyncio.create_subprocess_exec(
        sys.executable, "-c", CREATE_SCRIPT, str(path), program(tmp_path, body)
    )
    assert await killed.wait() == -signal.SIGKILL
    assert volume_size(path) is None
    await create_volume(path, 8 * MIB)
    assert (volume_size(path), names(path)) == (8 * MIB, ["data.qcow2"])


@pytest.mark.parametrize(
    ("body", "code", "seconds"),
    [
        ('echo half >"$file"; echo "No space left on device" >&2; exit 1', "EXHAUSTED", 60.0),
        ('echo half >"$file"; exit 1', "PRECONDITION", 60.0),
        ('echo half >"$file"; exec sleep 60', "UNAVAILABLE", 0.3),
    ],
)
async def test_a_creation_that_fails_leaves_nothing(
    tmp_path: Path, body: str, code: str, seconds: float
):
    path = tmp_path / "volumes" / "data.qcow2"
    with replace_qemu_img(program(tmp_path, body), seconds), pytest.raises(BlixardError) as caught:
        await create_volume(path, MIB)
    assert caught.value.code.name.endswith(code)
    assert names(path) == []


async def test_a_creation_that_is_cancelled_leaves_nothing(tmp_path: Path):
    path, started = tmp_path / "volumes" / "data.qcow2", tmp_path / "begun"
    subprocess.run(("mkfifo", started), check=True)
    body = f'echo half >"$file"; echo >"{started}"; exec sleep 60'
    with replace_qemu_img(program(tmp_path, body)):
        async with asyncio.TaskGroup() as group:
            create_task = group.create_task(create_volume(path, MIB))
            await asyncio.to_thread(started.read_bytes)
            assert names(path) == ["data.qcow2.partial"]
            create_task.cancel()
    assert create_task.cancelled()
    assert names(path) == []


@needs_qemu_img
def test_image_with_a_backing_file_is_not_a_volume(tmp_path: Path):
    """A guest could otherwise read the backing file."""
    base, path = tmp_path / "secret", tmp_path / "data.qcow2"
    base.write_bytes(b"secret".ljust(MIB, b"\0"))
    make = (QEMU_IMG, "create", "-q", "-f", "qcow2", "-F", "raw", "-b", base, path)
    subprocess.run(make, check=True)
    for read_size in (volume_size, require_size):
        with pytest.raises(BlixardError, match="secret") as caught:
            read_size(path)
        assert caught.value.code is Code.FAILED_PRECONDITION


def test_failed_removal_names_the_path(tmp_path: Path):
    path = tmp_path / "data.qcow2"
    path.mkdir()
    with pytest.raises(BlixardError, match="data"):
        remove_volume(path)
    remove_volume(tmp_path / "none" / "data.qcow2")
