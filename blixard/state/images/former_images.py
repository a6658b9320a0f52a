"""Finds the images that old disks need after their VM has changed to another image."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.vm_recovery import OldDiskRecord
from blixard.state.cluster import ClusterState


def kept_images(state: ClusterState) -> Iterator[tuple[OldDiskRecord, str, str]]:
    """Yield each old disk that keeps a former image of its VM, with the image's key and SHA-256."""
    for disk in state.old_disks.values():
        if disk.origin and disk.origin.image and disk.origin.image.key and disk.vm in state.vms:
            yield disk, disk.origin.image.key, disk.origin.image_sha256
