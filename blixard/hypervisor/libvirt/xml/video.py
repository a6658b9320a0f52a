"""Writes the video card in domain XML. No I/O.

A guest needs the card even if nobody looks at its screen: the GRUB of Debian 13's cloud images does
not load a kernel without one.
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.libvirt.xml.machine_layout import set_address
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.model.hardware import Video
from blixard.model.machine_layout import VIDEO_SLOT, PciAddress
from blixard.model.vm import Graphics


def add_video(devices: Element, domain: Domain) -> None:
    """Add a standard VGA card, which every guest supports, or disable video."""
    video = SubElement(devices, "video")
    SubElement(video, "model", type=domain.video.value)
    if domain.video is Video.VGA and domain.graphics is Graphics.NONE:
        set_address(video, PciAddress(0, VIDEO_SLOT))


def add_missing_card(definition: Element) -> bool:
    """Add the card to a definition of a version before 0.18.0. Return whether that is a change."""
    video = definition.find("devices/video/model[@type='none']/..")
    turned_off = definition.find(f"metadata/{{{NAMESPACE}}}domain[@video='none']")
    if video is None or turned_off is not None:
        return False
    video[:] = [Element("model", type=Video.VGA.value)]
    set_address(video, PciAddress(0, VIDEO_SLOT))
    return True
