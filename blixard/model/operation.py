"""Operations: long work that the replicated state keeps, so that it goes on whoever ends."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.tenant import named


class OperationKind(StrEnum):
    """What an operation does."""

    MIGRATE_VM = "migrate_vm"
    DRAIN_NODE = "drain_node"  # all VMs of a node go elsewhere
    RETURN_VMS = "return_vms"  # they come back
    BALANCE_CLUSTER = "balance_cluster"  # some VMs move, for the load to be even


class OperationState(StrEnum):
    """How far an operation is."""

    PREPARING = "preparing"  # the target makes ready; nothing has moved
    TRANSFERRING = "transferring"  # what the VM has is copied; a guest that is on runs on
    SWITCHING = "switching"  # the guest stands still at the source
    COMPLETING = "completing"  # the target has the permit, and lets the guest go on
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"


ENDED = frozenset({OperationState.COMPLETED, OperationState.FAILED, OperationState.CANCELLED})
"""The states that an operation never leaves."""
BEFORE_SWITCH = frozenset({OperationState.PREPARING, OperationState.TRANSFERRING})
"""The states in which nothing is lost by ending an operation."""


class MigrationWay(StrEnum):
    """How a VM gets to its target."""

    LIVE = "live"  # it runs on, but for a moment
    OFFLINE = "offline"  # it is off while its files are copied
    RESTART = "restart"  # it is shut down for that, and started at the target


class Unmovable(StrEnum):
    """What a drain does where a VM cannot move."""

    REFUSE = "refuse"  # nothing begins
    SHUT_DOWN = "shut_down"  # it is shut down, and starts when the node is back
    LEAVE = "leave"  # it stays, and runs on


class PlannedWay(StrEnum):
    """What a plan has for a VM."""

    LIVE = "live"
    OFFLINE = "offline"
    RESTART = "restart"
    SHUT_DOWN = "shut_down"
    START = "start"  # it was shut down, and is started again
    LEAVE = "leave"


class StepState(StrEnum):
    """How far a planned step is."""

    WAITING = "waiting"
    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


class StepRecord(Value, frozen=True):
    """What becomes of one VM. `vm` is its UUID; `reason` says why there, or why nowhere.

    `operation` is the one that moves it, UNSET where none has begun. `attempts` failed before.
    `barred` are nodes to which policies forbid to bring it, should another target be needed.
    `bytes` were to be copied when that was planned, UNSET where nobody knew.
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
        """Whether the VM is to go to another node."""
        return self.way in {PlannedWay.LIVE, PlannedWay.OFFLINE, PlannedWay.RESTART}


class PlanRecord(Value, frozen=True):
    """What an operation does with several VMs, in this order, `at_once` of them at a time.

    `deadline_age_ms` is how old the state is when it has to be over; 0: never. `force` overrides
    what is only inadvisable, as for one VM.
    """

    steps: tuple[StepRecord, ...]
    at_once: int = 2
    unmovable: Unmovable = Unmovable.REFUSE
    deadline_age_ms: int = 0
    force: bool = False


class Progress(Value, frozen=True):
    """Bytes copied and to copy, the rate of late, and for how long the guest will stand still; of
    an operation that is over, how long it did.
    """

    bytes_done: int = 0
    bytes_total: int = 0
    bytes_per_second: int = 0
    downtime_ms: int = 0


class OperationRecord(Value, frozen=True):
    """The move of a VM: from `source`, which drives it, to `target`; or, with a `plan`, what the
    leader does with several VMs, `source` being the node that is drained and `target` the one that
    gets its VMs back. `part_of` is the operation that a move belongs to.

    `vm` is its UUID, `name` what it was called when the operation began. `epoch` is that of the
    permit which the source had then. `notes` say what follows from the move, and what was
    overridden. `arrived`: the target has the guest whole, and does not know whether it may go on.
    `left_on` are nodes that still have files to remove, which count against the next move there.
    `attempts` are those that failed for what may pass. `volumes` are the UUIDs of those that go
    with the VM. `sending`: the source has begun to send the guest, which may be here or there.
    `turn` counts what it went through: a word that was decided on in another turn comes too late,
    even where the operation is in the same state again. What is UNSET is not so.

    From INTEGRITY_LEVEL on, `sent_at_ms` is when the source last began to send. `overdue` is the
    deadline that a migration has missed at a point where the leader could not end it.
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

    @property
    def owner(self) -> str:
        """The tenant that the VM belongs to."""
        return named(self.tenant)

    @property
    def ended(self) -> bool:
        """Whether it is over, whatever is still to be tidied up."""
        return self.state in ENDED

    @property
    def may_have_left(self) -> bool:
        """Whether the target of an active migration may hold the only copy of the guest."""
        return self.sending is True or self.arrived is True or self.state not in BEFORE_SWITCH

    @property
    def turns(self) -> int:
        """How many turns it has had."""
        return 0 if isinstance(self.turn, UnsetType) else self.turn

    @property
    def leftovers(self) -> tuple[str, ...]:
        """The nodes that still have files to remove."""
        return () if isinstance(self.left_on, UnsetType) else self.left_on


class OperationStep(Value, frozen=True):
    """What becomes of one VM, as callers see it. `bytes` are to be copied, as far as is known."""

    name: str = ""
    way: PlannedWay = PlannedWay.LIVE
    target: str = ""
    reason: str = ""
    state: StepState = StepState.WAITING
    operation: str = ""
    bytes: int = 0


class Operation(Value, frozen=True):
    """An operation as callers see it. `seconds_left` is a guess; 0 where there is none.

    `steps` are those of an operation with several VMs; `part_of` is the id of the one that this
    one belongs to. `waits_for` is the node without which a migration can neither continue nor end;
    `message` then names the remedy.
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
