"""Defines how much of the host's CPUs a backend gives to a guest."""

from __future__ import annotations

import msgspec

from blixard.model.cpu import Core


class CpuShare(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's claim on CPU time. It includes the hypervisor's own threads for that guest.

    :param weight: on the scale of cgroup v2; 0 for the default.
    :param limit: in CPUs; 0 for no limit.
    """

    weight: int = 0
    limit: float = 0.0


class CpuPlacement(msgspec.Struct, frozen=True, kw_only=True):
    """Where on the host a guest runs. The default leaves that to the host's kernel.

    :param cores: the dedicated core of each vCPU. A guest with more vCPUs uses them in turn.
    :param cells: the number of NUMA nodes that the guest gets at a boot.
    :param memory_nodes: the host's NUMA node for each of those; empty if the host has only one.
    :param shared_cpus: the host CPUs for the hypervisor's own threads, and for the vCPUs of a guest
        without `cores`; empty for all CPUs.
    """

    cores: tuple[Core, ...] = ()
    cells: int = 1
    memory_nodes: tuple[int, ...] = ()
    shared_cpus: tuple[int, ...] = ()
