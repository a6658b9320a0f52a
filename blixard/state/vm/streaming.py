"""Explains why work on a VM's disks has to wait while the VM streams its image.

A VM streams its image if the guest runs while its node is still fetching the image.
"""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord


def streaming_blocker(vm: VmRecord) -> str:
    """Return why a VM's disks cannot be read yet, or '' if the VM does not stream its image."""
    if vm.report.streaming is not True:
        return ""
    return f"waiting until image {vm.image} of VM {vm.name} has arrived on node {vm.node}"
