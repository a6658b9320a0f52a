"""Defines the metrics of the storage pools of a node."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.pool import PoolFencing, PoolReport
from blixard.model.volume import MIB


class PoolMetrics:
    """The metrics of each storage pool on this node. An unavailable pool has sizes of 0."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, labelnames=("pool",), registry=registry)
        self._available = gauge(
            "blixard_pool_available", "1 if this node can use a storage pool, and 0 otherwise."
        )
        self._size = gauge("blixard_pool_size_bytes", "Size of a storage pool.")
        self._free = gauge("blixard_pool_free_bytes", "Free space in a storage pool.")
        self._degraded = gauge(
            "blixard_pool_degraded", "1 if an RBD pool's Ceph is slow or full, and 0 otherwise."
        )
        self._safe = gauge(
            "blixard_pool_fencing_safe",
            "1 if a shared pool is safe for failover on this node, and 0 otherwise.",
        )
        self._missing_images = gauge(
            "blixard_pool_missing_images",
            "Images that the VMs in a directory pool need, and of which the pool has no copy.",
        )
        self._mount = Gauge(
            "blixard_pool_mount_info",
            "Always 1. The labels describe this node's mount of a storage pool.",
            labelnames=("pool", "file_system", "options", "fencing"),
            registry=registry,
        )
        self._mount_labels: dict[str, tuple[str, ...]] = {}

    def update(
        self, pool: str, report: PoolReport, fencing: PoolFencing, *, is_usable: bool
    ) -> None:
        """Record the result of examining a pool."""
        self._available.labels(pool).set(is_usable)
        self._size.labels(pool).set(report.size_mib * MIB)
        self._free.labels(pool).set(report.free_mib * MIB)
        self._degraded.labels(pool).set(bool(report.warning))
        if fencing is not PoolFencing.NONE:
            self._safe.labels(pool).set(fencing is PoolFencing.SAFE)
        if report.fencing:
            mount = report.fencing.mount
            labels = (pool, mount.file_system, ",".join(mount.options), fencing.value)
            if labels != self._mount_labels.get(pool):
                self._forget_mount(pool)
                self._mount_labels[pool] = labels
                self._mount.labels(*labels).set(1)

    def set_missing_images(self, pool: str, count: int) -> None:
        """Record how many images have yet to be copied to a pool."""
        self._missing_images.labels(pool).set(count)

    def forget(self, pool: str) -> None:
        """Remove the series of a pool that this node no longer has."""
        sizes = (self._size, self._free, self._missing_images)
        for gauge in (self._available, *sizes, self._degraded, self._safe):
            with suppress(KeyError):
                gauge.remove(pool)
        self._forget_mount(pool)

    def _forget_mount(self, pool: str) -> None:
        if labels := self._mount_labels.pop(pool, None):
            self._mount.remove(*labels)
