"""Blixard's default domain differs from virt-install's only for a stated reason.

Vendors test their images on machines like virt-install's, so a guest may depend on any part of it.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from uuid import uuid4
from xml.etree.ElementTree import Element, fromstring

import pytest

from blixard.hypervisor.contract.backend import Nic
from blixard.model.hardware import NEWEST_REVISION
from tests.hypervisor.hosts import LibvirtHost

pytestmark = pytest.mark.libvirt

_NO_DESKTOP = "These serve a SPICE desktop. The setting graphics adds VNC, a tablet and USB."
_VGA = "Every firmware and guest can use standard VGA without a driver."
_BOOT = "Each device has its own boot position, so that only the root disk is tried."
_CPU = "The guest gets the cluster's CPU baseline, or else all that the host provides."

ONLY_VIRT_INSTALL = {
    "/devices/graphics*": _NO_DESKTOP,
    "/devices/sound*": _NO_DESKTOP,
    "/devices/redirdev*": _NO_DESKTOP,
    "*spice*": _NO_DESKTOP,
    "/devices/input bus=usb": _NO_DESKTOP,
    "/devices/input type=tablet": _NO_DESKTOP,
    "/devices/controller model=qemu-xhci": _NO_DESKTOP,
    "/devices/controller ports=15": _NO_DESKTOP,
    "/features/vmport*": "virt-install turns VMware's mouse off only for SPICE's pointer.",
    "/devices/video/model type=virtio": _VGA,
    "/os/boot*": _BOOT,
    "/cpu*": _CPU,
}
ONLY_BLIXARD = {
    "/devices/controller model=none": "Without a display, nothing uses USB.",
    "/devices/audio type=none": "Without SPICE, there is no audio output.",
    "/devices/video/model type=vga": _VGA,
    "/devices/video/model vram=*": _VGA,
    "/devices/disk/boot*": _BOOT,
    "/cpu*": _CPU,
    "/devices/disk device=cdrom": "A drive cannot be hot-plugged, but a disc can be inserted.",
    "/devices/disk/target bus=sata": "This is the CD-ROM drive.",
    "/devices/disk/readonly": "These are the CD-ROM drive and the cloud-init seed.",
    "/devices/disk/driver error_policy=stop": "A full pool pauses the guest, which loses no write.",
    "/devices/memballoon freePageReporting=on": "The host takes back what the guest has freed.",
    "/devices/panic*": "A kernel panic marks the VM as failed, and can restart it.",
}
_INSTANCE_TAGS = {"name", "uuid", "metadata", "source", "backingStore", "address", "mac", "log"}
_INSTANCE_ATTRIBUTES = {"index", "chassis", "port", "dev"}


def facts(element: Element, path: str = "") -> Iterator[str]:
    """Yield each element, attribute and text, except names, addresses and how a disk is stored."""
    for child in element:
        if child.tag not in _INSTANCE_TAGS:
            here = f"{path}/{child.tag}"
            is_disk = here.endswith(("/disk", "/disk/driver"))
            ignored = {"type", "cache", "io"} if is_disk else _INSTANCE_ATTRIBUTES
            yield f"{here} {(child.text or '').strip()}".strip()
            yield from (f"{here} {key}={child.get(key)}" for key in child.attrib.keys() - ignored)
            yield from facts(child, here)


def unexplained(differences: set[str], reasons: dict[str, str]) -> list[str]:
    return sorted(fact for fact in differences if not any(fnmatchcase(fact, p) for p in reasons))


async def test_each_difference_has_a_reason(libvirt_host: LibvirtHost, tmp_path: Path) -> None:
    host, name = libvirt_host, f"virt-install-{uuid4()}"
    nics = (Nic(mac="52:54:00:bb:0b:01"),)
    domain = host.domain(vcpus=1, memory_mib=1024, nics=nics, hardware_revision=NEWEST_REVISION)
    await host.backend.define(domain)
    root = fromstring(host.virsh("dumpxml", domain.uuid))
    for override in root.findall("{*}capabilities"):  # added by --short-cpu-probe
        root.remove(override)
    ours = set(facts(root))

    # For a disk in a directory, virt-install would leave a storage pool behind.
    command = (
        f"virt-install --connect qemu:///system --virt-type {root.get('type')} --name {name} "
        "--osinfo debian11 --vcpus 1 --memory 1024 --import --network user --check all=off "
        "--disk /dev/null,type=block --graphics default --print-xml"
    )
    (path := tmp_path / "reference.xml").write_bytes(
        subprocess.check_output(command.split(), env={"PATH": os.defpath, "HOME": str(tmp_path)})
    )
    host.virsh("define", str(path))  # libvirt adds its defaults to both domains.
    try:
        theirs = set(facts(fromstring(host.virsh("dumpxml", name))))
    finally:
        host.virsh("undefine", name)

    assert "/devices/video/model primary=yes" in ours & theirs
    assert (
        unexplained(theirs - ours, ONLY_VIRT_INSTALL),
        unexplained(ours - theirs, ONLY_BLIXARD),
    ) == ([], [])
