"""Warns about live migration of guests that QEMU emulates without KVM. Pure."""

from __future__ import annotations

import re

from blixard.model.record import NodeRecord

EMULATOR = "tcg"
_QEMU = re.compile(r"QEMU ([0-9]+)\.")
_FIXED_IN_VERSION = 9
"""QEMU 9.0 is the first version that tracks every write of an emulated guest in a migration."""


def lost_writes_warning(node: NodeRecord) -> str:
    """Return a warning if live migration from this node can corrupt a guest, else ''.

    After a lost write, the guest kernel may find the wrong stack and halt.
    """
    found = _QEMU.search(node.hypervisor)
    if node.accelerator != EMULATOR or found is None or int(found[1]) >= _FIXED_IN_VERSION:
        return ""
    return (
        f"node {node.name} has no KVM, and QEMU {found[1]} can lose an emulated guest's writes "
        "during live migration, which crashes the guest: migrate the VM offline, or upgrade to "
        "QEMU 9"
    )
