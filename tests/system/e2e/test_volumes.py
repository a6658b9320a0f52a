"""A volume is attached to a running Linux guest, resized and detached."""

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
# Prints the guest kernel's list of disks with a serial number whenever that list changes.
WATCH = """#!/bin/sh
(
    count=0
    old=none
    while :; do
        new=$(for disk in /sys/block/vd*; do
            serial=$(cat "$disk/serial") size=$(cat "$disk/size")
            # A disk that is being unplugged can disappear between the two reads.
            [ -z "$serial" ] || [ "${size:-0}" = 0 ] || echo "$serial=$size"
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


def wait_for_console(client: Client, text: str) -> None:
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=text, timeout_seconds=150)


def set_disks(client: Client, *wanted: DiskSpec) -> Vm:
    return client.update_vm(VmSpec(name=NAME, disks=wanted), update_mask=["disks"])


def test_volume_is_attached_resized_and_detached_while_the_guest_runs(
    node: DaemonProcess, guest_image: Path, tmp_path: Path
) -> None:
    iso = tmp_path / "disc.iso"
    iso.write_bytes(b"disc".ljust(64 * 1024, b"\0"))
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-volumes", "1")
        client.upload_image(iso, "disc", "1")
        spec = VmSpec(name=NAME, image="tiny-volumes:1", vcpus=1, memory_mib=128, user_data=WATCH)
        vm = client.create_vm(spec, power=Power.RUNNING)
        wait_for_console(client, "disks 1: []")

        assert not set_disks(client, DiskSpec(volume="data", size_mib=8)).status.reboot_required
        wait_for_console(client, "disks 2: [data=16384 ]")
        client.resize_volume("data", 16)
        wait_for_console(client, "disks 3: [data=32768 ]")
        volume = client.volume("data", wait_seconds=60)
        assert (volume.state, volume.seen_mib, volume.attached_to) == (VolumeState.READY, 16, NAME)
        with pytest.raises(BlixardError, match=NAME) as caught:
            client.delete_volume("data")
        assert caught.value.code is Code.FAILED_PRECONDITION

        client.update_vm(VmSpec(name=NAME, cdrom="disc:1"), update_mask=["cdrom"])
        set_disks(client)
        wait_for_console(client, "disks 4: []")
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
