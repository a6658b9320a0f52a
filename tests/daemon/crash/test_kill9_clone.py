"""kill -9 of the daemon at each step of a clone, a rename, an export and an import."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import RetryPolicy
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess

W = WaitCondition
# Kills the daemon at the first call of a function, before or after the function runs.
PRELUDE = """
import os
from blixard.{module} import {owner}
def plant(owner, name, before):
    real = getattr(owner, name)
    def die():
        if not os.path.exists({mark!r}):
            open({mark!r}, "x").close()
            os.kill(os.getpid(), 9)
    def sync(*given, **named):
        {first}die()
        done = real(*given, **named)
        {last}die()
        return done
    async def work(*given, **named):
        {first}die()
        done = await real(*given, **named)
        {last}die()
        return done
    setattr(owner, name, work if __import__("inspect").iscoroutinefunction(real) else sync)
plant({owner}, {name!r}, {before})
"""

STEPS = {
    "nothing is copied yet": ("hypervisor.disks.copy", "FileCopier", "step", True),
    "half is copied": ("hypervisor.disks.copy", "FileCopier", "step", False),
    "all is copied": ("hypervisor.disks.copy", "FileCopier", "finish", True),
    "the copy is renamed": ("hypervisor.disks.copy", "FileCopier", "finish", False),
    "the copy is recorded": ("hypervisor.fake", "FakeBackend", "_define", True),
    "the clone is defined": ("hypervisor.fake", "FakeBackend", "_define", False),
}


def planted(mark: Path, step: tuple[str, str, str, bool]) -> str:
    module, owner, name, before = step
    return AFTER_IMPORTS + PRELUDE.format(
        module=module,
        owner=owner,
        name=name,
        before=before,
        mark=str(mark),
        first="" if before else "None and ",
        last="None and " if before else "",
    )


async def create_source_vm(daemon: DaemonProcess, tmp_path: Path) -> tuple[str, bytes]:
    """Create the stopped VM web1 with 100 MiB of data. Return its UUID and its disk content."""
    image = tmp_path / "base.raw"
    image.write_bytes(b"boot" * 1024)
    async with AsyncClient(daemon.endpoint) as client:
        await client.upload_image(image, "base", "1")
        vm = await client.create_vm(VmSpec(name="web1", image="base"), power=Power.STOPPED)
        await client.wait_vm("web1", [W.DEFINED])
    disk = daemon.data_dir / "vms" / vm.uuid / "root.qcow2"
    with disk.open("ab") as file:
        file.write(os.urandom(1 << 20) * 100)
    return vm.uuid, disk.read_bytes()


def image_files(daemon: DaemonProcess) -> set[str]:
    """Return the names of the files in the image store."""
    return {path.name for path in (daemon.data_dir / "images").rglob("*") if path.is_file()}


def clone_directories(daemon: DaemonProcess, source: str) -> list[Path]:
    return [path for path in (daemon.data_dir / "vms").iterdir() if path.name != source]


@pytest.mark.slow
@pytest.mark.parametrize("step", STEPS)
async def test_clone_completes_after_a_restart(daemons: Daemons, tmp_path: Path, step: str) -> None:
    daemon = daemons()
    await asyncio.to_thread(daemon.start)
    uuid, content = await create_source_vm(daemon, tmp_path)
    await asyncio.to_thread(daemon.stop)
    mark = tmp_path / "died"
    daemon.prelude = planted(mark, STEPS[step])
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        created = await client.clone_vm("web1", VmSpec(name="web2"), power=Power.RUNNING)
        assert await asyncio.to_thread(daemon.wait) == -9
    assert mark.exists()
    left = clone_directories(daemon, uuid)
    complete = [path for path in left if (path / "root.qcow2").exists()]
    for path in complete:
        assert (path / "root.qcow2").read_bytes() == content, "the disk must be complete or absent"
    if not complete:
        # After the rename, the complete disk must exist.
        assert step not in {"the copy is renamed", "the copy is recorded", "the clone is defined"}
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        vm = (await client.wait_vm("web2", [W.RUNNING], timeout_seconds=60)).vm
        assert vm is not None
        assert vm.uuid == created.uuid
        disk = daemon.data_dir / "vms" / vm.uuid / "root.qcow2"
        assert disk.read_bytes() == content
        assert not list(disk.parent.glob("*.partial"))
        await client.start_vm("web1")
        await client.wait_vm("web1", [W.RUNNING], timeout_seconds=60)
        await client.delete_vm("web2", force=True)
        await client.wait_vm("web2", [W.ABSENT], timeout_seconds=60)
    assert clone_directories(daemon, uuid) == []
    assert await asyncio.to_thread(daemon.stop) == 0


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("before", [True, False])
async def test_rename_completes_after_a_restart(
    daemons: Daemons, tmp_path: Path, before: bool
) -> None:
    daemon = daemons()
    await asyncio.to_thread(daemon.start)
    await create_source_vm(daemon, tmp_path)
    await asyncio.to_thread(daemon.stop)
    daemon.prelude = planted(
        tmp_path / "died", ("hypervisor.fake", "FakeBackend", "_rename", before)
    )
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        await client.rename_vm("web1", "shop")
        assert await asyncio.to_thread(daemon.wait) == -9
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        await client.start_vm("shop")
        await client.wait_vm("shop", [W.RUNNING], timeout_seconds=60)
        assert [vm.spec.name for vm in await client.list_vms()] == ["shop"]
    (record,) = (daemon.data_dir / "fake").glob("*.json")
    assert '"name":"shop"' in record.read_text()
    assert await asyncio.to_thread(daemon.stop) == 0


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("before", [True, False])
async def test_interrupted_import_leaves_nothing_and_can_be_repeated(
    daemons: Daemons, tmp_path: Path, before: bool
) -> None:
    daemon = daemons()
    await asyncio.to_thread(daemon.start)
    image = tmp_path / "base.raw"
    image.write_bytes(b"boot" * 1024)
    archive = tmp_path / "web1.tar"
    async with AsyncClient(daemon.endpoint) as client:
        await client.upload_image(image, "base", "1")
        await client.create_vm(VmSpec(name="web1", image="base"), power=Power.STOPPED)
        await client.wait_vm("web1", [W.DEFINED])
        await client.export_vm("web1", archive)
        recorded = image_files(daemon)
    await asyncio.to_thread(daemon.stop)
    daemon.prelude = planted(
        tmp_path / "died", ("images.importing.upload", "Upload", "commit", before)
    )
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint, retry=RetryPolicy(attempts=1)) as client:
        with pytest.raises(BlixardError):
            await client.import_vm(archive, name="web2")
    assert await asyncio.to_thread(daemon.wait) == -9
    complete = {name for name in image_files(daemon) if not name.endswith(".partial")}
    assert (complete == recorded) is before
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        for entry in (await client.unused_data(pool="default")).entries:
            if entry.kind == "trash":
                await client.delete_unused_data(entry.id)
        assert image_files(daemon) == recorded, "files without a record go to the trash at startup"
        assert [vm.spec.name for vm in await client.list_vms()] == ["web1"]
        await client.import_vm(archive, name="web2", power=Power.RUNNING)
        await client.wait_vm("web2", [W.RUNNING], timeout_seconds=60)
    assert await asyncio.to_thread(daemon.stop) == 0


@pytest.mark.long
@pytest.mark.slow
async def test_interrupted_export_leaves_nothing(daemons: Daemons, tmp_path: Path) -> None:
    daemon = daemons()
    await asyncio.to_thread(daemon.start)
    uuid, _ = await create_source_vm(daemon, tmp_path)
    await asyncio.to_thread(daemon.stop)
    daemon.prelude = planted(
        tmp_path / "died", ("images.blobs.verify", "FileHasher", "step", False)
    )
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint, retry=RetryPolicy(attempts=1)) as client:
        with pytest.raises(BlixardError):
            await client.export_vm("web1", tmp_path / "web1.tar")
    assert await asyncio.to_thread(daemon.wait) == -9
    assert [path.name for path in (daemon.data_dir / "vms").iterdir()] == [uuid]
    assert not list(tmp_path.glob("*web1.tar*"))
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        assert await client.export_vm("web1", tmp_path / "web1.tar")
    assert await asyncio.to_thread(daemon.stop) == 0
