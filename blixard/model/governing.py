"""Types for authorization policies and tenant quotas."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

POLICY_BYTES_MAX = 16 * 1024
POLICIES_MAX = 100
QUOTAS_MAX = 10_000
LIMIT_MAX = 2**53 - 1
"""The largest limit. JSON parsers lose precision on larger integers."""


class Policy(Value, frozen=True):
    """A named set of Cedar policies. `built_in` policies ship with Blixard and are read-only."""

    name: str = ""
    text: str = ""
    built_in: bool = False
    changed_at_ms: int = 0
    revision: int = 0


class PolicyRecord(Value, frozen=True):
    """An operator's policies in the replicated state."""

    name: str
    text: str
    changed_at_ms: int = 0


class Amounts(Value, frozen=True):
    """A tenant's resource usage or limits. In a limit, 0 means unlimited.

    `vcpus` and `memory_mib` include stopped VMs. `disk_mib` counts root disks and volumes. `images`
    is the number of image records.
    """

    vms: int = 0
    vcpus: int = 0
    memory_mib: int = 0
    disk_mib: int = 0
    images: int = 0


class BackupAmounts(Value, frozen=True):
    """A tenant's backup usage or limits. In a limit, 0 means unlimited.

    A limit applies to each backup store separately. `backup_mib` is the total size of the disks in
    the backups.
    """

    backups: int = 0
    backup_mib: int = 0


class ExtraAmounts(Value, frozen=True):
    """A tenant's usage of, or limits for, image files, saved memory and host devices.

    In a limit, 0 means unlimited. These amounts are not part of `Amounts`, because an older client
    would reset them whenever it replaces a tenant's limits.
    """

    image_mib: int = 0
    saved_memory_mib: int = 0
    devices: int = 0


class VmLimits(Value, frozen=True):
    """The default and the highest CPU and I/O settings of each VM of a tenant. 0 means not set.

    Each field is named after a field of `VmSpec`. Without `max_cpu_weight`, the highest weight is
    the default weight, and at least the normal weight of 100.

    `dedicated_cpus` is the number of dedicated CPUs of all VMs together, and 0 allows none.
    """

    default_cpu_weight: int = 0
    max_cpu_weight: int = 0
    default_cpu_limit: float = 0.0
    max_cpu_limit: float = 0.0
    default_disk_limit_mib_per_second: int = 0
    max_disk_limit_mib_per_second: int = 0
    default_disk_limit_iops: int = 0
    max_disk_limit_iops: int = 0
    default_network_limit_mbit_per_second: int = 0
    max_network_limit_mbit_per_second: int = 0
    dedicated_cpus: int = 0


LIMITED_SETTINGS = tuple(
    name.removeprefix("max_") for name in VmLimits.__struct_fields__ if name.startswith("max_")
)
"""The fields of `VmSpec` for which a quota can set a default and a maximum."""


class QuotaRecord(Value, frozen=True):
    """A tenant's quota in the replicated state."""

    tenant: str
    limits: Amounts
    backup_limits: BackupAmounts | UnsetType = UNSET
    extra_limits: ExtraAmounts | UnsetType = UNSET
    vm_limits: VmLimits | UnsetType = UNSET


class TenantQuota(Value, frozen=True):
    """A tenant's limits and current usage.

    If `own` is false, the tenant has no quota of its own, and the default quota sets the limits.

    `backup_used` is None if the tenant has no backup limit, or if a backup store does not respond.
    The field is also None in the reply to a request that changes the quota.
    """

    tenant: str = ""
    limits: Amounts = Amounts()
    used: Amounts = Amounts()
    own: bool = False
    backup_limits: BackupAmounts = BackupAmounts()
    backup_used: BackupAmounts | None = None
    revision: int = 0
    extra_limits: ExtraAmounts = ExtraAmounts()
    extra_used: ExtraAmounts = ExtraAmounts()
    vm_limits: VmLimits = VmLimits()
    dedicated_cpus_used: int = 0


class TenantResource(Value, frozen=True):
    """Something that a tenant owns, or that names the tenant.

    `removal` has the commands that remove the resource, if the caller has asked for a plan. A plan
    has no commands where an administrator has to decide, and `detail` then says why.
    """

    kind: str = ""
    name: str = ""
    detail: str = ""
    removal: tuple[str, ...] = ()
