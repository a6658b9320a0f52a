"""Plans and executes the snapshot work for one VM.

The worker takes one step at a time, and the hypervisor's snapshot list shows how far an interrupted
step got. If the record says CREATING and the snapshot is in the list, the snapshot was taken. If
the record says DELETING and the snapshot is not in the list, the snapshot was removed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from enum import StrEnum
from functools import partial

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.hypervisor.contract.snapshots import ObservedSnapshot
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.quiesce import Quiesce
from blixard.model.replicated.commands import ReportVmSnapshot
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import Power, SnapshotState
from blixard.reconcile.pools.foreign_snapshots import claim_snapshot_name
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.cloud_init_results import keep_with_snapshot
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.reconcile.vm.plan import Step
from blixard.reconcile.vm.pool_files import admit_overwrite
from blixard.reconcile.vm.takeover import FailoverFiles
from blixard.state.pools.disks import disks_of

_log = structlog.get_logger(__name__)

TRANSIENT_CODES = frozenset({Code.UNAVAILABLE, Code.CONFLICT, Code.DEADLINE_EXCEEDED})
"""The error codes that are transient and are retried."""

_STABLE_STATES = {DomainState.RUNNING, DomainState.PAUSED, DomainState.STOPPED, DomainState.FAILED}


class SnapshotAction(StrEnum):
    """The next action for a snapshot."""

    TAKE = "take"
    REMOVE = "remove"
    REPORT_READY = "note_ready"
    REPORT_GONE = "note_gone"
    REPORT_LOST = "note_lost"


class SnapshotTask(Value, frozen=True):
    """A snapshot and its next action. `observed` is the snapshot as the hypervisor reports it."""

    action: SnapshotAction
    snapshot: SnapshotRecord
    observed: ObservedSnapshot | None = None


def next_task(
    record: VmRecord, observed: Observation, observed_snapshots: Iterable[ObservedSnapshot]
) -> SnapshotTask | None:
    """Return the next task for a VM's snapshots, or None if there is nothing to do now."""
    by_name = {existing.name: existing for existing in observed_snapshots}
    for snapshot in record.kept_snapshots:
        action = _next_action(record, observed, snapshot, snapshot.name in by_name)
        if action is not None:
            return SnapshotTask(
                action=action, snapshot=snapshot, observed=by_name.get(snapshot.name)
            )
    return None


def _next_action(
    record: VmRecord, observed: Observation, snapshot: SnapshotRecord, exists: bool
) -> SnapshotAction | None:
    if snapshot.state is SnapshotState.CREATING:
        if exists:
            return SnapshotAction.REPORT_READY
        due = record.report.power_generation >= snapshot.after and observed.state in _STABLE_STATES
        # Wait while the guest still reads its base image over NBD. Once the image has been fetched,
        # the root disk is replaced with a copy, which would lack the snapshot. So is each disk of a
        # live copy.
        return SnapshotAction.TAKE if due and not (observed.streaming or record.live_copy) else None
    if snapshot.state is SnapshotState.DELETING:
        return SnapshotAction.REMOVE if exists else SnapshotAction.REPORT_GONE
    if snapshot.state is SnapshotState.READY and not exists:
        return SnapshotAction.REPORT_LOST
    return None


def is_due_when_settled(record: VmRecord) -> bool:
    """Return whether a snapshot becomes due once the pending power change is reported as done."""
    creating = (snapshot.state is SnapshotState.CREATING for snapshot in record.kept_snapshots)
    return not record.settled and any(creating)


def ready_record(record: VmRecord, task: SnapshotTask, observed: Observation) -> SnapshotRecord:
    """Return the record for a snapshot that was taken."""
    assert task.observed is not None
    power = task.observed.power
    return replace(
        task.snapshot,
        state=SnapshotState.READY,
        created_at_ms=task.observed.created_at_ms,
        power=power,
        disk_bytes=observed.disk_bytes or record.disk_bytes,
        boot_revision=0 if power is Power.STOPPED else record.report.boot_revision,
    )


