"""Keeps a copy of each image that a directory pool's VMs need in that pool, and loads the copies.

A root disk is an overlay on a file in the node's image store, which is usually on another drive.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Collection
from functools import partial
from threading import Event

import structlog

from blixard.aiokit.abandonable import run_abandonable
from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.aiokit.pacing import compute
from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host import pool_images
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.pool import PoolRecord
from blixard.model.volume import MIB
from blixard.reconcile.deletion.rules import Cause, must_wait
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import source_nodes_of
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import problem_on, space_blocker
from blixard.state.pools.orphans import is_unscanned

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 5.0
RECHECK_SECONDS = 300.0
"""How often a failed copy is repeated, and the files of a pool are searched for unused copies."""


def needed_images(state: ClusterState, node: str, pool: PoolRecord) -> dict[str, set[str]]:
    """Return the images of the root disks that `node` sees in a pool, with the disks' nodes."""
    needed: dict[str, set[str]] = {}
    vms = state.vms.values() if pool.spec.shared else state.vms_on(node)
    for vm in (*vms, *(deleted.vm for deleted in state.deleted_vms.values())):
        if vm.location.pool == pool.spec.name and (pool.spec.shared or vm.node == node):
            for _, sha256 in () if vm.drill else vm.images:
                needed.setdefault(sha256, set()).add(vm.node)
    return needed


class ImageCopier:
    """Updates the copies in one pool. `on_missing` gets the number of images without a copy."""

    def __init__(self, ports: ReconcilePorts, name: str, on_missing: Callable[[int], None]) -> None:
        self._ports = ports
        self._name = name
        self._on_missing = on_missing
        self._retry_at: dict[str, float] = {}
        self._kept: set[str] = set()
        self._recheck_at = 0.0

    async def run(self) -> None:
        """Run until the pool is deleted."""
        while pool := self._ports.state().pools.get(self._name):
            try:
                if not problem_on(pool, self._ports.node):
                    await self.update(pool)
            except BlixardError as error:
                _log.info("failed to update a pool's images", pool=self._name, error=str(error))
            await asyncio.sleep(INTERVAL_SECONDS)

    async def update(self, pool: PoolRecord) -> None:
        """Add the missing copies, and remove the copies that no disk needs."""
        ports, state = self._ports, self._ports.state()
        layout = ports.pools.paths.layout(self._name)
        needed = await compute(partial(needed_images, state, ports.node, pool))
        stored = await ports.pools.examine(pool, "images", partial(pool_images.list_copies, layout))
        missing = sorted(needed.keys() - stored)
        self._on_missing(len(missing))
        for sha256 in missing:
            if self._is_due(sha256, needed[sha256]):
                await self._copy(layout, sha256)
        await self._remove_unused(pool, layout, stored - needed.keys())

    def _is_due(self, sha256: str, users: Collection[str]) -> bool:
        """Choose one of the nodes, so that not all nodes of a shared pool copy the same image."""
        state, node = self._ports.state(), self._ports.node
        sources = source_nodes_of(state, sha256).intersection(users)
        reachable = (each for each in sources if not unreachable_reason(state, each))
        is_chosen = min(reachable, default="") == node
        return is_chosen and time.monotonic() >= self._retry_at.get(sha256, 0.0)

    async def _copy(self, layout: Layout, sha256: str) -> None:
        ports, stop = self._ports, Event()
        source = ports.images.path(sha256)
        size_mib = await in_thread(partial(disk_files.used_bytes, source)) // MIB
        try:
            with file_errors(f"copying image {sha256}"):
                # A full pool pauses its guests, so the copy takes at most half of the free space.
                problem = space_blocker(ports.state(), self._name, ports.node, 2 * size_mib)
                if not (problem := problem or await ports.pools.blocker([self._name])):
                    copy = partial(pool_images.store_copy, source, layout, sha256, ports.node, stop)
                    await run_abandonable(copy, undo=lambda _: None, name="pool image")
        except BlixardError as error:
            problem = error.message
        finally:
            stop.set()
        if problem:
            _log.warning("failed to copy an image to a pool", pool=self._name, error=problem)
            self._retry_at[sha256] = time.monotonic() + RECHECK_SECONDS

    async def _remove_unused(self, pool: PoolRecord, layout: Layout, surplus: set[str]) -> None:
        ports, state = self._ports, self._ports.state()
        is_checked = surplus <= self._kept and time.monotonic() < self._recheck_at
        is_outdated = is_unscanned(state, ports.node, self._name)
        if is_checked or is_outdated or must_wait(state, ports.node, Cause.UNRECORDED):
            return

        def remove() -> set[str]:
            pool_images.remove_partial_copy(layout, ports.node)
            return remove_unused_copies(layout, surplus)

        self._kept = await ports.pools.examine(pool, "unused images", remove)
        self._recheck_at = time.monotonic() + RECHECK_SECONDS


def remove_unused_copies(layout: Layout, candidates: set[str]) -> set[str]:
    """Remove the candidates that no file in a pool refers to, and return the others. Blocks.

    The files decide, because old disks, orphans and the trash need their images too.
    """
    if not candidates:
        return set()
    used = pool_images.described_images(layout)
    for directory in layout.vms.iterdir():
        used |= disk_files.base_images(directory)
    pool_images.remove_copies(layout, candidates - used)
    return candidates & used


async def load_image(
    images: ImageReplicas,
    access: PoolAccess,
    pool: PoolRecord,
    layout: Layout,
    sha256: str,
    image_format: ImageFormat,
) -> bool:
    """Add a pool's copy of an image to this node's store. Return False if there is no copy.

    :raises BlixardError: if the copy is unreadable or does not have the SHA-256.
    """
    path = layout.image(sha256)
    if not await access.examine(pool, f"image {path}", path.exists):
        return False
    with file_errors(f"reading {path}"):
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC
        fd = await run_abandonable(partial(os.open, path, flags), undo=os.close, name="pool image")
    try:
        async with closing_in_thread(fd):
            await images.import_copy(sha256, fd, image_format)
    except BlixardError as error:
        is_damaged = error.code is Code.INVALID_ARGUMENT
        message = f"the copy {path} of an image {'is damaged' if is_damaged else 'cannot be used'}"
        code = Code.FAILED_PRECONDITION if is_damaged else error.code
        raise BlixardError(code, f"{message}: {error.message}") from error
    _log.warning("loaded an image from a pool", pool=pool.spec.name, sha256=sha256)
    return True
