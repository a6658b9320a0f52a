"""Derives a VM's reported state and status message from its observed domain. Pure."""

from __future__ import annotations

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState

_STATES = {
    DomainState.RUNNING: VmState.RUNNING,
    DomainState.PAUSED: VmState.PAUSED,
    DomainState.STOPPING: VmState.STOPPING,
    DomainState.STOPPED: VmState.STOPPED,
    DomainState.FAILED: VmState.FAILED,
    DomainState.UNKNOWN: VmState.UNKNOWN,
}
_DRIFT_LABELS = {
    "memory": "memory",
    "vcpus": "vCPUs",
    "disks": "disks",
    "cards": "network interfaces",
}


def derive_status(record: VmRecord, observed: Observation) -> tuple[VmState, str]:
    """Return the state and the status message of a VM after an observation."""
    old = record.report
    # A failed start leaves the domain off, but users must still see the failure.
    if old.state is VmState.FAILED and record.settled and observed.state in _OFF:
        return VmState.FAILED, old.message
    if observed.state is DomainState.FAILED and _is_stop_requested(record):
        return VmState.STOPPED, _with_drift_note("", observed)
    return _STATES[observed.state], _with_drift_note(observed.reason, observed)


_OFF = {DomainState.STOPPED, DomainState.FAILED}


def _is_stop_requested(record: VmRecord) -> bool:
    """Return whether a guest is off because a stop was requested.

    In that case a FAILED domain is reported as STOPPED. If a guest is stopped while a restarted
    libvirtd is still reconnecting to its guests, libvirtd wrongly reports that the guest's process
    died.
    """
    if record.settled:
        return record.report.state is VmState.STOPPED
    return record.power is Power.STOPPED and record.stop_force


def _with_drift_note(reason: str, observed: Observation) -> str:
    if not observed.changed:
        return reason
    labels = ", ".join(_DRIFT_LABELS.get(part, part) for part in observed.changed)
    note = f"the domain definition was changed outside Blixard ({labels})"
    return f"{reason}; {note}" if reason else note
