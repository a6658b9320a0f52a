"""Counts the VMs that refer to each node and image, and tracks the volumes of changed VMs.

The API views of nodes, images and volumes show these references. Counting them incrementally avoids
a scan of all VMs after each change.
"""

from __future__ import annotations

from collections import Counter

from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.indexes.volumes import held_volumes


class VmReferences:
    """The nodes, images and volumes that the VMs visible to a Watch stream refer to.

    `changed_nodes`, `changed_contents` (by SHA-256) and `changed_volumes` hold the nodes, images
    and volumes that `replace` has affected since the last `clear_changes`.
    """

    def __init__(self) -> None:
        self.vm_count = 0
        self.vms_by_node: Counter[str] = Counter()
        self.changed_nodes: set[str] = set()
        self.changed_contents: set[str] = set()
        self.changed_volumes: set[str] = set()
        self._vms_by_images: Counter[tuple[tuple[str, str], ...]] = Counter()

    def replace(self, old: VmRecord | None, new: VmRecord | None) -> None:
        """Account for a change of one VM. None stands for an absent VM."""
        old_images, new_images = (old.images if old else ()), (new.images if new else ())
        if old_images != new_images:
            self.changed_contents.update(sha256 for _, sha256 in (*old_images, *new_images))
        if old is not None:
            self._count(old, old_images, -1)
        if new is not None:
            self._count(new, new_images, 1)

    def replace_deleted(self, old: DeletedVmRecord | None, new: DeletedVmRecord | None) -> None:
        """Account for a change of one deleted VM, which holds its images until it is purged."""
        for deleted, step in ((old, -1), (new, 1)):
            if deleted is not None and not deleted.purging:
                self.changed_contents.update(sha256 for _, sha256 in deleted.vm.images)
                self._count_images(deleted.vm.images, step)

    def clear_changes(self) -> None:
        """Forget which nodes, images and volumes were affected."""
        for changed in (self.changed_nodes, self.changed_contents, self.changed_volumes):
            changed.clear()

    def image_users(self, image: ImageRecord, state: ClusterState) -> int:
        """Return the number of VMs that use the image, for `Image.used_by`.

        If several images have the same content, count only the VMs that refer to this image by
        name.
        """
        by_name = len(records_with_sha256(state, image.sha256)) > 1
        return sum(
            count
            for images, count in self._vms_by_images.items()
            if any(
                sha256 == image.sha256 and (key == image.key or not by_name)
                for key, sha256 in images
            )
        )

    def _count(self, vm: VmRecord, images: tuple[tuple[str, str], ...], step: int) -> None:
        self.vm_count += step
        self.vms_by_node[vm.node] += step
        self.changed_nodes.add(vm.node)
        self.changed_volumes.update(held_volumes(vm))
        self._count_images(images, step)

    def _count_images(self, images: tuple[tuple[str, str], ...], step: int) -> None:
        self._vms_by_images[images] += step
        if not self._vms_by_images[images]:
            del self._vms_by_images[images]
