"""Writes the video card in domain XML. No I/O.

A guest needs the card even if nobody looks at its screen: the GRUB of Debian 13's cloud images does
not load a kernel without one.
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.model.hardware import Video
from blixard.model.vm import Graphics

VIDEO_SLOT = 0x18
"""The card's slot on the root bus, if the root ports begin at slot 1.

libvirt would put the card into slot 1, and move every root port. UEFI boot entries and Windows
identify a device by a path that includes the slot of its port.
"""


def add_video(devices: Element, domain: Domain) -> None:
    """Add a standard VGA card, which every guest supports, or disable video."""
    video = SubElement(devices, "video")
    SubElement(video, "model", type=domain.video.value)
    if domain.video is Video.VGA and domain.graphics is Graphics.NONE:
        _add_address(video)


def add_missing_card(definition: Element) -> bool:
    """Add the card to a definition of a version before 0.18.0. Return whether that is a change."""
    video = definition.find("devices/video/model[@type='none']/..")
    turned_off = definition.find(f"metadata/{{{NAMESPACE}}}domain[@video='none']")
    if video is None or turned_off is not None:
        return False
    video[:] = [Element("model", type=Video.VGA.value)]
    _add_address(video)
    return True


def _add_address(video: Element) -> None:
    slot = f"{VIDEO_SLOT:#04x}"
    SubElement(video, "address", type="pci", domain="0", bus="0", slot=slot, function="0")
