"""Derives a VM's reported state and status message from its observed domain. Pure."""

from __future__ import annotations

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.record import VmRecord
from blixard.model.vm import Power, VmState

_STATES = {
    DomainState.RUNNING: VmState.RUNNING,
    DomainState.PAUSED: VmState.PAUSED,
    DomainState.STOPPING: VmState.STOPPING,
    DomainState.STOPPED: VmState.STOPPED,
    DomainState.FAILED: VmState.FAILED,
    DomainState.UNKNOWN: VmState.UNKNOWN,
}
_WORDS = {"memory": "memory", "vcpus": "vCPUs", "disks": "disks", "cards": "network interfaces"}


def told(record: VmRecord, seen: Observation) -> tuple[VmState, str]:
    """Return the state and the status message of a VM after an observation."""
    old = record.report
    # A failed start leaves the domain off, but users must still see the failure.
    if old.state is VmState.FAILED and record.settled and seen.state in _OFF:
        return VmState.FAILED, old.message
    if seen.state is DomainState.FAILED and _off_by_order(record):
        return VmState.STOPPED, _and_changed("", seen)
    return _STATES[seen.state], _and_changed(seen.reason, seen)


_OFF = {DomainState.STOPPED, DomainState.FAILED}


def _off_by_order(record: VmRecord) -> bool:
    """Return whether a guest is off because a stop was requested.

    If a guest is stopped while a restarted libvirtd is still reconnecting to its guests, libvirtd
    reports that the guest's process died. A guest that is already off cannot fail.
    """
    if record.settled:
        return record.report.state is VmState.STOPPED
    return record.power is Power.STOPPED and record.stop_force


def _and_changed(reason: str, seen: Observation) -> str:
    if not seen.changed:
        return reason
    words = ", ".join(_WORDS.get(word, word) for word in seen.changed)
    note = f"the domain definition was changed outside Blixard ({words})"
    return f"{reason}; {note}" if reason else note
