"""Defines the limits that a backend enforces on a guest's disk and network I/O."""

from __future__ import annotations

import msgspec

from blixard.model.disk_limits import DiskBudget
from blixard.model.errors import BlixardError, Code


class IoLimits(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's I/O limits. 0 means no limit.

    The disk limits apply to the sum of the guest's reads and writes on the root disk and the
    volumes that are not in `volumes`. The limits do not apply to what the host copies for a
    migration, a backup or a replica.

    :param network_mbit_per_second: applies to each NIC and each direction separately. The limit
        must be 0 if a NIC is on the network ``user``, whose traffic the host's kernel cannot shape.
    :param volumes: the name and the budget of each volume that has its own limits.
    """

    disk_mib_per_second: int = 0
    disk_iops: int = 0
    network_mbit_per_second: int = 0
    volumes: tuple[tuple[str, DiskBudget], ...] = ()


def traffic_control_error(cause: str) -> BlixardError:
    """Return the error for a host that cannot enforce a network rate limit."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "the host cannot enforce the network rate limit: install the package iproute2 and the "
        "kernel modules sch_htb, sch_sfq, sch_ingress, cls_fw, cls_u32 and act_police, or remove "
        f"the limit ({cause})",
    )
