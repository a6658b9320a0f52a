"""Reports whether this node has applied a VM's live change, for the callers that wait for it."""

from __future__ import annotations

from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Observation
from blixard.model import isolation
from blixard.model.errors import BlixardError, Reason
from blixard.model.pending_change import ChangeState
from blixard.model.replicated.live_changes import ReportLiveChange
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import is_disk_too_small, is_off, pending_disk_steps

_FILTER_FIELDS = isolation.FIELDS | {"security_groups"}


async def report_result(
    ports: ReconcilePorts, record: VmRecord, observed: Observation | None, failure: str = ""
) -> None:
    """Report the live change of a VM whose worker has no step to take now.

    :param failure: why the worker has given up. The change fails only if work remains, because the
        failure may concern a power request instead.
    """
    if record.live_change is UNSET:
        return
    if observed is None or pending_disk_steps(record, observed):
        if failure:
            await _propose(ports, record, ChangeState.FAILED, failure)
        return
    fields = () if is_off(observed) else record.live_change.fields
    if not _FILTER_FIELDS.isdisjoint(fields) and (error := await _load_filters(ports)):
        await _propose(ports, record, ChangeState.FAILED, error)
        return
    closed_ports = ports.status_notes.get(record.uuid, "") if "nics" in fields else ""
    reason = _reason_to_wait(record, observed) or closed_ports
    await _propose(ports, record, ChangeState.WAITING if reason else None, reason)


async def report_retry(ports: ReconcilePorts, record: VmRecord, error: BlixardError) -> None:
    """Report the transient error that delays a VM's live change."""
    waits_for_guest = error.reason == Reason.DEVICE_NOT_RELEASED
    state = ChangeState.WAITING if waits_for_guest else ChangeState.APPLYING
    await _propose(ports, record, state, error.message)


def _reason_to_wait(record: VmRecord, observed: Observation) -> str:
    if is_disk_too_small(record, observed):
        return "the root disk grows once the node has the complete image"
    if record.detaching:
        return f"the guest has not released {', '.join(record.detaching)} yet"
    return ""


async def _load_filters(ports: ReconcilePorts) -> str:
    """Load the security groups without waiting for their own loop. Return the error, or ''."""
    try:
        await in_thread(ports.backend.security_groups.sync)
    except BlixardError as error:
        return error.message
    return ""


async def _propose(
    ports: ReconcilePorts, record: VmRecord, state: ChangeState | None, reason: str
) -> None:
    """Propose a result that is new. A refusal means a newer revision, which wakes the worker."""
    change = record.live_change
    if change is not UNSET and (change.state, change.reason) != (state, reason):
        await ports.propose(ReportLiveChange(record.uuid, record.revision, state, reason))