class SnapshotReconciler:
    """Manages the snapshots of one worker's VM.

    :param apply_disk_changes: applies the VM's pending disk changes, and returns the error or ''.
    """

    def __init__(
        self,
        uuid: str,
        ports: ReconcilePorts,
        apply_disk_changes: Callable[[VmRecord], Awaitable[str]],
    ) -> None:
        self._uuid = uuid
        self._ports = ports
        self._apply_disk_changes = apply_disk_changes

    async def run_next_task(
        self, record: VmRecord, observation: Observation | None, step: Step
    ) -> bool:
        """Execute the next snapshot task, unless `step` has priority. Return whether there was one.

        :raises BlixardError: for transient errors. Other errors are stored in the snapshot's
            record.
        """
        urgent_steps = {Step.DEFINE, Step.REMOVE}
        if (
            not record.kept_snapshots
            or record.deleting
            or observation is None
            or step in urgent_steps
        ):
            return False
        pooled = (disk.location.pool for disk in disks_of(self._ports.state(), record))
        if await self._ports.pools.blocker(pooled):
            return False  # The worker is woken when the pool is available again.
        # A live migration removes the snapshots from the hypervisor's list. This file exists until
        # `restore_snapshots` has put them back.
        if await in_thread(self._ports.files(self._uuid).snapshot_note.exists):
            return False
        observed = await self._ports.backend.snapshots(self._uuid)
        task = next_task(record, observation, observed)
        if task is None:
            return False
        name = task.snapshot.name
        _log.info("snapshot step", vm=record.name, snapshot=name, step=task.action.value)
        await self._execute(record, task, observation)
        return True

    async def _execute(self, record: VmRecord, task: SnapshotTask, observed: Observation) -> None:
        snapshot, backend = task.snapshot, self._ports.backend
        if task.action is SnapshotAction.REPORT_READY:
            ready = ready_record(record, task, observed)
            await self._keep_result(ready, record.report.console_offset if ready.memory else None)
            # A snapshot that is reported as ready should survive the loss of the data directory.
            await FailoverFiles(self._ports).try_save(record)
            await self._report(snapshot, ready)
        elif task.action is SnapshotAction.REPORT_GONE:
            await self._keep_result(snapshot, None)
            await self._report(snapshot, snapshot, gone=True)
        elif task.action is SnapshotAction.REPORT_LOST:
            lost = BlixardError(
                Code.FAILED_PRECONDITION,
                f"the snapshot no longer exists on {record.node}: it was removed outside Blixard",
            )
            await self._report(snapshot, _with_error(snapshot, SnapshotState.FAILED, lost))
        else:
            taking = task.action is SnapshotAction.TAKE
            try:
                if taking:
                    await FirmwareFiles.of(self._ports, record).require("snapshotted")
                    await self._require_all_volumes(record)
                    await self._ports.descriptions.before_vm_change(record)
                    paths = self._ports.pools.paths
                    async with claim_snapshot_name(backend, paths, record, snapshot):
                        await backend.snapshot_create(
                            self._uuid,
                            snapshot.name,
                            snapshot.description,
                            disk_only=record.snapshot_scope(snapshot.name).disk_only,
                            quiesce=record.spec.quiesce_backups is not Quiesce.NEVER,
                        )
                else:
                    await admit_overwrite(self._ports, record)
                    await backend.snapshot_delete(self._uuid, snapshot.name)
            except BlixardError as error:
                if error.code in TRANSIENT_CODES:
                    raise
                # After a failed deletion the snapshot still exists, so it returns to READY.
                state = SnapshotState.FAILED if taking else SnapshotState.READY
                _log.error("snapshot step failed", snapshot=snapshot.name, error=str(error))
                await self._report(snapshot, _with_error(snapshot, state, error))

    async def _keep_result(self, snapshot: SnapshotRecord, console_offset: int | None) -> None:
        log = self._ports.files(self._uuid).console_log
        await in_thread(partial(keep_with_snapshot, log, snapshot.name, console_offset))

    async def _require_all_volumes(self, record: VmRecord) -> None:
        """Apply earlier disk changes, and refuse a snapshot that would omit a volume.

        A revert to such a snapshot would leave that volume with its later data.
        """
        problem = await self._apply_disk_changes(record)
        observed = await self._ports.backend.observe(self._uuid) if record.spec.disks else None
        if observed is None:
            return
        if missing := [d.volume for d in record.spec.disks if d.volume not in observed.volumes]:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the snapshot would omit the volumes {', '.join(missing)}, which the guest does "
                f"not have: {problem or 'restart the VM to attach them'}",
            )

    async def fail_pending(self, record: VmRecord, observed: Observation | None) -> None:
        """End the pending snapshot work of a VM that the worker has given up on."""
        why = record.report.message or "the VM could not reach its desired state"
        error = BlixardError(Code.FAILED_PRECONDITION, f"VM {record.name}: {why}")
        for snapshot in record.kept_snapshots:
            if snapshot.state is SnapshotState.CREATING:
                await self._report(snapshot, _with_error(snapshot, SnapshotState.FAILED, error))
            elif snapshot.state is SnapshotState.DELETING:
                kept = _with_error(snapshot, SnapshotState.READY, error)
                await self._report(snapshot, kept, gone=observed is None)

    async def record_revert_failure(self, record: VmRecord, error: BlixardError) -> None:
        """Store the reason for a failed revert in the snapshot's record."""
        revert = record.reverting_to
        for snapshot in record.kept_snapshots:
            if revert is not None and snapshot.name == revert.snapshot:
                await self._report(snapshot, _with_error(snapshot, snapshot.state, error))

    async def _report(
        self, old: SnapshotRecord, new: SnapshotRecord, *, gone: bool = False
    ) -> None:
        """Propose the result.

        A refusal means that a newer request exists. The worker handles that request next.
        """
        body = ReportVmSnapshot(uuid=self._uuid, seen=old.state, snapshot=new, gone=gone)
        outcome = await self._ports.propose(body)
        if outcome.code is not None:
            _log.info("report superseded", snapshot=old.name, reason=outcome.message)


def _with_error(
    snapshot: SnapshotRecord, state: SnapshotState, error: BlixardError
) -> SnapshotRecord:
    return replace(snapshot, state=state, code=error.code, message=str(error))
