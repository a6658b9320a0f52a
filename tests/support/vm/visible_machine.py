"""Reduces a domain's XML to the machine that its guest sees, and gives that machine a history."""

from __future__ import annotations

from collections.abc import Iterator
from xml.etree.ElementTree import Element, fromstring

from blixard.client import Client
from blixard.model.hardware import DiskBus
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, WaitCondition

SECONDS = 600

_HOST_SIDE = {
    *("name", "uuid", "metadata", "resource", "seclabel", "emulator"),
    *("source", "backingStore", "alias", "log", "driver"),
}
"""Elements that the guest does not see, or that identify one copy of a machine."""


def visible_machine(xml: str, spec: VmSpec) -> list[str]:
    """Return one line for each part of a domain.

    A copy has other MAC addresses and volume names, so their positions in `spec` stand for them.
    """
    root = fromstring(xml)
    for mac in root.iterfind("devices/interface/mac"):
        mac.set("address", str([nic.mac for nic in spec.nics].index(mac.attrib["address"])))
    for serial in root.iterfind("devices/disk/serial"):
        serial.text = str([disk.volume[:20] for disk in spec.disks].index(serial.text or ""))
    parts = [part for part in root if part.tag != "devices"] + root.findall("devices/*")
    return sorted(filter(None, (" ".join(_words(part)) for part in parts)))


def _words(element: Element) -> Iterator[str]:
    if element.tag not in _HOST_SIDE:
        yield element.tag
        yield from (f"{name}={value}" for name, value in sorted(element.attrib.items()))
        yield from (element.text or "").split()
        for child in element:
            yield from _words(child)


def create_with_history(client: Client, name: str, node: str) -> None:
    """Start a VM from the image ``tiny``, and hot-plug and remove interfaces and volumes."""
    first, second, third, fourth = (NicSpec(mac=f"52:54:00:bb:0c:0{n}") for n in range(4))
    old, kept, new = (DiskSpec(volume, 1) for volume in ("old", "kept", "new"))
    scsi = DiskSpec("scsi", 1, bus=DiskBus.SCSI)
    spec = VmSpec(name=name, image="tiny", memory_mib=192, nics=(first, second), disks=(old, kept))
    client.create_vm(spec, power=Power.RUNNING, on_node=node)
    client.wait_vm(name, [WaitCondition.AGENT], timeout_seconds=SECONDS)
    for nics, disks in (
        ((third, first, second, fourth), (new, scsi, old, kept)),
        ((third, second, fourth), (new, scsi, kept)),
    ):
        client.update_vm(VmSpec(name=name, nics=nics, disks=disks))
        client.wait_vm(name, [WaitCondition.APPLIED], timeout_seconds=SECONDS)


def guest_view(client: Client, name: str) -> list[str]:
    """Return the paths under which the running guest finds its interfaces and disks."""
    script = """
    for nic in /sys/class/net/e*; do echo $(cat $nic/address) $(readlink -f $nic/device/..); done
    for disk in /sys/block/vd*; do echo $(cat $disk/serial) $(readlink -f $disk/device/..); done
    """
    client.wait_vm(name, [WaitCondition.AGENT], timeout_seconds=SECONDS)
    replies = client.exec_vm(name, ["sh", "-ec", script], timeout_seconds=SECONDS)
    return sorted(b"".join(reply.stdout for reply in replies).decode().splitlines())
