"""Derives which disks an old disk contains from the paths that its node has reported."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from blixard.model.vm_recovery import OldDiskRecord
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import is_shared

ROOT = ""
"""The name of the root disk, beside the names of the volumes."""
_POOL_PREFIXES = ("blixard-local-", "blixard-shared-")
_IMAGE = re.compile(r"rbd:.*/blixard-(?P<pool>\w+)-(vm|volume)-old-\w+(-(?P<volume>.+))?")


def disk_name(path: str) -> str:
    """Return the name of the volume at a path, or ROOT for any file in the VM's directory."""
    if image := _IMAGE.fullmatch(path):
        return image["volume"] or ROOT
    file = PurePosixPath(path)
    return file.stem if file.parent.parent.name == "volumes" else ROOT


def disk_pools(state: ClusterState, old_disk: OldDiskRecord) -> dict[str, str]:
    """Return the pool of each usable disk, by name. Before the node's report, this is a forecast.

    An interrupted move leaves a disk in two pools, and only the recorded origin says which file is
    complete. A file in a pool that has been deleted is not usable.
    """
    expected = old_disk.origin.pools if old_disk.origin else None
    if old_disk.awaited:
        return dict(expected or {})
    found: dict[str, list[str]] = {}
    for path in old_disk.paths:
        name, pool = disk_name(path), _pool_of(state, old_disk.node, path)
        is_disk = name != ROOT or path.endswith("/root.qcow2") or _IMAGE.fullmatch(path)
        if is_disk and pool is not None and (expected is None or expected.get(name) == pool):
            found.setdefault(name, []).append(pool)
    return {name: pools[0] for name, pools in found.items() if len(pools) == 1}


def shared_pools(state: ClusterState, old_disk: OldDiskRecord) -> dict[str, str]:
    """Return the part of `disk_pools` that is in shared pools."""
    pools = disk_pools(state, old_disk).items()
    return {name: pool for name, pool in pools if pool and is_shared(state, pool)}


def _pool_of(state: ClusterState, node: str, path: str) -> str | None:
    image = _IMAGE.fullmatch(path)
    directory = PurePosixPath(path).parent.parent.parent
    root = f"blixard-shared-{image['pool']}" if image else directory.name
    if not root.startswith(_POOL_PREFIXES):
        return ""
    names = (
        name
        for name, pool in state.pools.items()
        if root in {f"blixard-local-{pool.id}-{node}", f"blixard-shared-{pool.id}"}
    )
    return next(names, None)
