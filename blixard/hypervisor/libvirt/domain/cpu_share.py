"""Changes the CPU weight and the CPU limit of a running or paused guest.

Every function blocks and may raise libvirtError. The parameter ``running`` is a virDomain.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import libvirt

from blixard.hypervisor.contract.cpu import CpuShare
from blixard.hypervisor.libvirt.xml.cpu_share import (
    NO_QUOTA,
    PERIOD_MICROSECONDS,
    changed_parameters,
    read_quota,
)
from blixard.hypervisor.libvirt.xml.machine import read_sizes
from blixard.hypervisor.libvirt.xml.text import from_xml

_QUOTA_MIN_MICROSECONDS = 1000


@cache
def is_cgroup_v1() -> bool:
    """Return whether the host's CPU controller belongs to cgroup v1."""
    return Path("/sys/fs/cgroup/cpu/cpu.shares").exists()


def update_cpu_share(running: Any, share: CpuShare) -> None:
    """Apply the weight and the limit."""
    root = from_xml(running.XMLDesc())
    _set(running, **changed_parameters(root, share, is_cgroup_v1=is_cgroup_v1()))


@contextmanager
def limit_on_vcpus_only(running: Any) -> Iterator[None]:
    """Divide the guest's limit among its vCPUs, so that QEMU's own threads have no limit.

    A busy guest would otherwise leave too little CPU time for its migration. On the target, the
    next update of the guest restores the limit.
    """
    root = from_xml(running.XMLDesc())
    if (quota := read_quota(root, "global_quota")) == NO_QUOTA:
        yield
        return
    each = max(quota // read_sizes(root)["vcpus"], _QUOTA_MIN_MICROSECONDS)
    try:
        _set(running, vcpu_period=PERIOD_MICROSECONDS, vcpu_quota=each, global_quota=NO_QUOTA)
        yield
    finally:
        with suppress(libvirt.libvirtError):  # the guest has left, or stays limited by its vCPUs
            _set(running, global_quota=quota, vcpu_quota=NO_QUOTA)


def _set(running: Any, **parameters: int) -> None:
    """Set one parameter at a time, because the Python binding does not keep their order."""
    for name, value in parameters.items():
        running.setSchedulerParametersFlags({name: value}, libvirt.VIR_DOMAIN_AFFECT_LIVE)
