"""Warns about live migration of guests that QEMU emulates without KVM. Pure."""

from __future__ import annotations

import re

from blixard.model.replicated.records import NodeRecord

EMULATOR = "tcg"
_QEMU = re.compile(r"QEMU ([0-9]+)\.")
_FIXED_IN_VERSION = 9
"""QEMU 9.0 is the first version that tracks every write of an emulated guest in a migration."""


def qemu_major_version(node: NodeRecord) -> int:
    """Return the major version of the node's QEMU; 0 if it is unknown."""
    version = _QEMU.search(node.hypervisor)
    return 0 if version is None else int(version[1])


def lost_writes_warning(node: NodeRecord, guest_qemu: int = 0) -> str:
    """Return a warning if live migration from this node can corrupt a guest, else ''.

    Older QEMU versions can miss some of an emulated guest's writes to memory. The guest then
    resumes on the target with stale memory, such as an outdated kernel stack, and may halt.

    :param guest_qemu: the major version of the guest's process; 0 for that of the node.
    """
    version = guest_qemu or qemu_major_version(node)
    if node.accelerator != EMULATOR or not 0 < version < _FIXED_IN_VERSION:
        return ""
    is_upgraded = qemu_major_version(node) >= _FIXED_IN_VERSION
    return (
        f"node {node.name} has no KVM, and QEMU {version} can lose an emulated guest's writes "
        "during live migration, which crashes the guest: migrate the VM offline"
        f"{'' if is_upgraded else ', or upgrade to QEMU 9'}"
    )
