"""Progress deadlines of migrations, and the status message of a waiting migration. Pure.

A migration is *overdue* once it has missed a deadline. Until the source begins to send the guest,
the leader can mark an overdue migration as failed. Afterwards only the source knows where the guest
is, so the leader can only tell the source to abort. See docs/reference/migration.md, "Deadlines".

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.advice import Confirmation, advise
from blixard.model.operation import MigrationWay, OperationRecord, OperationState
from blixard.model.replicated.commands import ExpireOperation
from blixard.model.syntax.durations import roughly
from blixard.reconcile.migration.plan import cancel_reason
from blixard.state.cluster import ClusterState
from blixard.state.failover import failover_sources
from blixard.state.liveness import unreachable_reason

_S = OperationState

PROGRESS_SECONDS: Mapping[OperationState, float] = {
    _S.PREPARING: 600.0,  # the target may have to verify a large image
    _S.TRANSFERRING: 120.0,
    _S.SWITCHING: 60.0,
    _S.COMPLETING: 60.0,
}
"""How long a migration may stay in each state without progress."""
START_SECONDS = 180.0
"""The extra time before a live transfer's first byte.

The target starts its QEMU process first. On a slow host, compiling the guest's AppArmor profile
alone can take minutes.
"""
SCANNED_MIB_PER_SECOND = 8192
"""The assumed rate at which QEMU scans the disks, which extends a live transfer's deadline.

QEMU reports no progress while it scans a disk's tables and zeroes the new disk, which takes time in
proportion to the virtual size.
"""
LOCAL_MIB_PER_SECOND = 50
"""The assumed rate at which a node verifies a replica or copies changed blocks.

The node reports no progress meanwhile, so the deadline includes the time to process the complete
disks at this rate.
"""
OFFLINE_SECONDS = 600.0
"""The progress deadline for an offline transfer, which ends with a slow fsync of all disks."""
UNREACHABLE_SECONDS = 10.0
"""How long a migration waits for a node that is marked unreachable.

The wait allows for a stale mark: a new leader needs a few seconds to record that the node is
reachable again.
"""
EXPIRY_MARGIN_SECONDS = 60.0
"""The time that an overdue migration gets to end, before the operations that wait for it fail."""
CANCEL_SECONDS = 5.0
"""How long the leader waits for the source to end a cancelled migration.

The leader then ends the migration itself, unless the guest may already have left the source.
"""


class Stopwatch:
    """Measures for how long values have stayed the same, by key."""

    def __init__(self) -> None:
        self._since: dict[Hashable, tuple[object, float]] = {}

    def unchanged_for(self, key: Hashable, value: object, now: float) -> float:
        """Record `value` for `key`, and return for how many seconds the value has been the same."""
        known = self._since.get(key)
        if known is None or known[0] != value:
            known = self._since[key] = value, now
        return now - known[1]

    def keep_only(self, keys: Collection[Hashable]) -> None:
        """Forget all other keys."""
        self._since = {key: known for key, known in self._since.items() if key in keys}


class Elapsed(NamedTuple):
    """Seconds since a migration's last progress, and since `migration_obstacle` last changed."""

    progress: float
    obstacle: float


def active_migrations(state: ClusterState) -> list[OperationRecord]:
    """Return the migrations that have not ended, oldest first."""
    active = (op for op in state.operations.values() if not op.ended and op.plan is UNSET)
    return sorted(active, key=lambda op: (op.created_at_ms, op.id))


def progress_key(migration: OperationRecord) -> tuple[object, ...]:
    """Return a value that changes when a migration makes progress.

    While preparing, the target reports image downloads in the message. A new message therefore
    counts as progress. In later states, a message only explains a delay, and does not count.
    """
    message = migration.message if migration.state is _S.PREPARING else ""
    done = migration.progress.bytes_done
    return migration.id, migration.turns, migration.state, done, message


