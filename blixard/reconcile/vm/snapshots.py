"""Plans and executes the snapshot work for one VM.

The worker takes one step at a time, and the hypervisor's snapshot list shows how far an interrupted
step got. A snapshot that is recorded as CREATING and exists was taken. A snapshot that is recorded
as DELETING and does not exist was removed.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import structlog
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.hypervisor.contract.snapshots import SeenSnapshot
from blixard.model.base import Value
from blixard.model.command import ReportVmSnapshot
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.snapshot import SnapshotRecord
from blixard.model.vm import Power, SnapshotState
from blixard.reconcile.ports import Ports
from blixard.reconcile.vm.plan import Step

_log = structlog.get_logger(__name__)

PASSING = frozenset({Code.UNAVAILABLE, Code.CONFLICT, Code.DEADLINE_EXCEEDED})
"""The error codes that are transient and are retried."""

_AT_REST = {DomainState.RUNNING, DomainState.PAUSED, DomainState.STOPPED, DomainState.FAILED}


class Work(StrEnum):
    """The next action for a snapshot."""

    TAKE = "take"
    REMOVE = "remove"
    NOTE_READY = "note_ready"
    NOTE_GONE = "note_gone"
    NOTE_LOST = "note_lost"


class Task(Value, frozen=True):
    """A snapshot and its next action. `there` is the snapshot as the hypervisor reports it."""

    work: Work
    snapshot: SnapshotRecord
    there: SeenSnapshot | None = None


def next_task(record: VmRecord, seen: Observation, there: Iterable[SeenSnapshot]) -> Task | None:
    """Return the next task for a VM's snapshots, or None if there is nothing to do now."""
    found = {existing.name: existing for existing in there}
    for snapshot in record.kept_snapshots:
        work = _work(record, seen, snapshot, snapshot.name in found)
        if work is not None:
            return Task(work=work, snapshot=snapshot, there=found.get(snapshot.name))
    return None


def _work(
    record: VmRecord, seen: Observation, snapshot: SnapshotRecord, there: bool
) -> Work | None:
    if snapshot.state is SnapshotState.CREATING:
        if there:
            return Work.NOTE_READY
        due = record.report.power_generation >= snapshot.after and seen.state in _AT_REST
        return Work.TAKE if due else None
    if snapshot.state is SnapshotState.DELETING:
        return Work.REMOVE if there else Work.NOTE_GONE
    if snapshot.state is SnapshotState.READY and not there:
        return Work.NOTE_LOST
    return None


def due_when_settled(record: VmRecord) -> bool:
    """Return whether a snapshot waits for the power change that is about to be reported as done."""
    creating = (snapshot.state is SnapshotState.CREATING for snapshot in record.kept_snapshots)
    return not record.settled and any(creating)


def ready(record: VmRecord, task: Task, seen: Observation) -> SnapshotRecord:
    """Return the record for a snapshot that was taken."""
    assert task.there is not None
    power = task.there.power
    return replace(
        task.snapshot,
        state=SnapshotState.READY,
        created_at_ms=task.there.created_at_ms,
        power=power,
        disk_bytes=seen.disk_bytes or record.disk_bytes,
        boot_revision=0 if power is Power.STOPPED else record.report.boot_revision,
    )


class Snapshots:
    """Manages the snapshots of one worker's VM."""

    def __init__(self, uuid: str, ports: Ports) -> None:
        self._uuid = uuid
        self._ports = ports

    async def work(self, record: VmRecord, seen: Observation | None, step: Step) -> bool:
        """Execute the next snapshot task, unless `step` has priority. Return whether there was one.

        :raises BlixardError: for transient errors. Other errors are stored in the snapshot's
            record.
        """
        first = {Step.DEFINE, Step.REMOVE}
        if not record.kept_snapshots or record.deleting or seen is None or step in first:
            return False
        observed = await self._ports.backend.snapshots(self._uuid)
        task = next_task(record, seen, observed)
        if task is None:
            return False
        name = task.snapshot.name
        _log.info("snapshot step", vm=record.name, snapshot=name, step=task.work.value)
        await self._do(record, task, seen)
        return True

    async def _do(self, record: VmRecord, task: Task, seen: Observation) -> None:
        snapshot, backend = task.snapshot, self._ports.backend
        if task.work is Work.NOTE_READY:
            await self._report(snapshot, ready(record, task, seen))
        elif task.work is Work.NOTE_GONE:
            await self._report(snapshot, snapshot, gone=True)
        elif task.work is Work.NOTE_LOST:
            lost = BlixardError(
                Code.FAILED_PRECONDITION,
                f"the snapshot no longer exists on {record.node}: it was removed outside Blixard",
            )
            await self._report(snapshot, _failed(snapshot, SnapshotState.FAILED, lost))
        else:
            taking = task.work is Work.TAKE
            try:
                if taking:
                    await backend.snapshot_create(self._uuid, snapshot.name, snapshot.description)
                else:
                    await backend.snapshot_delete(self._uuid, snapshot.name)
            except BlixardError as error:
                if error.code in PASSING:
                    raise
                # A snapshot that cannot be removed still exists.
                state = SnapshotState.FAILED if taking else SnapshotState.READY
                _log.error("snapshot step failed", snapshot=snapshot.name, error=str(error))
                await self._report(snapshot, _failed(snapshot, state, error))

    async def give_up(self, record: VmRecord, seen: Observation | None) -> None:
        """End the pending snapshot work of a VM that the worker has given up on."""
        why = record.report.message or "the VM could not reach its desired state"
        error = BlixardError(Code.FAILED_PRECONDITION, f"VM {record.name}: {why}")
        for snapshot in record.kept_snapshots:
            if snapshot.state is SnapshotState.CREATING:
                await self._report(snapshot, _failed(snapshot, SnapshotState.FAILED, error))
            elif snapshot.state is SnapshotState.DELETING:
                kept = _failed(snapshot, SnapshotState.READY, error)
                await self._report(snapshot, kept, gone=seen is None)

    async def could_not_revert(self, record: VmRecord, error: BlixardError) -> None:
        """Store the reason for a failed revert in the snapshot's record."""
        order = record.reverting_to
        for snapshot in record.kept_snapshots:
            if order is not None and snapshot.name == order.snapshot:
                await self._report(snapshot, _failed(snapshot, snapshot.state, error))

    async def _report(
        self, old: SnapshotRecord, new: SnapshotRecord, *, gone: bool = False
    ) -> None:
        """Propose the result. A refusal means that a newer request exists, which is handled
        next.
        """
        body = ReportVmSnapshot(uuid=self._uuid, seen=old.state, snapshot=new, gone=gone)
        outcome = await self._ports.propose(body)
        if outcome.code is not None:
            _log.info("report superseded", snapshot=old.name, reason=outcome.message)


def _failed(snapshot: SnapshotRecord, state: SnapshotState, error: BlixardError) -> SnapshotRecord:
    return replace(snapshot, state=state, code=error.code, message=str(error))
