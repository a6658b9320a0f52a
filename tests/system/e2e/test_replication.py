"""A real guest is replicated, and qemu-img compares the replica with the guest's disks."""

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
        self.source, self.replica = (
            Layout(cluster.daemons[name].data_dir) for name in ("n1", "n2")
        )
        self._every = EVERY_SECONDS_MAX

    async def wait_for_agent(self) -> None:
        await self.client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=SECONDS)

    async def write(self, serial: str, at_mib: int, mib: int, source: str = "urandom") -> None:
        """Write to a volume, as soon as the guest sees it."""
        script = f"""
        until disk=$(grep -l '^{serial}' /sys/block/vd*/serial); do sleep 1; done
        dd if=/dev/{source} of=/dev/$(echo $disk | cut -d/ -f4) bs=1M seek={at_mib} count={mib} \
            iflag=fullblock conv=fsync
        """
        items = [item async for item in self.client.exec_vm(NAME, ("sh", "-ec", script))]
        assert items[-1].exit_code == 0, items

    async def wait_for_replica(self) -> Vm:
        """Wait until the replica has everything that was written before this call."""
        now_ms, self._every = time.time() * 1000, self._every - 1
        spec = VmSpec(name=NAME, protect=Protect(copies=1, every_seconds=self._every))
        await self.client.update_vm(spec, update_mask=("protect",))
        async with asyncio.timeout(SECONDS):
            while True:
                vm = await self.client.vm(NAME)
                if (status := vm.status.protection) and status.taken_at_ms >= now_ms:
                    return vm
                await asyncio.sleep(0.1)

    async def replica_disks(self) -> dict[str, str]:
        vm = await self.wait_for_replica()
        point = index.read(self.replica.replicas / vm.uuid).whole
        assert point is not None
        return {key: disk.file for key, disk in point.disks.items()}


def are_identical(first: Path, other: Path) -> bool:
    return not subprocess.run(["qemu-img", "compare", "-U", first, other], check=False).returncode


async def test_replica_matches_the_disks_after_resizes_reverts_and_crashes(
    guest_image: Path,
) -> None:
    settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
    with scratch_directory() as root:
        try:
            async with (
                Cluster(root, size=2, settings=settings) as cluster,
                AsyncClient(cluster.endpoint("n1"), timeout=SECONDS) as client,
            ):
                await client.upload_image(guest_image, "tiny", "1")
                await exercise(Guest(cluster, client))
        finally:
            remove_domains(root)


async def exercise(guest: Guest) -> None:
    client, first = guest.client, DiskSpec(volume="first", size_mib=64)
    spec = VmSpec(name=NAME, image="tiny:1", memory_mib=192, disks=(first,))
    vm = await client.create_vm(spec, power=Power.RUNNING, on_node="n1")
    await guest.wait_for_agent()
    await guest.write("first", 0, 8)
    files = await guest.replica_disks()

    # One chain survives a new volume, a resize, zeroed data and a crash of both daemons.
    disks = (DiskSpec(volume="first", size_mib=96), DiskSpec(volume="second", size_mib=16))
    await client.update_vm(VmSpec(name=NAME, disks=disks), update_mask=("disks",))
    await guest.write("second", 1, 2)
    await guest.write("first", 2, 2, "zero")
    for name in ("n1", "n2"):
        await guest.cluster.kill(name)
        await guest.cluster.recover()
        await guest.wait_for_agent()
        await guest.write("first", 80, 1)
        assert files.items() < (await guest.replica_disks()).items()

    await client.create_snapshot(NAME, "before")
    await client.wait_snapshot(NAME, "before")
    await guest.write("first", 20, 2)
    files = await guest.replica_disks()
    await client.revert_vm(NAME, "before")
    await client.wait_snapshot(NAME, "before")
    await guest.wait_for_agent()
    assert not files.items() & (await guest.replica_disks()).items()

    await guest.write("first", 30, 2)
    (pid_file,) = Path("/run/libvirt/qemu").glob(f"*{NAME}.pid")
    os.kill(int(pid_file.read_text()), signal.SIGKILL)
    async with asyncio.timeout(SECONDS):
        while (await client.vm(NAME)).status.state is VmState.RUNNING:
            await asyncio.sleep(0.1)
    await client.start_vm(NAME)
    await guest.wait_for_agent()
    await guest.wait_for_replica()

    await guest.write("second", 8, 3)
    await client.stop_vm(NAME, timeout_seconds=60)
    await client.wait_vm(NAME, [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    await guest.cluster.kill("n1")
    await guest.cluster.kill("n2")
    await compare(guest, vm)


async def compare(guest: Guest, vm: Vm) -> None:
    """Promote the replica and compare it with the disks. Both daemons must be stopped."""
    (image,) = guest.replica.vms.parent.rglob(f"sha256/*/{vm.image_sha256}")
    backend = await make_backend(Settings(vm=VmSettings(accelerator="tcg")), owner=NAME)
    await backend.open()
    try:
        volumes = [path.stem for path in guest.source.volumes.glob("*.qcow2")]
        store = ReplicaStore(guest.replica, backend, lambda _: image)
        await store.promote(record_of(vm), volumes)
    finally:
        await backend.close()
    assert len(volumes) == 2
    assert are_identical(guest.source.vm(vm.uuid).disk, guest.replica.vm(vm.uuid).disk)
    for uuid in volumes:
        assert are_identical(guest.source.volume(uuid), guest.replica.volume(uuid))
