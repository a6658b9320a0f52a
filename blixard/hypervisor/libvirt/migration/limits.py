"""Applies the rate and downtime limits of a live migration to QEMU.

`blixard.hypervisor.libvirt.migration.progress.Patience` computes the limits. Every function blocks
and may raise libvirtError.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from blixard.hypervisor.libvirt.checkpoints.bitmaps import ask_qemu, survey
from blixard.hypervisor.libvirt.domain.lookup import our_domain
from blixard.hypervisor.libvirt.migration.progress import (
    BITMAP_GRANULARITY,
    HELD,
    MIB,
    Limits,
    Workload,
)
from blixard.model.errors import BlixardError

_UNLIMITED_MIB = (2**63 - 1) >> 20
"""libvirt's value for no rate limit, in MiB/s."""
_ASSUMED_RATE = "avail-switchover-bandwidth"


def workload(connect: Any, /, *, uuid: str, owner: str) -> Workload:
    """Inspect a guest before its live migration."""
    found = survey(connect, uuid=uuid, owner=owner)
    if found.boot is None:
        return Workload()  # libvirt refuses the migration, with its own error
    parameters = ask_qemu(our_domain(connect, uuid, owner), "query-migrate-parameters")
    return Workload(
        disks=max(1, len(found.written)),
        bitmap_bytes=sum(
            len(disk.bitmaps) * -(-disk.size_bytes // BITMAP_GRANULARITY) for disk in found.written
        ),
        accepts_rate=_ASSUMED_RATE in parameters,
    )


def apply(domain: Any, limits: Limits) -> None:
    """Set the limits. A rate that is set before the migration starts also applies to each disk."""
    if limits.assumed_bps is not None:
        # QEMU multiplies the two values. An old value times a new one could be far too high.
        domain.migrateSetMaxDowntime(HELD.downtime_ms, 0)
        ask_qemu(domain, "migrate-set-parameters", **{_ASSUMED_RATE: limits.assumed_bps})
    domain.migrateSetMaxDowntime(limits.downtime_ms, 0)
    domain.migrateSetMaxSpeed(limits.mib_per_second or _UNLIMITED_MIB, 0)


def share(domain: Any, mib_per_second: int) -> None:
    """Give each unfinished disk mirror an equal part of the rate.

    This goes to QEMU directly: libvirt refuses to change a block job during a migration.
    """
    jobs = ask_qemu(domain, "query-block-jobs")
    copying = [job for job in jobs if job["type"] == "mirror" and not job["ready"]]
    for job in copying:
        speed = mib_per_second * MIB // len(copying)
        if job["speed"] != speed:
            with suppress(BlixardError):  # the job has just ended; the migration reports why
                ask_qemu(domain, "block-job-set-speed", device=job["device"], speed=speed)
