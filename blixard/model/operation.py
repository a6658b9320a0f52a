"""Types for long-running operations: migration, drain, rebalance, backup, restore and drill.

Operations are kept in the replicated state, so they can continue if a client exits. Migrations and
plans also continue if a daemon exits.

A plan is an operation on several VMs: it drains a node, migrates VMs back to a node after a drain,
or rebalances the cluster. A run permit is the exclusive right of one node to run a VM, and its
epoch increases each time the permit moves to another node.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.drill import DrillResult
from blixard.model.standby import StandbyRecord
from blixard.model.tenant import named


class OperationKind(StrEnum):
    """The type of an operation."""

    MIGRATE_VM = "migrate_vm"
    DRAIN_NODE = "drain_node"  # migrates the VMs away from a node
    RETURN_VMS = "return_vms"  # migrates VMs back to a node
    BALANCE_CLUSTER = "balance_cluster"  # migrates some VMs to even out the load
    BACKUP_VM = "backup_vm"
    RESTORE_VM = "restore_vm"
    RESTORE_DISK = "restore_disk"  # restores one disk of a backup into a new volume
    DRILL_BACKUP = "drill_backup"  # boots a backup in a temporary VM
    OFFSITE_COPY = "offsite_copy"  # one run of the off-site copy to the bucket `store`


BACKUP_KINDS = frozenset(
    {
        OperationKind.BACKUP_VM,
        OperationKind.RESTORE_VM,
        OperationKind.RESTORE_DISK,
        OperationKind.DRILL_BACKUP,
        OperationKind.OFFSITE_COPY,
    }
)
"""The kinds of operation that write or read a backup."""


class OperationState(StrEnum):
    """The phase of an operation."""

    PREPARING = "preparing"  # the target prepares; nothing has been transferred
    TRANSFERRING = "transferring"  # the VM's data is copied; a running guest keeps running
    SWITCHING = "switching"  # the guest is paused on the source
    COMPLETING = "completing"  # the target has the run permit, and resumes the guest
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"


ENDED = frozenset({OperationState.COMPLETED, OperationState.FAILED, OperationState.CANCELLED})
"""The terminal states."""
BEFORE_SWITCH = frozenset({OperationState.PREPARING, OperationState.TRANSFERRING})
"""The states before the switchover, in which an operation can be aborted without data loss."""


class MigrationWay(StrEnum):
    """The migration type: live, offline, or offline with a restart."""

    LIVE = "live"  # the guest keeps running, except for a brief downtime
    OFFLINE = "offline"  # the VM is stopped while its files are copied
    RESTART = "restart"  # the VM is shut down, copied, and started on the target


class DataPath(StrEnum):
    """How a migration's disks and memory reach the target."""

    NATIVE = "native"  # directly between the two QEMU processes, with QEMU's own TLS
    TUNNEL = "tunnel"  # through the TLS tunnel between the two nodes


class DataPathChoice(Value, frozen=True):
    """The data path of a migration. `reason` says why native TLS is not used; '' if it is used.

    `compression` names the algorithm if the memory is compressed. `compression_reason` says why the
    memory is compressed, or why compression is wanted but impossible.
    """

    path: DataPath = DataPath.TUNNEL
    reason: str = ""
    compression: str | UnsetType = UNSET
    compression_reason: str | UnsetType = UNSET


class ReplicaUse(Value, frozen=True):
    """Whether a migration sends only the blocks that the replica on its target lacks.

    `changed_bytes` is the size of those blocks; 0 until the source has measured it. If the replica
    is not used, `reason` says why the complete disks are copied.
    """

    used: bool = False
    reason: str = ""
    changed_bytes: int = 0


class ReplicaPlanRecord(Value, frozen=True):
    """How a migration attempt uses the replica on its target.

    If the attempt does not use the replica, `reason` says why.

    :param since: the checkpoint of the replica on the target.
    :param checkpoint: after the migration, the disks left on the source serve as a replica of the
        VM. This is the name of that replica's checkpoint.
    :param reversed: the record of the replica on the source, once the source has stored it.
    """

    reason: str = ""
    since: str = ""
    checkpoint: str = ""
    changed_bytes: int = 0
    reversed: StandbyRecord | None = None


