"""A guest that writes to two file systems is cloned, including when the daemon is killed."""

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

# The guest writes a counter to one disk and then to the other, and never syncs.
USER_DATA = """#!/bin/sh
for disk in c d; do
    mkdir /$disk && mke2fs /dev/vd$disk >/dev/null && mount -t ext4 /dev/vd$disk /$disk || exit 1
done
(n=0; while :; do n=$((n + 1)); echo $n >>/c/count; echo $n >>/d/count; usleep 50000; done) &
echo COUNTING
"""

STEPS = {
    "the guest is frozen": ("hypervisor.libvirt.checkpoints", "backup_job", "_freeze", False),
    "the job has begun": ("hypervisor.libvirt.checkpoints", "backup_job", "_thaw", True),
    "the guest is thawed": ("hypervisor.libvirt.checkpoints", "backup_job", "progress", True),
    "the volumes are renamed": ("hypervisor.disks", "rewrite", "create_thin_overlay", True),
    "all disks are renamed": ("hypervisor.disks", "rewrite", "create_thin_overlay", False),
}


class Environment(NamedTuple):
    daemon: DaemonProcess
    client: Client


@pytest.fixture(scope="module")
def env(guest_image: Path) -> Iterator[Environment]:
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
                yield Environment(daemon, client)
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)


def freeze_status() -> str:
    output = virsh(
        "qemu-agent-command", SOURCE, "--timeout", "60", '{"execute":"guest-fsfreeze-status"}'
    )
    return str(json.loads(output)["return"])


def source_counter(env: Environment) -> int:
    items = env.client.exec_vm(SOURCE, ["tail", "-n", "1", "/d/count"])
    return int(b"".join(item.stdout for item in items))


def counter_on_volume(env: Environment, volume: str, scratch: Path) -> int:
    """Check a volume's file system, and return the last counter value on it."""
    file = env.daemon.data_dir / "volumes" / f"{env.client.volume(volume).uuid}.qcow2"
    raw = scratch / f"{volume}.raw"
    subprocess.run(("qemu-img", "convert", "-O", "raw", file, raw), check=True)
    subprocess.run(("e2fsck", "-fn", raw), check=True, capture_output=True)
    output = subprocess.run(("debugfs", "-R", "cat /count", raw), check=True, capture_output=True)
    return int(output.stdout.split()[-1])


def check_clone(env: Environment, name: str, at_least: int, scratch: Path) -> None:
    env.client.wait_vm(name, [W.DEFINED], timeout_seconds=SECONDS)
    first, second = (counter_on_volume(env, f"{item}-{name}", scratch) for item in "cd")
    assert second >= at_least, "the clone lacks unsynced writes"
    assert first - second in {0, 1}, "the disks are from different instants"
    assert freeze_status() == "thawed"
    assert "xmlns/copy" not in virsh("dumpxml", SOURCE) != ""
    assert source_counter(env) > second
    assert not list(env.daemon.data_dir.glob("v*/**/*.partial"))


def test_a_running_guest_is_cloned_and_the_clone_boots(env: Environment, tmp_path: Path) -> None:
    before = source_counter(env)
    spec = VmSpec(
        name="e2e-live-a",
        user_data="#!/bin/sh\nmount -t ext4 /dev/vdc /tmp && test -s /tmp/count && echo COMPLETE\n",
    )
    env.client.clone_vm(SOURCE, spec)
    check_clone(env, spec.name, before, tmp_path)
    env.client.start_vm(spec.name)
    env.client.wait_vm(spec.name, [W.CONSOLE], console_text="COMPLETE", timeout_seconds=SECONDS)
    env.client.delete_vm(spec.name, force=True)


@pytest.mark.parametrize("step", STEPS)
def test_daemon_crash_leaves_no_guest_frozen(env: Environment, tmp_path: Path, step: str) -> None:
    daemon, name = env.daemon, f"e2e-live-{list(STEPS).index(step)}"
    before = source_counter(env)
    daemon.stop()
    daemon.prelude = planted(tmp_path / "died", STEPS[step])
    daemon.start()
    env.client.clone_vm(SOURCE, VmSpec(name=name))
    assert daemon.wait(SECONDS) == -9
    assert freeze_status() == ("frozen" if list(STEPS).index(step) < 2 else "thawed")
    daemon.start()
    check_clone(env, name, before, tmp_path)


def test_guest_frozen_by_another_program_is_not_thawed(env: Environment, tmp_path: Path) -> None:
    virsh("domfsfreeze", SOURCE)
    env.client.clone_vm(SOURCE, VmSpec(name="e2e-live-b"))
    env.client.wait_vm("e2e-live-b", [W.DEFINED], timeout_seconds=SECONDS)
    assert freeze_status() == "frozen"
    virsh("domfsthaw", SOURCE)
