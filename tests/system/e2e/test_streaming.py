"""A real guest boots on n1 from an image that only a1 has, while the transfer is held back."""

from __future__ import annotations

import asyncio
import hashlib
import os
import random
import signal
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.image import ImageRules
from blixard.model.vm import Power, VmSpec, VmState, VmStatus, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.images.held_back import hold_back_fill
from tests.support.programs.daemon import scratch_directory
from tests.support.programs.stale_domains import remove_domains, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = f"e2e-streaming-{os.getpid()}"
SECONDS = 900.0
MIB = 1 << 20
PADDING = random.Random(3).randbytes(16 * MIB)
"""Follows the guest's partitions, so that only the test reads it."""


class Guest:
    """The VM. `padding` is the content that the guest must see in the padding."""

    def __init__(self, cluster: Cluster, client: AsyncClient, flag: Path, padding_mib: int) -> None:
        self.cluster, self.client, self.flag = cluster, client, flag
        self.padding = bytearray(PADDING)
        self._padding_mib = padding_mib

    async def run(self, script: str) -> str:
        items = [item async for item in self.client.exec_vm(NAME, ("sh", "-ec", script))]
        assert items[-1].exit_code == 0, items
        return b"".join(item.stdout for item in items).decode()

    def read_command(self, mib: int) -> str:
        skip = self._padding_mib + mib
        return f"dd if=/dev/vda bs=1M skip={skip} count=1 iflag=direct 2>/dev/null | md5sum"

    def digest(self, mib: int) -> str:
        return hashlib.md5(self.padding[mib * MIB : (mib + 1) * MIB]).hexdigest()

    async def assert_reads(self, mib: int) -> None:
        assert self.digest(mib) in await self.run(self.read_command(mib))

    async def start_read(self, mib: int) -> None:
        """Start a read that may pause the guest, after the guest agent has answered."""
        await self.run(f"(sleep 2; {self.read_command(mib)} >/dev/console) >/dev/null 2>&1 &")

    async def wait_for_read(self, mib: int) -> None:
        await self.client.wait_vm(
            NAME, [WaitCondition.CONSOLE], console_text=self.digest(mib), timeout_seconds=SECONDS
        )

    async def write_sector(self, mib: int) -> None:
        """Write less than a cluster, so that QEMU copies the rest of it from the image."""
        sector = (self._padding_mib + mib) * 2048 + 1
        await self.run(f"yes | dd of=/dev/vda seek={sector} count=1 iflag=fullblock conv=fsync")
        self.padding[mib * MIB + 512 : mib * MIB + 1024] = b"y\n" * 256

    async def wait_for_agent(self) -> None:
        await self.client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=SECONDS)

    async def wait_for_status(self, predicate: Callable[[VmStatus], bool]) -> VmStatus:
        async with asyncio.timeout(SECONDS):
            while not predicate(status := (await self.client.vm(NAME)).status):
                await asyncio.sleep(0.5)  # no wait condition covers status messages
        return status

    async def finish_transfer(self) -> None:
        """Restart the transfer without its limit, and wait for the switch to the local file."""
        self.flag.unlink()
        assert await self.client.cancel_image_transfer("tiny", "1", node="n1")
        await self.wait_for_status(lambda status: not status.streaming)
        assert "nbd" not in virsh("dumpxml", NAME)

    def kill_mover(self) -> None:
        daemon = self.cluster.daemons["n1"].pid
        search = ["pgrep", "-P", str(daemon), "-f", "blixard.images.mover"]
        os.kill(int(subprocess.run(search, check=True, capture_output=True).stdout), signal.SIGKILL)


@asynccontextmanager
async def streaming_guest(guest_image: Path, *conversion: str) -> AsyncIterator[Guest]:
    """Boot the guest from an image that `qemu-img convert` has written with these options."""
    with scratch_directory() as root:
        padded, image, flag = root / "padded", root / "image", root / "hold-back"
        subprocess.run(["qemu-img", "convert", "-O", "raw", guest_image, padded], check=True)
        padding_mib = -(-padded.stat().st_size // MIB)
        with padded.open("r+b") as file:
            file.seek(padding_mib * MIB)
            file.write(PADDING)
        subprocess.run(["qemu-img", "convert", "-f", "raw", *conversion, padded, image], check=True)
        flag.touch()
        try:
            async with (
                Cluster(
                    root,
                    size=1,
                    agents=1,
                    member_settings={"n1": {"vm.backend": "libvirt", "vm.accelerator": "tcg"}},
                    prelude=hold_back_fill(flag),
                ) as cluster,
                AsyncClient(cluster.endpoint("n1"), timeout=SECONDS) as client,
            ):
                async with AsyncClient(cluster.endpoint("a1"), timeout=SECONDS) as source:
                    await source.upload_image(image, "tiny", "1")
                await client.set_image_rules(ImageRules(streaming=True), ["streaming"])
                spec = VmSpec(name=NAME, image="tiny:1", memory_mib=192)
                await client.create_vm(spec, power=Power.RUNNING, on_node="n1")
                guest = Guest(cluster, client, flag, padding_mib)
                try:
                    await guest.wait_for_agent()
                    assert (await client.vm(NAME)).status.streaming
                    yield guest
                finally:
                    print(cluster.daemons["n1"].log)
        finally:
            remove_domains(root)


async def test_guest_boots_from_a_compressed_qcow2_image_and_switches(guest_image: Path) -> None:
    async with streaming_guest(guest_image, "-c", "-O", "qcow2") as guest:
        await guest.write_sector(1)
        await guest.assert_reads(1)
        await guest.client.create_snapshot(NAME, "early")
        await guest.wait_for_status(lambda status: "image: snapshot early" in status.message)
        boot = await guest.run("cat /proc/sys/kernel/random/boot_id")

        await guest.finish_transfer()
        await guest.client.wait_snapshot(NAME, "early", timeout_seconds=SECONDS)
        await guest.wait_for_agent()
        assert await guest.run("cat /proc/sys/kernel/random/boot_id") == boot
        await guest.assert_reads(1)
        await guest.assert_reads(9)
        events = [event async for event in guest.client.audit_events()]
        assert any(field.startswith("chunks=") for event in events for field in event.fields)


async def test_guest_survives_the_loss_of_its_server_daemon_source_and_host(
    guest_image: Path,
) -> None:
    async with streaming_guest(guest_image, "-O", "raw") as guest:
        cluster = guest.cluster
        await guest.write_sector(0)

        guest.kill_mover()
        await guest.start_read(3)
        await guest.wait_for_read(3)

        await guest.start_read(6)
        await cluster.kill("n1")
        await cluster.recover()
        await guest.wait_for_read(6)

        await guest.wait_for_agent()
        await cluster.kill("a1")
        await guest.assert_reads(3)  # has arrived, so the guest needs no source
        await guest.start_read(12)
        status = await guest.wait_for_status(lambda status: status.state is VmState.PAUSED)
        assert "image tiny:1 is not arriving (a1: " in status.message
        await cluster.recover()
        await guest.wait_for_read(12)

        # A reboot of the host ends the daemon and the guest, and empties /run.
        await cluster.kill("n1")
        socket = Path(virsh("dumpxml", NAME).partition(" socket='")[2].partition("'")[0])
        virsh("destroy", NAME)
        socket.unlink()
        socket.parent.rmdir()
        await cluster.recover()
        await guest.wait_for_status(lambda status: status.state is VmState.STOPPED)
        await guest.client.start_vm(NAME)
        await guest.wait_for_agent()
        await guest.assert_reads(0)

        await guest.finish_transfer()
        await guest.assert_reads(0)
        await guest.assert_reads(15)
