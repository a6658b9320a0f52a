"""Asks QEMU which features of vhost-net a guest needs on a migration's target. Blocks."""

from __future__ import annotations

from typing import Any

from blixard.hypervisor.libvirt.checkpoints.bitmaps import qmp_command
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.xml.nics import USER
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.errors import BlixardError
from blixard.model.vhost import KERNEL_FEATURES


def guest_features(connect: Any, /, *, uuid: str, owner: str) -> int:
    """Return the `KERNEL_FEATURES` that a guest's drivers use on any tap device, as a bit mask."""
    domain, mask = require_managed(connect, uuid, owner), 0
    if not domain.isActive():
        return 0
    for nic in from_xml(definition_xml(domain, live=True)).iterfind("devices/interface"):
        alias, is_virtio = nic.find("alias"), nic.find("model[@type='virtio']") is not None
        if alias is not None and is_virtio and nic.get("type") != USER:
            mask |= _negotiated_features(domain, alias.get("name", ""))
    return mask


def _negotiated_features(domain: Any, alias: str) -> int:
    path = f"/machine/peripheral/{alias}/virtio-backend"
    try:
        features = qmp_command(domain, "x-query-virtio-status", path=path).get("guest-features", {})
    except BlixardError:
        return 0  # The command is experimental. Without it, the target's QEMU makes the check.
    descriptions = (*features.get("transports", ()), *features.get("dev-features", ()))
    names = {description.partition(":")[0] for description in descriptions}
    unnamed = int(features.get("unknown-dev-features", 0))
    return sum(bit for name, bit in KERNEL_FEATURES.items() if name in names or unnamed & bit)