def queue_of(
    migration: OperationRecord, active: Collection[OperationRecord], *, cluster_limit: bool
) -> list[OperationRecord]:
    """Return the migration, together with the migrations that can be ahead of it in the queue.

    :param cluster_limit: whether a cluster-wide limit applies. Migrations to other targets can then
        be ahead in the queue too.
    """
    if migration.state is not _S.PREPARING:
        return [migration]
    # Concurrency slots are not granted in order of age, so a younger migration can be ahead as
    # well.
    return [other for other in active if cluster_limit or other.target == migration.target]


def queued_progress_key(
    migration: OperationRecord, active: Collection[OperationRecord], *, cluster_limit: bool
) -> tuple[object, ...]:
    """Like `progress_key`, but the value also changes when any migration in `queue_of` advances."""
    return tuple(map(progress_key, queue_of(migration, active, cluster_limit=cluster_limit)))


def outlasting(
    seconds: float,
    state: ClusterState,
    awaited: Iterable[OperationRecord],
    stop_timeout_seconds: int,
) -> float:
    """Extend a progress deadline, so that the `awaited` migrations miss their deadlines first.

    A migration with large disks may report no progress for hours. That must not fail the drain or
    the other migrations that wait for it.
    """
    limits = (
        _deadline_seconds(state, migration, stop_timeout_seconds)
        for migration in awaited
        if migration.overdue is UNSET
    )
    longest = max(limits, default=0.0)
    return longest + EXPIRY_MARGIN_SECONDS if longest > seconds else seconds


def migration_obstacle(state: ClusterState, migration: OperationRecord) -> tuple[str, str]:
    """Return (why a required node is unreachable, why the migration is cancelled).

    Each reason is '' if it does not apply.
    """
    vm = state.vms.get(migration.vm)
    return _unreachable_reason(state, migration), "" if vm is None else cancel_reason(migration, vm)


def expiry_command(
    state: ClusterState,
    migration: OperationRecord,
    elapsed: Elapsed,
    stop_timeout_seconds: int,
    queue: Iterable[OperationRecord] = (),
) -> ExpireOperation | None:
    """Return the command that expires a migration, or None if it has missed no deadline.

    :param stop_timeout_seconds: how long a guest may take to shut down.
    :param queue: the result of `queue_of`.
    """
    if migration.overdue is not UNSET and migration.may_have_left:
        # The migration is already marked overdue, and only the source can safely end it.
        return None
    unreachable, cancelled = migration_obstacle(state, migration)
    if migration.may_have_left:
        cancelled = ""
    if cancelled and elapsed.obstacle >= CANCEL_SECONDS:
        reason = cancelled
    elif unreachable and elapsed.obstacle >= UNREACHABLE_SECONDS:
        reason = unreachable
    elif elapsed.progress >= (limit := _deadline_seconds(state, migration, stop_timeout_seconds)):
        limit = outlasting(limit, state, queue, stop_timeout_seconds)
        if elapsed.progress < limit:
            return None
        reason = _stall_reason(migration, limit)
    else:
        return None
    return ExpireOperation(
        id=migration.id,
        seen=migration.state,
        turn=migration.turns,
        reason=reason,
        cancelled=reason == cancelled,
    )


def awaited_node(state: ClusterState, migration: OperationRecord) -> str:
    """Return the node that must respond before the migration can continue or end, or ''."""
    if migration.ended or not migration.may_have_left:
        return ""
    node = migration.target if migration.state is _S.COMPLETING else migration.source
    return node if migration.overdue or unreachable_reason(state, node) else ""


