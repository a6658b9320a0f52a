"""A real guest is copied to another daemon, and its copy compared with its disks by qemu-img."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.config.settings import Settings
from blixard.config.settings import Vm as VmSettings
from blixard.daemon.host.hypervisor import make_backend
from blixard.hypervisor.host.layout import Layout
from blixard.model.standby import EVERY_SECONDS_MAX, Protect
from blixard.model.vm import DiskSpec, Power, Vm, VmSpec, VmState, WaitCondition
from blixard.replication import index
from blixard.replication.store import ReplicaStore
from tests.daemon.replication.test_replication import record_of
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory
from tests.support.programs.stale_domains import remove_domains

pytestmark = [pytest.mark.libvirt, pytest.mark.long]

NAME = f"e2e-protected-{os.getpid()}"
SECONDS = 400.0


class Guest:
    def __init__(self, cluster: Cluster, client: AsyncClient) -> None:
        self.cluster, self.client = cluster, client
        self.here, self.holder = (Layout(cluster.daemons[name].data_dir) for name in ("n1", "n2"))
        self._every = EVERY_SECONDS_MAX

    async def up(self) -> None:
        await self.client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=SECONDS)

    async def write(self, serial: str, at_mib: int, mib: int, source: str = "urandom") -> None:
        """To a volume, once the guest has it."""
        script = f"""
        until disk=$(grep -l '^{serial}' /sys/block/vd*/serial); do sleep 1; done
        dd if=/dev/{source} of=/dev/$(echo $disk | cut -d/ -f4) bs=1M seek={at_mib} count={mib} \
            iflag=fullblock conv=fsync
        """
        items = [item async for item in self.client.exec_vm(NAME, ("sh", "-ec", script))]
        assert items[-1].exit_code == 0, items

    async def renewed(self) -> Vm:
        """Once the copy has all that was written before."""
        now_ms, self._every = time.time() * 1000, self._every - 1
        spec = VmSpec(name=NAME, protect=Protect(copies=1, every_seconds=self._every))
        await self.client.update_vm(spec, update_mask=("protect",))
        async with asyncio.timeout(SECONDS):
            while True:
                vm = await self.client.vm(NAME)
                if (seen := vm.status.protection) and seen.taken_at_ms >= now_ms:
                    return vm
                await asyncio.sleep(0.1)

    async def disks_of_copy(self) -> dict[str, str]:
        vm = await self.renewed()
        whole = index.read(self.holder.replicas / vm.uuid).whole
        assert whole is not None
        return {key: disk.file for key, disk in whole.disks.items()}


def same(one: Path, other: Path) -> bool:
    return not subprocess.run(["qemu-img", "compare", "-U", one, other], check=False).returncode


async def test_a_copy_is_the_disks_after_all_that_happens_to_a_guest(guest_image: Path) -> None:
    settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
    with scratch_directory() as root:
        try:
            async with (
                Cluster(root, size=2, settings=settings) as cluster,
                AsyncClient(cluster.endpoint("n1"), timeout=SECONDS) as client,
            ):
                await client.upload_image(guest_image, "tiny", "1")
                await live(Guest(cluster, client))
        finally:
            remove_domains(root)


async def live(guest: Guest) -> None:
    client, first = guest.client, DiskSpec(volume="first", size_mib=64)
    spec = VmSpec(name=NAME, image="tiny:1", memory_mib=192, disks=(first,))
    vm = await client.create_vm(spec, power=Power.RUNNING, on_node="n1")
    await guest.up()
    await guest.write("first", 0, 8)
    files = await guest.disks_of_copy()

    # A volume comes, another grows, data becomes zeros, both daemons are killed: one chain.
    disks = (DiskSpec(volume="first", size_mib=96), DiskSpec(volume="second", size_mib=16))
    await client.update_vm(VmSpec(name=NAME, disks=disks), update_mask=("disks",))
    await guest.write("second", 1, 2)
    await guest.write("first", 2, 2, "zero")
    for name in ("n1", "n2"):
        await guest.cluster.kill(name)
        await guest.cluster.recover()
        await guest.up()
        await guest.write("first", 80, 1)
        assert files.items() < (await guest.disks_of_copy()).items()

    await client.create_snapshot(NAME, "before")
    await client.wait_snapshot(NAME, "before")
    await guest.write("first", 20, 2)
    files = await guest.disks_of_copy()
    await client.revert_vm(NAME, "before")
    await client.wait_snapshot(NAME, "before")
    await guest.up()
    assert not files.items() & (await guest.disks_of_copy()).items()

    await guest.write("first", 30, 2)
    (pid_file,) = Path("/run/libvirt/qemu").glob(f"*{NAME}.pid")
    os.kill(int(pid_file.read_text()), signal.SIGKILL)
    async with asyncio.timeout(SECONDS):
        while (await client.vm(NAME)).status.state is VmState.RUNNING:
            await asyncio.sleep(0.1)
    await client.start_vm(NAME)
    await guest.up()
    await guest.renewed()

    await guest.write("second", 8, 3)
    await client.stop_vm(NAME)
    await client.wait_vm(NAME, [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    await guest.cluster.kill("n1")
    await guest.cluster.kill("n2")
    await compare(guest, vm)


async def compare(guest: Guest, vm: Vm) -> None:
    """Both daemons are gone."""
    (image,) = guest.holder.vms.parent.rglob(f"sha256/*/{vm.image_sha256}")
    backend = await make_backend(Settings(vm=VmSettings(accelerator="tcg")), owner=NAME)
    await backend.open()
    try:
        volumes = [path.stem for path in guest.here.volumes.glob("*.qcow2")]
        store = ReplicaStore(guest.holder, backend, lambda _: image)
        await store.promote(record_of(vm), volumes)
    finally:
        await backend.close()
    assert len(volumes) == 2
    assert same(guest.here.vm(vm.uuid).disk, guest.holder.vm(vm.uuid).disk)
    for uuid in volumes:
        assert same(guest.here.volume(uuid), guest.holder.volume(uuid))
