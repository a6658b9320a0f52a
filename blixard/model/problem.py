"""Problems: the conditions of a cluster that need an operator's attention."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

STALL_MINUTES = 15
INTERNAL_ERROR_MINUTES = 15
"""How long an internal error stays in the list."""
HOST_CHECKS = (
    "autostart",
    "guest-exit",
    "guest-logs",
    "hook",
    "iommu",
    "kvm-device",
    "libvirt-guests",
    "migration",
    "oidc",
    "qemu",
    "qemu-img",
    "scratch",
    "socket",
    "sr-iov",
    "stp",
    "watchdog",
)
"""The checks of ``blixard doctor`` whose findings become the problem ``host_check_failed``."""
BOND_CHECK, RAID_CHECK, MTU_CHECK, BRIDGE_FIREWALL_CHECK = "bond", "raid", "mtu", "bridge-firewall"
"""The checks that the daemon runs itself. `node.ignored_checks` can also name these."""


class Severity(StrEnum):
    """How urgent a problem is. The most urgent severity comes first."""

    CRITICAL = "critical"  # a VM, a node or the cluster is down, or data is damaged
    WARNING = "warning"  # protection is reduced, or a failure is foreseeable
    INFO = "info"  # a task is pending, and nothing is at risk


class ProblemKind(StrEnum):
    """The known values of `Problem.kind`. Causes come before their effects.

    A value never changes its meaning. docs/operations/problems.md describes each kind.
    """

    NO_QUORUM = "no_quorum"
    STATE_DIVERGED = "state_diverged"
    POLICY_UNUSABLE = "policy_unusable"
    NODE_UNREACHABLE = "node_unreachable"
    LINK_DOWN = "link_down"
    LINK_LOSES_PACKETS = "link_loses_packets"
    LINK_DROPS_LARGE_PACKETS = "link_drops_large_packets"
    NODE_UNHEALTHY = "node_unhealthy"
    NODE_UNSTABLE = "node_unstable"
    NODE_NOT_READY = "node_not_ready"
    LOG_DISK_SLOW = "log_disk_slow"
    DAEMON_STALLED = "daemon_stalled"
    INTERNAL_ERROR = "internal_error"
    RESTORE_PAUSE = "restore_pause"
    RELAY_UNREACHABLE = "relay_unreachable"
    QUORUM_AT_RISK = "quorum_at_risk"
    QUORUM_DEPENDS_ON_RELAY = "quorum_depends_on_relay"
    CERTIFICATE_EXPIRING = "certificate_expiring"
    BROWSER_CERTIFICATE_AT_RISK = "browser_certificate_at_risk"
    TOKEN_EXPIRING = "token_expiring"  # noqa: S105 - not a secret
    CLOCK_SKEW = "clock_skew"
    NODE_DISK_LOW = "node_disk_low"
    NODE_MEMORY_LOW = "node_memory_low"
    HOST_CHECK_FAILED = "host_check_failed"
    RAID_DEGRADED = "raid_degraded"
    BOND_DEGRADED = "bond_degraded"
    DUPLICATE_HOST_UUID = "duplicate_host_uuid"
    BMC_UNVERIFIED = "bmc_unverified"
    NODE_BELOW_BASELINE = "node_below_baseline"
    QEMU_OUTDATED = "qemu_outdated"
    MAINTENANCE_LOCK = "maintenance_lock"
    NODE_CORDONED = "node_cordoned"
    NETWORK_UNAVAILABLE = "network_unavailable"
    NETWORK_PATH_DOWN = "network_path_down"
    NETWORK_MTU_MISMATCH = "network_mtu_mismatch"
    POOL_UNAVAILABLE = "pool_unavailable"
    POOL_EMPTY = "pool_empty"
    POOL_UNSAFE_FOR_HA = "pool_unsafe_for_ha"
    POOL_DEGRADED = "pool_degraded"
    POOL_SPACE_LOW = "pool_space_low"
    IMAGE_DAMAGED = "image_damaged"
    CATALOG_NAME_TAKEN = "catalog_name_taken"
    HA_DISARMED = "ha_disarmed"
    SPLIT_BRAIN = "split_brain"
    GUEST_ON_WRONG_NODE = "guest_on_wrong_node"
    MIGRATION_WAITING = "migration_waiting"
    VM_DISK_LOST = "vm_disk_lost"
    VM_ROLLED_BACK = "vm_rolled_back"
    LIVE_COPY_STALLED = "live_copy_stalled"
    VOLUME_LOST = "volume_lost"
    VM_IMAGE_UNAVAILABLE = "vm_image_unavailable"
    VM_DISK_DAMAGED = "vm_disk_damaged"
    HA_VM_DOWN = "ha_vm_down"
    VM_DOWN = "vm_down"
    VM_UNREACHABLE = "vm_unreachable"
    VM_DEVICE_UNAVAILABLE = "vm_device_unavailable"
    DUPLICATE_ADDRESS = "duplicate_address"
    VMS_NOT_ISOLATED = "vms_not_isolated"
    VM_NIC_DISCONNECTED = "vm_nic_disconnected"
    VM_CRASH_LOOP = "vm_crash_loop"
    REPLICA_DAMAGED = "replica_damaged"
    REPLICATION_LAGGING = "replication_lagging"
    HA_VM_UNPROTECTED = "ha_vm_unprotected"
    VOLUME_DETACHED = "volume_detached"
    PLACEMENT_VIOLATED = "placement_violated"
    VM_DELETION_WAITING = "vm_deletion_waiting"
    VM_CHANGE_FAILED = "vm_change_failed"
    VM_LOGINS_PENDING = "vm_logins_pending"
    VOLUME_MOVE_FAILED = "volume_move_failed"
    VM_RESTART_REQUIRED = "vm_restart_required"
    BACKUP_KEY_UNUSABLE = "backup_key_unusable"
    BACKUP_STORE_UNAVAILABLE = "backup_store_unavailable"
    BACKUP_DATED_IN_FUTURE = "backup_dated_in_future"
    BACKUP_STORE_TAKEN_OVER = "backup_store_taken_over"
    BACKUP_STORE_SPACE_LOW = "backup_store_space_low"
    BACKUP_STORE_DAMAGED = "backup_store_damaged"
    BACKUP_DAMAGED = "backup_damaged"
    BACKUP_FAILING = "backup_failing"
    SCHEDULE_EMPTY = "schedule_empty"
    OFFSITE_COPY_FAILING = "offsite_copy_failing"
    DRILL_FAILED = "drill_failed"
    DRILL_OVERDUE = "drill_overdue"
    OPERATION_FAILED = "operation_failed"
    NOTIFICATION_FAILING = "notification_failing"
    DELETION_REFUSED = "deletion_refused"
    ORPHANED_DISKS = "orphaned_disks"
    OLD_DISK = "old_disk"


class Problem(Value, frozen=True):
    """A condition that needs attention. `kind` and `subject` identify it for as long as it lasts.

    :param kind: a `ProblemKind`. The type is a string, because a later version may add kinds.
    :param subject: ``cluster``, or ``TYPE/NAME`` as in ``vm/web1``.
    :param remedy: what to do in the current state. Commands are enclosed in single quotes.
    :param node: the node that has the subject, if there is exactly one.
    :param tenant: the tenant that owns the subject; '' for a part of the cluster itself.
    """

    kind: str = ""
    subject: str = ""
    severity: Severity = Severity.WARNING
    summary: str = ""
    detail: str = ""
    remedy: str = ""
    node: str = ""
    tenant: str = ""


class FaultTolerance(Value, frozen=True):
    """How many more hosts can fail, given the paths and relays between the voters.

    `spare_hosts` counts the hosts of voters and of relays, in the worst case. `critical_nodes` are
    the nodes without whose host the cluster has no quorum.
    """

    spare_hosts: int = 0
    critical_nodes: tuple[str, ...] = ()
