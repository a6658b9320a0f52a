"""Declares what happens to each table's records when VMs, names and tenants change.

Every field of `ClusterState` is in `FATES` or in `UNOWNED`. tests/daemon/recovery/test_tenants.py
compares the declarations with a cluster, and docs/operations/access-control.md explains them.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple


class AtTransfer(Enum):
    """The fate of a record when a VM that it refers to changes its tenant."""

    FOLLOWS = "goes to the new tenant"
    ON_REQUEST = "stays, unless the request names the former tenant in `backups_from`"
    STAYS = "is not changed"


class AtReuse(Enum):
    """The relation of a record to a later VM with the same name."""

    UNRELATED = "refers to VMs by UUID, or not at all"
    SAME_TENANT = "applies to the later VM only within the record's tenant, if the record has one"
    APPLIES = "applies to the later VM in any tenant, which only an administrator can arrange"


class AtRemoval(Enum):
    """The fate of a record when its tenant is removed."""

    PLANNED = "is listed with the tenant, and the plan of the removal deals with it"
    HISTORY = "can remain, but gives access to no data"


class Fates(NamedTuple):
    """One table's row."""

    transfer: AtTransfer
    reuse: AtReuse
    removal: AtRemoval


_FOLLOWS = Fates(AtTransfer.FOLLOWS, AtReuse.UNRELATED, AtRemoval.PLANNED)
_STAYS = Fates(AtTransfer.STAYS, AtReuse.UNRELATED, AtRemoval.PLANNED)
_HISTORY = Fates(AtTransfer.STAYS, AtReuse.UNRELATED, AtRemoval.HISTORY)
BACKUPS = "backups"
"""Stands for the backups, which are in the stores instead of a table."""

FATES: Mapping[str, Fates] = {
    "tokens": _STAYS,
    "schedules": _STAYS._replace(reuse=AtReuse.SAME_TENANT),
    "backup_operations": _STAYS,
    "vms": _FOLLOWS,
    "deleted_vms": _STAYS,
    "old_disks": _STAYS._replace(transfer=AtTransfer.ON_REQUEST),
    "volumes": _FOLLOWS,
    BACKUPS: Fates(AtTransfer.ON_REQUEST, AtReuse.SAME_TENANT, AtRemoval.PLANNED),
    "images": _FOLLOWS,
    "security_groups": _STAYS,
    "networks": _STAYS,
    "pools": _STAYS,
    "device_classes": _STAYS,
    "policies": _STAYS._replace(reuse=AtReuse.APPLIES),
    "quotas": _STAYS,
    "drills": _HISTORY._replace(transfer=AtTransfer.ON_REQUEST),
    "backup_transfers": _HISTORY._replace(transfer=AtTransfer.ON_REQUEST),
    "cordons": _HISTORY._replace(reuse=AtReuse.APPLIES),
    "runs": _HISTORY,
    "operations": _HISTORY,
    "notifications": _HISTORY,
    "results": _HISTORY,
}
"""In the order of a removal: first access and background work, then VMs, then what VMs use."""

UNOWNED = (
    # Indexes, which are derived from the VMs.
    "vm_writes", "vm_names", "vms_by_node", "vms_by_volume", "armed_by_node", "replicas_by_node",
    "device_users_by_node", "macs", "addresses", "clones", "loads", "failover_demand", "groups",
    "core_users_by_node",
    "memory_usage",
    # The hosts.
    "nodes", "members", "removed_members", "enrolments", "platforms", "rooms", "wrong_clocks",
    "host_shutdowns", "leases", "bmcs", "health", "devices", "launches", "boot_traces",
    "cpu_topologies",
    # The cluster's settings and bookkeeping.
    "cluster_id", "level", "clock_ms", "age_ms", "result_window_ms", "result_order", "evicted_ms",
    "forgotten_age_ms", "image_rules", "placement_rules", "balancing", "offsite_copies",
    "ha_disarmed", "last_network_number", "vm_retention_seconds", "maintenance_lock",
    "restore_pause", "restore_unacknowledged_by", "incarnation", "history_gaps", "backup_position",
    "catch_up", "record_origins",
)  # fmt: skip
"""The fields that hold no record of a tenant."""