class Unmovable(StrEnum):
    """The drain policy for a VM that cannot migrate."""

    REFUSE = "refuse"  # the drain does not start
    SHUT_DOWN = "shut_down"  # the VM is shut down, and restarted when the node is uncordoned
    LEAVE = "leave"  # the VM keeps running on the node


class PlannedWay(StrEnum):
    """The action that a plan takes for a VM."""

    LIVE = "live"
    OFFLINE = "offline"
    RESTART = "restart"
    SHUT_DOWN = "shut_down"
    START = "start"  # restarts a VM that was shut down
    LEAVE = "leave"


class StepState(StrEnum):
    """The state of a plan's step."""

    WAITING = "waiting"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


class StepRecord(Value, frozen=True):
    """A plan's step for one VM.

    `vm` is the VM's UUID. `reason` explains why the target was chosen, or why there is no target.

    `operation` is the VM's migration; UNSET if none has started. `attempts` counts failed attempts.
    `barred` are the nodes that authorization policies forbid as targets. They are stored because
    the step may need another target later. `bytes` is the amount to copy as estimated at planning
    time; UNSET if unknown.
    """

    vm: str
    name: str
    way: PlannedWay
    target: str = ""
    reason: str = ""
    state: StepState = StepState.WAITING
    operation: str | UnsetType = UNSET
    attempts: int | UnsetType = UNSET
    barred: tuple[str, ...] | UnsetType = UNSET
    bytes: int | UnsetType = UNSET

    @property
    def moves(self) -> bool:
        """Whether the step migrates the VM to another node."""
        return self.way in {PlannedWay.LIVE, PlannedWay.OFFLINE, PlannedWay.RESTART}


class PlanRecord(Value, frozen=True):
    """The ordered steps of an operation on several VMs. Up to `at_once` steps run concurrently.

    `deadline_age_ms` is the deadline; 0 for none. The deadline is compared with
    `ClusterState.age_ms`, a counter of elapsed monotonic time, so that a wrong wall clock has no
    effect. `force` overrides advisory checks, as for a single migration. `cordoned_at_ms` is when
    the node of a drain was cordoned, if that was before the drain began.
    """

    steps: tuple[StepRecord, ...]
    at_once: int = 2
    unmovable: Unmovable = Unmovable.REFUSE
    deadline_age_ms: int = 0
    force: bool = False
    cordoned_at_ms: int | UnsetType = UNSET


class Progress(Value, frozen=True):
    """A migration's progress: bytes copied, total bytes, the recent rate, and the downtime.

    `downtime_ms` is an estimate until the operation ends, and the actual downtime afterwards.
    """

    bytes_done: int = 0
    bytes_total: int = 0
    bytes_per_second: int = 0
    downtime_ms: int = 0


