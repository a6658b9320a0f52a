"""Exporting a VM from one daemon and importing the VM into another, over each transport."""

from __future__ import annotations

import asyncio
import gzip
import tarfile
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.vm.archives import pack_tar
from tests.support.vm.ovf import disk_item, ovf_text

W = WaitCondition


def endpoint(daemon: DaemonProcess, transport: str) -> str:
    return daemon.endpoint if transport == "http" else daemon.grpc_endpoint


@pytest.mark.slow
@pytest.mark.parametrize("transport", ["http", "grpc"])
async def test_vm_is_exported_and_imported_as_one_archive(
    daemons: Daemons, tmp_path: Path, transport: str
) -> None:
    image = tmp_path / "base.raw"
    image.write_bytes(b"boot" * 1024)
    source, target = daemons(), daemons()
    for daemon in (source, target):
        await asyncio.to_thread(daemon.start)
    archive = tmp_path / "web1.tar"
    async with AsyncClient(endpoint(source, transport)) as client:
        await client.upload_image(image, "base", "1")
        spec = VmSpec(
            name="web1", image="base", vcpus=3, disk_mib=100, user_data="#!/bin/sh\necho secret\n"
        )
        vm = await client.create_vm(spec, power=Power.STOPPED)
        await client.wait_vm("web1", [W.DEFINED])
        disk = source.data_dir / "vms" / vm.uuid / "root.qcow2"
        with disk.open("ab") as file:
            file.write(b"x" * (3 << 20) + bytes(64 << 20) + b"y" * 777)
        size = await client.export_vm("web1", archive)
        assert size == archive.stat().st_size
        assert archive.stat().st_blocks * 512 < size // 2, "the archive is sparse"
        await client.start_vm("web1")
        await client.wait_vm("web1", [W.RUNNING])
        with pytest.raises(BlixardError) as caught:
            await client.export_vm("web1", tmp_path / "running.tar")
        assert caught.value.code is Code.FAILED_PRECONDITION
    with tarfile.open(archive) as tar:
        assert tar.getnames() == ["SHA256SUMS", "vm.json", "disk.raw"]
        member = tar.extractfile("disk.raw")
        assert member is not None and member.read() == disk.read_bytes()
    assert b"secret" not in archive.read_bytes()
    async with AsyncClient(endpoint(target, transport)) as client:
        vm = await client.import_vm(archive, name="shop", power=Power.RUNNING)
        await client.wait_vm("shop", [W.RUNNING], timeout_seconds=60)
        assert (vm.spec.vcpus, vm.spec.name) == (3, "shop")
        with pytest.raises(BlixardError) as caught:
            await client.import_vm(archive, name="shop")
        assert caught.value.code is Code.ALREADY_EXISTS
        (kept,) = await client.images()
        assert kept.used_by == 1
    assert {path.name for path in tmp_path.iterdir()} == {"base.raw", "web1.tar"}
    for daemon in (source, target):
        assert len(list((daemon.data_dir / "vms").iterdir())) == 1, "no temporary file remains"
        assert await asyncio.to_thread(daemon.stop) == 0


@pytest.mark.slow
async def test_ova_is_imported_over_each_transport(daemons: Daemons, tmp_path: Path) -> None:
    daemon = daemons()
    await asyncio.to_thread(daemon.start)
    description = ovf_text(disk_item("d2", 1), disks=("d2",)).encode()
    ova = pack_tar(("a.ovf", description), ("d1.img", b"1" * 512), ("d2.img", b"2" * (2 << 20)))
    for transport, data in (("http", ova), ("grpc", ova), ("grpc", gzip.compress(ova))):
        (tmp_path / "a.ova").write_bytes(data)
        async with AsyncClient(endpoint(daemon, transport)) as client:
            for dry_run in (True, False):
                name = f"{transport}-{len(data)}"
                vm = await client.import_vm(
                    tmp_path / "a.ova", name=name, root_disk="d2", dry_run=dry_run
                )
                assert (vm.spec.disk_mib, vm.spec.disks[0].size_mib) == (2, 1)
