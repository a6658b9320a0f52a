"""Requests and replies of OperationService, and of the calls that start a migration.

A migration's data takes one of two paths. Native TLS connects the two QEMU processes directly. The
tunnel is a TLS connection between the two nodes.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.operation import DataPathChoice, Operation, ReplicaUse


class MigrateVmRequest(Value, frozen=True):
    """`target_node_id` is a node name; if it is empty, the scheduler chooses the target.

    Without `live_migration` or `offline`, a running VM migrates live and a stopped VM migrates
    offline. `force` overrides advisory checks. `mib_per_second` 0 uses the configured limit.
    """

    vm_name: str = ""
    target_node_id: str = ""
    live_migration: bool = False
    force: bool = False
    offline: bool = False
    dry_run: bool = False
    mib_per_second: int = 0
    expect_uuid: str = ""


class MigrateVmReply(Value, frozen=True):
    """The operation that was started. In a dry run it has no ID."""

    operation: Operation | None = None


class ListOperationsRequest(Value, frozen=True):
    """All given filters must match. `running` excludes finished operations.

    `with_backups` also lists backups, restores and restore drills, and `with_offsite` the runs of
    off-site copies.
    """

    vm_name: str = ""
    node: str = ""
    running: bool = False
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""
    with_backups: bool = False
    with_offsite: bool = False


class ListOperationsReply(Value, frozen=True):
    operations: tuple[Operation, ...] = ()
    next_page_token: str = ""


class GetOperationRequest(Value, frozen=True):
    """`wait_seconds` is how long to wait for the operation to end."""

    id: str = ""
    wait_seconds: float = 0.0


class FollowOperationRequest(Value, frozen=True):
    id: str = ""


class CancelOperationRequest(Value, frozen=True):
    id: str = ""


class ResolveOperationRequest(Value, frozen=True):
    """`host_is_off` is the operator's confirmation that the source host is powered off."""

    id: str = ""
    host_is_off: bool = False


class OperationReply(Value, frozen=True):
    operation: Operation | None = None


class AdmitMigrationRequest(Value, frozen=True):
    """Asks the target node to accept the source node's tunnel for the migration `id`.

    `native_tls` is the source's request for native TLS; empty if the data goes through the tunnel.
    """

    id: str = ""
    native_tls: bytes = b""


class AdmitMigrationReply(Value, frozen=True):
    """The connection offer that the target's daemon makes to the source's daemon."""

    offer: bytes = b""


class ProbeMigrationRequest(Value, frozen=True):
    """Asks a node to open its native TLS ports briefly, so that the caller can test them."""


class ProbeMigrationReply(Value, frozen=True):
    """The ports on which the node listens, in a format that only daemons read."""

    offer: bytes = b""


class MeasureVmRequest(Value, frozen=True):
    """Asks a VM's node for the VM's disk usage, and whether the VM can migrate live.

    If `probe_target` names a node, the VM's node also tests native TLS with that node.
    `probe_mib_per_second` is the bandwidth limit of the migration to that node.
    """

    name: str = ""
    probe_target: str = ""
    probe_mib_per_second: int = 0


class ReplicaMeasurement(Value, frozen=True):
    """How a migration to `node` would use the VM's replica there."""

    node: str = ""
    use: ReplicaUse = ReplicaUse()


class MeasureVmReply(Value, frozen=True):
    """`disk_bytes` is the space used by the VM's files and volumes, excluding its base image.

    `why_not_live` explains why the VM cannot migrate live; '' if it can, or if it is stopped.
    `why_not_native` explains why native TLS with `probe_target` is impossible; '' if it works.
    `replicas` lists the replicas that a migration might use.
    `data_path` is what a migration to `probe_target` would use; None from version 0.13.0.
    `vhost_features` is the bit mask that the guest uses; 0 if no node can lack such a feature.
    """

    disk_bytes: int = 0
    why_not_live: str = ""
    why_not_native: str = ""
    replicas: tuple[ReplicaMeasurement, ...] = ()
    data_path: DataPathChoice | None = None
    vhost_features: int = 0

    def replica_use(self, node: str) -> ReplicaUse | None:
        """Return how a migration to `node` would use the replica there; None if not measured."""
        return next((replica.use for replica in self.replicas if replica.node == node), None)

    def bytes_to(self, node: str) -> int:
        """Return the bytes of the disks that a migration to `node` sends."""
        use = self.replica_use(node)
        return use.changed_bytes if use is not None and use.used else self.disk_bytes
