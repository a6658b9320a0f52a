"""A real guest that writes two file systems is cloned, also by a daemon that is killed."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from blixard.client import Client
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.daemon.crash.test_kill9_clone import planted
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains, virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

W = WaitCondition
SECONDS = 600.0
SOURCE = "e2e-live"

# It counts on one disk and then on the other, and never syncs.
USER_DATA = """#!/bin/sh
for one in c d; do
    mkdir /$one && mke2fs /dev/vd$one >/dev/null && mount -t ext4 /dev/vd$one /$one || exit 1
done
(n=0; while :; do n=$((n + 1)); echo $n >>/c/count; echo $n >>/d/count; usleep 50000; done) &
echo COUNTING
"""

STEPS = {
    "the guest is frozen": ("hypervisor.libvirt.checkpoints", "backup_job", "_freeze", False),
    "the job has begun": ("hypervisor.libvirt.checkpoints", "backup_job", "_thaw", True),
    "the guest is thawed": ("hypervisor.libvirt.checkpoints", "backup_job", "progress", True),
    "the volumes have their names": ("hypervisor.disks", "rewrite", "thin", True),
    "all disks have their names": ("hypervisor.disks", "rewrite", "thin", False),
}


class Place(NamedTuple):
    daemon: DaemonProcess
    client: Client


@pytest.fixture(scope="module")
def place(guest_image: Path) -> Iterator[Place]:
    with scratch_directory() as root:
        settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        daemon = DaemonProcess(root, name="e2elive", settings=settings)
        daemon.start()
        try:
            with Client(endpoint=daemon.endpoint) as client:
                client.upload_image(guest_image, "tiny", "1")
                disks = tuple(DiskSpec(volume=name, size_mib=16) for name in "cd")
                spec = VmSpec(
                    name=SOURCE, image="tiny", memory_mib=192, disks=disks, user_data=USER_DATA
                )
                client.create_vm(spec, power=Power.RUNNING)
                ready = [W.CONSOLE, W.AGENT]
                client.wait_vm(SOURCE, ready, console_text="COUNTING", timeout_seconds=SECONDS)
                yield Place(daemon, client)
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)


def frost() -> str:
    said = virsh(
        "qemu-agent-command", SOURCE, "--timeout", "60", '{"execute":"guest-fsfreeze-status"}'
    )
    return str(json.loads(said)["return"])


def counted(place: Place) -> int:
    items = place.client.exec_vm(SOURCE, ["tail", "-n", "1", "/d/count"])
    return int(b"".join(item.stdout for item in items))


def in_copy(place: Place, volume: str, scratch: Path) -> int:
    """How far the guest had counted on a volume, whose file system has to be whole."""
    file = place.daemon.data_dir / "volumes" / f"{place.client.volume(volume).uuid}.qcow2"
    raw = scratch / f"{volume}.raw"
    subprocess.run(("qemu-img", "convert", "-O", "raw", file, raw), check=True)
    subprocess.run(("e2fsck", "-fn", raw), check=True, capture_output=True)
    said = subprocess.run(("debugfs", "-R", "cat /count", raw), check=True, capture_output=True)
    return int(said.stdout.split()[-1])


def is_whole(place: Place, name: str, at_least: int, scratch: Path) -> None:
    place.client.wait_vm(name, [W.DEFINED], timeout_seconds=SECONDS)
    first, second = (in_copy(place, f"{one}-{name}", scratch) for one in "cd")
    assert second >= at_least, "what the guest had not written out is there"
    assert first - second in {0, 1}, "both disks are of one moment"
    assert frost() == "thawed"
    assert "xmlns/copy" not in virsh("dumpxml", SOURCE) != ""
    assert counted(place) > second
    assert not list(place.daemon.data_dir.glob("v*/**/*.partial"))


def test_a_running_guest_is_cloned_and_the_clone_boots(place: Place, tmp_path: Path) -> None:
    before = counted(place)
    spec = VmSpec(
        name="e2e-live-a",
        user_data="#!/bin/sh\nmount -t ext4 /dev/vdc /tmp && test -s /tmp/count && echo WHOLE\n",
    )
    place.client.clone_vm(SOURCE, spec)
    is_whole(place, spec.name, before, tmp_path)
    place.client.start_vm(spec.name)
    place.client.wait_vm(spec.name, [W.CONSOLE], console_text="WHOLE", timeout_seconds=SECONDS)
    place.client.delete_vm(spec.name, force=True)


@pytest.mark.parametrize("step", STEPS)
def test_a_daemon_that_is_killed_leaves_no_guest_frozen(
    place: Place, tmp_path: Path, step: str
) -> None:
    daemon, name = place.daemon, f"e2e-live-{list(STEPS).index(step)}"
    before = counted(place)
    daemon.stop()
    daemon.prelude = planted(tmp_path / "died", STEPS[step])
    daemon.start()
    place.client.clone_vm(SOURCE, VmSpec(name=name))
    assert daemon.wait(SECONDS) == -9
    assert frost() == ("frozen" if list(STEPS).index(step) < 2 else "thawed")
    daemon.start()
    is_whole(place, name, before, tmp_path)


def test_a_guest_that_another_program_froze_is_left_to_that(place: Place, tmp_path: Path) -> None:
    virsh("domfsfreeze", SOURCE)
    place.client.clone_vm(SOURCE, VmSpec(name="e2e-live-b"))
    place.client.wait_vm("e2e-live-b", [W.DEFINED], timeout_seconds=SECONDS)
    assert frost() == "frozen"
    virsh("domfsthaw", SOURCE)