class OperationRecord(Value, frozen=True):
    """An operation in the replicated state.

    Without a `plan`, the operation migrates one VM from `source` to `target`, and the source node
    drives it. With a `plan`, the operation covers several VMs, and the leader drives it. For a
    drain, `source` is the drained node. When VMs migrate back, `target` is the node to which they
    return. `part_of` is the parent operation of a migration.

    `vm` is the VM's UUID. `name` is the VM's name, and `epoch` is the epoch of the source's run
    permit. Both are recorded when the operation starts. `notes` list the migration's consequences
    and the overridden checks. `volumes` are the UUIDs of the volumes that migrate with the VM.
    `attempts` counts the attempts that failed with a transient error.

    `sending` means that the source has begun to send the guest, which may now be on either node.
    `arrived` means that the target has the complete guest, but does not know yet whether the guest
    may resume there. `left_on` are the nodes that still have files to clean up. The VM cannot
    migrate to such a node until the cleanup is done.

    `turn` is a counter of the operation's transitions. A command that carries an earlier `turn` is
    stale, even if a retry has since returned the operation to the same state. In the optional
    fields, UNSET stands for false, zero or empty.

    From feature level 13 on, `sent_at_ms` is when the source last began to send.
    `overdue` describes a missed deadline. The leader sets this field instead of ending the
    migration if the guest may already have left the source.

    From level 17 on, `data_path` is the data path of the latest attempt. From
    level 17 on, `replica` is set if the target has a replica of the VM.
    """

    id: str
    kind: OperationKind
    vm: str
    name: str
    source: str
    target: str
    way: MigrationWay
    state: OperationState = OperationState.PREPARING
    epoch: int = 0
    principal: str = ""
    created_at_ms: int = 0
    since_ms: int = 0
    message: str = ""
    notes: tuple[str, ...] = ()
    mib_per_second: int = 0
    progress: Progress = Progress()
    tenant: str | UnsetType = UNSET
    cancel: bool | UnsetType = UNSET
    arrived: bool | UnsetType = UNSET
    left_on: tuple[str, ...] | UnsetType = UNSET
    attempts: int | UnsetType = UNSET
    volumes: tuple[str, ...] | UnsetType = UNSET
    sending: bool | UnsetType = UNSET
    turn: int | UnsetType = UNSET
    plan: PlanRecord | UnsetType = UNSET
    part_of: str | UnsetType = UNSET
    sent_at_ms: int | UnsetType = UNSET
    overdue: str | UnsetType = UNSET
    data_path: DataPathChoice | UnsetType = UNSET
    replica: ReplicaPlanRecord | UnsetType = UNSET

    @property
    def owner(self) -> str:
        """The tenant that the VM belongs to."""
        return named(self.tenant)

    @property
    def ended(self) -> bool:
        """Whether the operation is in a terminal state. Cleanup may still be pending."""
        return self.state in ENDED

    @property
    def may_have_left(self) -> bool:
        """Whether the target of an active migration may hold the only copy of the guest."""
        return self.sending is True or self.arrived is True or self.state not in BEFORE_SWITCH

    @property
    def turns(self) -> int:
        """The number of state transitions so far: `turn`, or 0 if it is unset."""
        return 0 if isinstance(self.turn, UnsetType) else self.turn

    @property
    def leftovers(self) -> tuple[str, ...]:
        """The nodes that still have files to remove."""
        return () if isinstance(self.left_on, UnsetType) else self.left_on


class OperationStep(Value, frozen=True):
    """The public view of a plan's step for one VM. `bytes` is the amount to copy, if known."""

    name: str = ""
    way: PlannedWay = PlannedWay.LIVE
    target: str = ""
    reason: str = ""
    state: StepState = StepState.WAITING
    operation: str = ""
    bytes: int = 0


class Operation(Value, frozen=True):
    """The public view of an operation. `seconds_left` is an estimate; 0 if there is none.

    `way` is the migration type. `steps` are set for an operation on several VMs. `part_of` is the
    ID of the parent operation. `waits_for` is the node that blocks a migration: until that node
    responds, the migration can neither continue nor end. `message` then names the remedy.
    `data_path` is None for an operation on several VMs, and until the source has chosen the path.
    `replica` is None if the target has no replica of the VM, and also until the target has prepared
    for the migration.

    An operation of the `BACKUP_KINDS` runs on the node `source`, and writes or reads the `backup`
    in `store`. `volume` is the volume that the restore of a disk creates. `schedule` is the backup
    schedule that started the operation. `drill` is set once a drill has a result.
    """

    id: str = ""
    kind: OperationKind = OperationKind.MIGRATE_VM
    state: OperationState = OperationState.PREPARING
    name: str = ""
    source: str = ""
    target: str = ""
    way: MigrationWay = MigrationWay.LIVE
    message: str = ""
    notes: tuple[str, ...] = ()
    progress: Progress = Progress()
    seconds_left: int = 0
    principal: str = ""
    created_at_ms: int = 0
    since_ms: int = 0
    cancelling: bool = False
    tenant: str = ""
    steps: tuple[OperationStep, ...] = ()
    part_of: str = ""
    waits_for: str = ""
    data_path: DataPathChoice | None = None
    replica: ReplicaUse | None = None
    store: str = ""
    backup: str = ""
    volume: str = ""
    schedule: str = ""
    drill: DrillResult | None = None
