"""Requests and replies for the CPU, memory, disk and network usage of hosts and VMs."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

USAGE_SAMPLE_SECONDS = 10
"""The time between two samples."""
RECENT_MINUTES = 15
"""The length of the period whose usage load balancing evaluates."""


class UsageRange(StrEnum):
    """How far back a history reaches, which also determines the step between its points."""

    HOUR = "hour"
    DAY = "day"
    WEEK = "week"
    MONTH = "month"
    YEAR = "year"

    @property
    def step_seconds(self) -> int:
        """The time that one point covers."""
        return _RESOLUTIONS[self][0]

    @property
    def steps(self) -> int:
        """The number of steps in the range."""
        return _RESOLUTIONS[self][1]


# These numbers also define the layout of the history files (`blixard.usage.rings`).
_RESOLUTIONS = {
    UsageRange.HOUR: (USAGE_SAMPLE_SECONDS, 360),
    UsageRange.DAY: (300, 288),
    UsageRange.WEEK: (1800, 336),
    UsageRange.MONTH: (7200, 360),
    UsageRange.YEAR: (86_400, 365),
}


class UsageOrder(StrEnum):
    """The order of the VMs in a list. All orders except NAME put the largest value first."""

    NAME = "name"
    CPU = "cpu"  # busy cores
    MEMORY = "memory"
    DISK = "disk"  # bytes read and written
    NETWORK = "network"  # bytes received and transmitted


class Usage(Value, frozen=True):
    """The average usage of a host or a VM during the step that starts at `at_ms`.

    `node` took the samples. `cpu_percent` is 100 if all `cpus` were busy. A VM's
    `memory_used_bytes` is the host memory that the VM occupies. The storage fields describe the
    file system of a host's data directory, and are 0 for a VM. `cpu_wait_percent` is the share of
    the time in which a VM's virtual CPUs waited for a host CPU, and is 0 for a host.
    """

    at_ms: int = 0
    node: str = ""
    cpu_percent: float = 0.0
    cpus: int = 0
    memory_used_bytes: int = 0
    memory_total_bytes: int = 0
    disk_read_bytes_per_second: int = 0
    disk_write_bytes_per_second: int = 0
    network_receive_bytes_per_second: int = 0
    network_transmit_bytes_per_second: int = 0
    storage_used_bytes: int = 0
    storage_total_bytes: int = 0
    cpu_wait_percent: float = 0.0


class VmUsage(Value, frozen=True):
    """The newest usage of a running VM."""

    name: str = ""
    uuid: str = ""
    usage: Usage = Usage()


class GetUsageRequest(Value, frozen=True):
    """Asks for the history of either the VM `vm_name` or the host of `node`."""

    vm_name: str = ""
    node: str = ""
    range: UsageRange = UsageRange.HOUR


class GetUsageReply(Value, frozen=True):
    """The `points` from `start_ms` to `end_ms`, oldest first. A step without samples has no point.

    `missing_nodes` did not answer or run an older version, so their points are missing.
    """

    start_ms: int = 0
    end_ms: int = 0
    step_seconds: int = 0
    points: tuple[Usage, ...] = ()
    missing_nodes: tuple[str, ...] = ()


class ListUsageRequest(Value, frozen=True):
    """A VM must match all given filters. `limit` is the maximum number of VMs; 0 is no limit."""

    vm_names: tuple[str, ...] = ()
    node: str = ""
    tenant: str = ""
    order: UsageOrder = UsageOrder.NAME
    limit: int = 0
    hosts_only: bool = False


class ListUsageReply(Value, frozen=True):
    """`hosts` is empty for a caller who is restricted to tenants. `total_vms` ignores the limit."""

    hosts: tuple[Usage, ...] = ()
    vms: tuple[VmUsage, ...] = ()
    total_vms: int = 0
    missing_nodes: tuple[str, ...] = ()


class GetLocalUsageRequest(Value, frozen=True):
    """Asks a node for its own history of a VM, or of its host if `vm_uuid` is empty."""

    vm_uuid: str = ""
    range: UsageRange = UsageRange.HOUR


class GetLocalUsageReply(Value, frozen=True):
    """`sample_counts` has the number of samples in each of the `points`."""

    points: tuple[Usage, ...] = ()
    sample_counts: tuple[int, ...] = ()


class ListLocalUsageRequest(Value, frozen=True):
    """Asks a node for its newest samples. Empty `vm_names` and `tenants` match all VMs."""

    vm_names: tuple[str, ...] = ()
    tenants: tuple[str, ...] = ()
    order: UsageOrder = UsageOrder.NAME
    limit: int = 0
    hosts_only: bool = False


class ListLocalUsageReply(Value, frozen=True):
    """`host` is None until the node has taken two samples. `total_vms` ignores the limit."""

    host: Usage | None = None
    vms: tuple[VmUsage, ...] = ()
    total_vms: int = 0


class RecentUsage(Value, frozen=True):
    """The average usage of the VM `uuid` or of a host in each recent minute, oldest first."""

    uuid: str = ""
    busy_cpus: tuple[float, ...] = ()
    memory_used_bytes: tuple[int, ...] = ()
    sample_counts: tuple[int, ...] = ()


class GetRecentUsageRequest(Value, frozen=True):
    """Asks a node for its usage in the `RECENT_MINUTES` before `end_ms`."""

    end_ms: int = 0


class GetRecentUsageReply(Value, frozen=True):
    """`vms` includes the VMs that have left the node during the period."""

    host: RecentUsage = RecentUsage()
    vms: tuple[RecentUsage, ...] = ()
    memory_total_bytes: int = 0
