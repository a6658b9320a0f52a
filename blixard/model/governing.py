"""What an operator rules the cluster by: policies, and the quotas of tenants."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

POLICY_BYTES_MAX = 16 * 1024
POLICIES_MAX = 100
QUOTAS_MAX = 10_000
LIMIT_MAX = 2**53 - 1
"""JSON readers keep greater numbers only roughly."""


class Policy(Value, frozen=True):
    """Cedar policies under one name. `built_in` ones come with this version and cannot change."""

    name: str = ""
    text: str = ""
    built_in: bool = False
    changed_at_ms: int = 0


class PolicyRecord(Value, frozen=True):
    """An operator's policies in the replicated state."""

    name: str
    text: str
    changed_at_ms: int = 0


class Amounts(Value, frozen=True):
    """What a tenant has, or may have at most; in a limit 0 means as much as there is.

    `vcpus` and `memory_mib` count for VMs that are off as well, `disk_mib` is root disks and
    volumes, `images` the number of image records.
    """

    vms: int = 0
    vcpus: int = 0
    memory_mib: int = 0
    disk_mib: int = 0
    images: int = 0


class BackupAmounts(Value, frozen=True):
    """The backups that a tenant has, or may have, in one store. In a limit 0 means no limit.

    `backup_mib` is the total size of the disks in these backups.
    """

    backups: int = 0
    backup_mib: int = 0


class QuotaRecord(Value, frozen=True):
    """A tenant's quota in the replicated state."""

    tenant: str
    limits: Amounts
    backup_limits: BackupAmounts | UnsetType = UNSET


class TenantQuota(Value, frozen=True):
    """A tenant's limits, and what it uses now. Without `own` the limits are the default ones.

    `backup_used` is None without a backup limit, in the reply to a change, and if a store does not
    answer.
    """

    tenant: str = ""
    limits: Amounts = Amounts()
    used: Amounts = Amounts()
    own: bool = False
    backup_limits: BackupAmounts = BackupAmounts()
    backup_used: BackupAmounts | None = None
