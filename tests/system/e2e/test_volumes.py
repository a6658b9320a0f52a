"""A guest with an operating system gets a volume while it runs, sees it grow, and lets it go."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DiskSpec, Power, Vm, VmSpec, WaitCondition
from blixard.model.volume import VolumeState
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-volumes1"
# Prints each change of what the guest's kernel has as disks with a serial: its own view.
WATCH = """#!/bin/sh
(
    count=0
    old=none
    while :; do
        new=$(for disk in /sys/block/vd*; do
            serial=$(cat "$disk/serial")
            [ -z "$serial" ] || echo "$serial=$(cat "$disk/size")"
        done | tr '\\n' ' ')
        if [ "$new" != "$old" ]; then
            count=$((count + 1))
            echo "disks $count: [$new]"
            old=$new
        fi
        sleep 1
    done
) &
"""


def seen(client: Client, text: str) -> None:
    """Wait until the guest has printed that."""
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=text, timeout_seconds=150)


def disks(client: Client, *wanted: DiskSpec) -> Vm:
    return client.update_vm(VmSpec(name=NAME, disks=wanted), update_mask=["disks"])


def test_a_volume_comes_grows_and_goes_under_a_running_guest(
    node: DaemonProcess, guest_image: Path, tmp_path: Path
) -> None:
    iso = tmp_path / "disc.iso"
    iso.write_bytes(b"disc".ljust(64 * 1024, b"\0"))
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-volumes", "1")
        client.upload_image(iso, "disc", "1")
        spec = VmSpec(name=NAME, image="tiny-volumes:1", vcpus=1, memory_mib=128, user_data=WATCH)
        vm = client.create_vm(spec, power=Power.RUNNING)
        seen(client, "disks 1: []")

        assert not disks(client, DiskSpec(volume="data", size_mib=8)).status.reboot_required
        seen(client, "disks 2: [data=16384 ]")
        client.resize_volume("data", 16)
        seen(client, "disks 3: [data=32768 ]")
        volume = client.volume("data", wait_seconds=60)
        assert (volume.state, volume.seen_mib, volume.attached_to) == (VolumeState.READY, 16, NAME)
        with pytest.raises(BlixardError, match=NAME) as caught:
            client.delete_volume("data")
        assert caught.value.code is Code.FAILED_PRECONDITION

        client.update_vm(VmSpec(name=NAME, cdrom="disc:1"), update_mask=["cdrom"])
        disks(client)
        seen(client, "disks 4: []")
        assert str(node.data_dir / "volumes") not in virsh("domblklist", vm.uuid)
        assert client.image("disc").sha256 in virsh("domblklist", vm.uuid)
        with pytest.raises(BlixardError, match="in use"):
            client.delete_image("disc", "1")

        client.delete_vm(NAME, force=True)
        client.wait_vm(NAME, [WaitCondition.ABSENT])
        assert client.volume("data").attached_to == ""
        client.delete_volume("data")
        with pytest.raises(BlixardError, match="no volume"):
            client.volume("data", wait_seconds=60)
        assert not [*(node.data_dir / "volumes").iterdir()]
