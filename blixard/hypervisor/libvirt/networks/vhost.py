"""Keeps guests migratable between kernels whose vhost-net differs. No I/O."""

from __future__ import annotations

from xml.etree.ElementTree import Element

from blixard.hypervisor.libvirt.xml.identity import add_qemu_option
from blixard.model.vhost import QEMU_WITHOUT_RING_RESET

_DEBIAN_12_MACHINE = "pc-q35-7.2"


def limit_features(definition: Element) -> bool:
    """Hide ring reset from a guest that may migrate to Debian 12. Return whether that is a change.

    The machine type of Debian 12 offers the feature on Linux 6.12, but not on Debian 12's own
    kernel. Older machine types lack the feature, and only KVM guests use vhost-net.
    """
    return (
        definition.get("type") == "kvm"
        and definition.find(f"os/type[@machine='{_DEBIAN_12_MACHINE}']") is not None
        and add_qemu_option(definition, *QEMU_WITHOUT_RING_RESET)
    )
