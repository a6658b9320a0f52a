"""Applies the rate and downtime limits of a live migration to QEMU.

`blixard.hypervisor.libvirt.migration.progress.DowntimePolicy` computes the limits. Every function
blocks and may raise libvirtError.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from blixard.hypervisor.host.layout import is_shared
from blixard.hypervisor.libvirt.checkpoints.bitmaps import inspect_disks, qmp_command
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.migration.progress import (
    BITMAP_GRANULARITY,
    MIB,
    NO_SWITCHOVER,
    QemuLimits,
    Workload,
)
from blixard.model.errors import BlixardError

_UNLIMITED_MIB = (2**63 - 1) >> 20
"""libvirt's value for no rate limit, in MiB/s."""
_ASSUMED_RATE = "avail-switchover-bandwidth"


def inspect_workload(connect: Any, /, *, uuid: str, owner: str) -> Workload:
    """Inspect a guest before its live migration."""
    domain_disks = inspect_disks(connect, uuid=uuid, owner=owner)
    if domain_disks.domain_id is None:
        return Workload()  # libvirt refuses the migration, with its own error
    parameters = qmp_command(require_managed(connect, uuid, owner), "query-migrate-parameters")
    copied = [disk for disk in domain_disks.writable if not is_shared(disk.path)]
    return Workload(
        disks=max(1, len(copied)),
        bitmap_bytes=sum(
            len(disk.bitmaps) * -(-disk.size_bytes // BITMAP_GRANULARITY) for disk in copied
        ),
        accepts_rate=_ASSUMED_RATE in parameters,
    )


def apply(domain: Any, limits: QemuLimits) -> None:
    """Set the limits.

    If the migration has not started yet, libvirt will also use the rate as the limit of each disk's
    mirror job.
    """
    if limits.assumed_bps is not None:
        # QEMU switches over once the remaining data is less than the downtime limit multiplied by
        # the transfer rate that QEMU is told to assume. The two values are set by separate calls.
        # In between, the product of the old limit and the new rate could be far too high, which
        # would start the switchover early. Therefore lower the limit before changing the rate.
        domain.migrateSetMaxDowntime(NO_SWITCHOVER.downtime_ms, 0)
        qmp_command(domain, "migrate-set-parameters", **{_ASSUMED_RATE: limits.assumed_bps})
    domain.migrateSetMaxDowntime(limits.downtime_ms, 0)
    domain.migrateSetMaxSpeed(limits.mib_per_second or _UNLIMITED_MIB, 0)


def divide_disk_rate(domain: Any, mib_per_second: int) -> None:
    """Give each unfinished disk mirror an equal part of the rate.

    The rates are set with QMP commands, because libvirt refuses to change a block job during a
    migration.
    """
    jobs = qmp_command(domain, "query-block-jobs")
    copying = [job for job in jobs if job["type"] == "mirror" and not job["ready"]]
    for job in copying:
        speed = mib_per_second * MIB // len(copying)
        if job["speed"] != speed:
            with suppress(BlixardError):  # the job has just ended; the migration reports why
                qmp_command(domain, "block-job-set-speed", device=job["device"], speed=speed)
