"""Defines the only error type that crosses layers.

Programs decide what to do from an error's `code`, `field` and `reason`. The message is for people,
and its wording may change. Each transport has one table that maps the codes to its own status (HTTP
status, gRPC status code). Third-party exceptions (libvirtError, a driver's OSError) never leave the
package in which they were raised.
"""

from __future__ import annotations

from enum import StrEnum


class Code(StrEnum):
    """The kind of an error, classified by what the caller can do next."""

    INVALID_ARGUMENT = "invalid_argument"  # change the request
    UNAUTHENTICATED = "unauthenticated"  # provide credentials
    PERMISSION_DENIED = "permission_denied"  # obtain the permission
    NOT_FOUND = "not_found"  # name something that exists
    ALREADY_EXISTS = "already_exists"  # choose another name
    FAILED_PRECONDITION = "failed_precondition"  # change the system's state first
    CONFLICT = "conflict"  # read again and retry
    RESOURCE_EXHAUSTED = "resource_exhausted"  # free resources, or request less
    UNAVAILABLE = "unavailable"  # retry later, on this node or another
    DEADLINE_EXCEEDED = "deadline_exceeded"  # timed out; the outcome may be unknown
    UNSUPPORTED = "unsupported"  # this server does not support the request
    INTERNAL = "internal"  # a bug: report it


