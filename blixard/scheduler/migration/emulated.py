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


def lost_writes_warning(node: NodeRecord) -> str:
    """Return a warning if live migration from this node can corrupt a guest, else ''.

    Older QEMU versions can miss some of an emulated guest's writes to memory. The guest then
    resumes on the target with stale memory, such as an outdated kernel stack, and may halt.
    """
    version = qemu_major_version(node)
    if node.accelerator != EMULATOR or not 0 < version < _FIXED_IN_VERSION:
        return ""
    return (
        f"node {node.name} has no KVM, and QEMU {version} can lose an emulated guest's writes "
        "during live migration, which crashes the guest: migrate the VM offline, or upgrade to "
        "QEMU 9"
    )
