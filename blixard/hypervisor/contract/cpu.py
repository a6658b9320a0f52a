"""Defines how much of the host's CPUs a backend gives to a guest."""

from __future__ import annotations

import msgspec


class CpuShare(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's claim on CPU time. It includes the hypervisor's own threads for that guest.

    :param weight: on the scale of cgroup v2; 0 for the default.
    :param limit: in CPUs; 0 for no limit.
    """

    weight: int = 0
    limit: float = 0.0