class Reason(StrEnum):
    """The specific cause of an error, for cases in which the code and the field are not enough.

    A value never changes its meaning. Later versions add values, so expect unknown ones.
    """

    NOT_READY = "not_ready"  # the daemon is starting or shutting down
    OVERLOADED = "overloaded"  # the node cannot keep up with the caller's concurrent calls
    BAD_CERTIFICATE = "bad_certificate"  # the TLS handshake failed on a certificate
    RELAY_CONFIG = "relay_config"  # a file of `blixard relay` is missing or invalid
    RELAY_DISCONNECTED = "relay_disconnected"  # no direct path to a node, and no relay connection
    ROLE_REQUIRED = "role_required"  # the caller's role does not include the action
    POLICY_FORBIDS = "policy_forbids"  # a policy forbids the action
    NAME_IN_USE = "name_in_use"  # a VM or volume has that name
    NAME_UNAVAILABLE = "name_unavailable"  # a resource that the caller cannot see has that name
    OPERATION_NOT_FOUND = "operation_not_found"
    SCHEDULE_NOT_FOUND = "schedule_not_found"
    OLD_DISK_NOT_FOUND = "old_disk_not_found"
    DELETED_VM_NOT_FOUND = "deleted_vm_not_found"
    IMAGE_NOT_PULLED = "image_not_pulled"  # the image is missing, but the catalogue has it
    REBUILD_REQUIRED = "rebuild_required"  # only a rebuild changes the image of a VM
    DELETION_PROTECTED = "deletion_protected"  # a VM or volume has deletion protection
    BEST_RECOVERY_POINT = "best_recovery_point"  # deleting a VM's best copy needs `data_lost`
    OPERATION_IN_PROGRESS = "operation_in_progress"  # another drain or rebalance must end first
    VM_MIGRATING = "vm_migrating"  # the VM's migration must end first
    VOLUME_MOVING = "volume_moving"  # repeat the request: a volume is moving to the VM's node
    VM_MIGRATED = "vm_migrated"  # the VM left the node during a call into its guest
    EXEC_INTERRUPTED = "exec_interrupted"  # like VM_MIGRATED, but the program may still run
    VM_NOT_STOPPED = "vm_not_stopped"  # the VM must be stopped first
    SHUTDOWN_TIMED_OUT = "shutdown_timed_out"  # the guest has not shut down, and keeps running
    CHANGE_FAILED = "change_failed"  # the change is saved, but the node has failed to apply it
    CLOUD_INIT_FAILED = "cloud_init_failed"  # cloud-init has finished with errors in the guest
    DEVICE_NOT_RELEASED = "device_not_released"  # the guest still holds a removed device
    DISK_LOCKED = "disk_locked"  # another host or process may still write to the disk
    DISK_LOST = "disk_lost"  # a disk that has existed is missing from its storage
    REPLICA_DAMAGED = "replica_damaged"  # a file of a replica is missing or corrupt
    POOL_UNAVAILABLE = "pool_unavailable"  # a node has failed to reach the pool of a disk
    LIVE_COPY = "live_copy"  # a live restore or a live import must finish first
    MAINTENANCE_LOCKED = "maintenance_locked"  # another owner holds the maintenance lock
    MAINTENANCE_LOCK_EXPIRED = "maintenance_lock_expired"  # `take_over` would get that lock
    MAINTENANCE_LOCK_LOST = "maintenance_lock_lost"  # the lock was released or taken over
    QUORUM_NEEDS_NODE = "quorum_needs_node"  # the cluster has no quorum without the node
    NODE_FULL = "node_full"  # the node lacks memory, virtual CPUs or disk space
    NODE_HAS_VMS = "node_has_vms"  # removing the node would lose VMs
    MEMBER_ANSWERS = "member_answers"  # the member is running, so no host can replace it
    FORCE_REQUIRED = "force_required"  # only an advisory check failed, which `force` overrides
    OFFLINE_ONLY = "offline_only"  # the VM cannot be migrated live
    NO_DIRECT_PATH = "no_direct_path"  # migration or replication lacks a TCP path between nodes
    STORE_KEY_MISMATCH = "store_key_mismatch"  # wrong, missing or unneeded backup encryption key
    STORE_KEY_UNREADABLE = "store_key_unreadable"  # the key file is missing, invalid or not private
    FENCING_REQUIRED = "fencing_required"  # the caller must confirm that the host is off
    HA_NEEDS_REPLICA = "ha_needs_replica"  # high availability needs at least one replica
    HA_NEEDS_VOTERS = "ha_needs_voters"  # high availability needs three voters
    HA_CANNOT_FAIL_OVER = "ha_cannot_fail_over"  # no other node has room, or the pool is unsafe
    HA_NEEDS_FENCING = "ha_needs_fencing"  # the node has no watchdog, and no BMC may power it off
    # The VM may fail over automatically, so its guest may run only while its node has a valid lease
    # and a running self-fencing service. One of the two is missing.
    GUEST_FENCED = "guest_fenced"
    LEASE_BANNED = "lease_banned"  # the node may not renew its lease: its host is being powered off
    WITNESS = "witness"  # the request breaks a rule for witnesses (voters that run no VMs)
    SIGN_IN_LINK_INVALID = "sign_in_link_invalid"  # the link is unknown, expired or already used
    SIGN_IN_RATE_LIMITED = "sign_in_rate_limited"  # too many attempts from the address have failed
    OIDC_MISCONFIGURED = "oidc_misconfigured"  # the OIDC settings do not fit the identity provider
    OIDC_PROVIDER_UNAVAILABLE = "oidc_provider_unavailable"
    OIDC_RESPONSE_INVALID = "oidc_response_invalid"  # the response or the ID token failed a check
    OIDC_USER_NOT_MAPPED = "oidc_user_not_mapped"  # no group of the user is mapped to a role


class BlixardError(Exception):
    """An operational error with a code, a human-readable message and the field it concerns.

    :param code: the kind of error.
    :param message: one sentence that names the wrong value and what is valid; never a secret.
    :param field: dotted path of the request field, for example ``spec.vcpus``.
    :param retry_after: seconds to wait before a retry, or None.
    :param reason: a value of `Reason`, or ''.
    """

    def __init__(
        self,
        code: Code,
        message: str,
        *,
        field: str = "",
        retry_after: float | None = None,
        reason: str = "",
    ) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.field = field
        self.retry_after = retry_after
        self.reason = str(reason)

    def __str__(self) -> str:
        return f"{self.field}: {self.message}" if self.field else self.message


def invalid(field: str, message: str) -> BlixardError:
    """Return an INVALID_ARGUMENT error for one field of a request."""
    return BlixardError(Code.INVALID_ARGUMENT, message, field=field)