def wait_message(state: ClusterState, migration: OperationRecord) -> str:
    """Return which node blocks a migration and what an operator can do, or '' if none does."""
    if migration.ended:
        return ""
    if not (node := awaited_node(state, migration)):
        return _unreachable_reason(state, migration)
    completing = migration.state is _S.COMPLETING
    vm = state.vms.get(migration.vm)
    name = migration.name if vm is None else vm.name
    if unreachable := unreachable_reason(state, node):
        if completing:
            status = f"waiting for {node} to resume the VM"
        elif migration.arrived is True:
            status = f"transfer to {migration.target} is complete, waiting for {node}"
        else:
            status = f"waiting for {node}, the only node that knows where the guest is"
        remedy = _lost_host_remedy(state, migration, node, name)
        return (
            f"{status}: {unreachable}. Bring {node} back online. If its host will not return, "
            f"run {remedy}"
        )
    task = "resume the VM" if completing else "abort the migration"
    last = f" (last report: {migration.message})" if migration.message else ""
    return (
        f"waiting for {node} to {task}{last}: {migration.overdue}. Check libvirt and QEMU on "
        f"{node}, or run {advise(f'vm stop {name}', Confirmation.POWER_OFF)}"
    )


def _lost_host_remedy(state: ClusterState, migration: OperationRecord, node: str, name: str) -> str:
    """Return the CLI command that ends a migration without `node` and loses the least data."""
    target_has_guest = migration.arrived is True and not unreachable_reason(state, migration.target)
    if target_has_guest and node == migration.source:
        return advise(f"operation resolve {migration.id}", Confirmation.HOST_IS_OFF)
    vm = state.vms.get(migration.vm)
    if vm is not None and failover_sources(state, vm):
        return advise(f"vm recover {name}", Confirmation.HOST_IS_OFF)
    return advise(f"cluster remove {node}", Confirmation.ABANDON_VMS)


def _unreachable_reason(state: ClusterState, migration: OperationRecord) -> str:
    """Return why a node that the migration needs is unreachable, or ''.

    The target is always needed. The source is needed until the run permit moves to the target.
    """
    source = "" if migration.state is _S.COMPLETING else unreachable_reason(state, migration.source)
    return unreachable_reason(state, migration.target) or source


def _deadline_seconds(
    state: ClusterState, migration: OperationRecord, stop_timeout_seconds: int
) -> float:
    seconds = PROGRESS_SECONDS[migration.state]
    if migration.state is _S.TRANSFERRING and migration.may_have_left:
        if migration.way is MigrationWay.LIVE:
            seconds += _disks_mib(state, migration) // SCANNED_MIB_PER_SECOND
            seconds += 0 if migration.progress.bytes_done else START_SECONDS
        else:
            is_restart = migration.way is MigrationWay.RESTART
            seconds = OFFLINE_SECONDS + (stop_timeout_seconds if is_restart else 0)
    if _may_copy_locally(state, migration):
        seconds += _disks_mib(state, migration) // LOCAL_MIB_PER_SECOND
    return seconds


def _may_copy_locally(state: ClusterState, migration: OperationRecord) -> bool:
    """Return whether a node may be preparing its files in order to reuse the target's replica."""
    vm, plan = state.vms.get(migration.vm), migration.replica
    if migration.state is _S.PREPARING:
        return vm is not None and vm.standby_on(migration.target) is not None
    is_splitting = plan is not UNSET and bool(plan.since) and plan.reversed is None
    return migration.state is _S.TRANSFERRING and migration.may_have_left and is_splitting


def _disks_mib(state: ClusterState, migration: OperationRecord) -> int:
    vm = state.vms.get(migration.vm)
    if vm is None:
        return 0
    volumes = (state.volumes[disk.volume] for disk in vm.spec.disks)
    return vm.disk_bytes // 2**20 + sum(volume.size_mib for volume in volumes)


def _stall_reason(migration: OperationRecord, limit: float) -> str:
    source, target, duration = migration.source, migration.target, roughly(limit)
    if migration.state is _S.COMPLETING:
        return f"node {target} has not resumed the VM within {duration}"
    if migration.state is _S.SWITCHING:
        return f"the switchover from {source} to {target} has not finished within {duration}"
    if migration.may_have_left:
        return f"no data was transferred from {source} to {target} for {duration}"
    last = f" (last report: {migration.message})" if migration.message else ""
    if migration.state is _S.PREPARING:
        return f"node {target} made no progress in preparing for the VM for {duration}{last}"
    return f"node {source} did not begin to send the VM within {duration}{last}"
