"""Translates libvirt's domain states and reasons to the backend's DomainState."""

from __future__ import annotations

import libvirt

from blixard.hypervisor.contract.backend import NO_SPACE, DomainState

_STATES = {
    libvirt.VIR_DOMAIN_RUNNING: DomainState.RUNNING,
    libvirt.VIR_DOMAIN_BLOCKED: DomainState.RUNNING,  # waiting for a resource, as Xen reports it
    libvirt.VIR_DOMAIN_PAUSED: DomainState.PAUSED,
    libvirt.VIR_DOMAIN_PMSUSPENDED: DomainState.PAUSED,
    libvirt.VIR_DOMAIN_SHUTDOWN: DomainState.STOPPING,
    libvirt.VIR_DOMAIN_SHUTOFF: DomainState.STOPPED,
    libvirt.VIR_DOMAIN_CRASHED: DomainState.FAILED,
}

INCOMING_PAUSE_REASONS = frozenset(
    {libvirt.VIR_DOMAIN_PAUSED_MIGRATION, libvirt.VIR_DOMAIN_PAUSED_STARTING_UP}
)
"""The pause reasons of an incoming guest that has not fully arrived."""

# FAILED and CRASHED: QEMU exited unexpectedly, or on_crash ended it. DAEMON: QEMU was gone when
# libvirtd restarted.
_FAILURE_REASONS = {
    libvirt.VIR_DOMAIN_SHUTOFF_FAILED: "its process ended unexpectedly or could not be started",
    libvirt.VIR_DOMAIN_SHUTOFF_DAEMON: "its process had exited when libvirtd restarted",
    libvirt.VIR_DOMAIN_SHUTOFF_CRASHED: "the guest or its process crashed",
}

_SHUTOFF_REASONS = {
    libvirt.VIR_DOMAIN_SHUTOFF_SHUTDOWN: "shut down",
    libvirt.VIR_DOMAIN_SHUTOFF_DESTROYED: "powered off",
    libvirt.VIR_DOMAIN_SHUTOFF_MIGRATED: "migrated",
    libvirt.VIR_DOMAIN_SHUTOFF_SAVED: "saved",
    libvirt.VIR_DOMAIN_SHUTOFF_FROM_SNAPSHOT: "restored from a snapshot",
}

_PAUSE_REASONS = {
    libvirt.VIR_DOMAIN_PAUSED_USER: "paused on request",
    libvirt.VIR_DOMAIN_PAUSED_MIGRATION: "migrating",
    libvirt.VIR_DOMAIN_PAUSED_SAVE: "being saved",
    libvirt.VIR_DOMAIN_PAUSED_DUMP: "being dumped",
    libvirt.VIR_DOMAIN_PAUSED_IOERROR: "disk error",
    libvirt.VIR_DOMAIN_PAUSED_WATCHDOG: "its watchdog fired",
    libvirt.VIR_DOMAIN_PAUSED_SHUTTING_DOWN: "shutting down",
    libvirt.VIR_DOMAIN_PAUSED_SNAPSHOT: "being snapshotted",
    libvirt.VIR_DOMAIN_PAUSED_CRASHED: "the guest crashed",
    libvirt.VIR_DOMAIN_PAUSED_STARTING_UP: "starting",
}

_DISK_ERRORS = {
    libvirt.VIR_DOMAIN_DISK_ERROR_UNSPEC: "I/O error",
    libvirt.VIR_DOMAIN_DISK_ERROR_NO_SPACE: NO_SPACE,
}


def domain_state(state: int, reason: int) -> tuple[DomainState, str]:
    """Return the state and its reason, which may be empty.

    A restart of libvirtd loses the reason of a domain that was already off, so a failed domain then
    appears as stopped. To keep reporting the failure, the caller must remember the earlier state.
    """
    if state == libvirt.VIR_DOMAIN_SHUTOFF:
        if reason in _FAILURE_REASONS:
            return DomainState.FAILED, _FAILURE_REASONS[reason]
        return DomainState.STOPPED, _SHUTOFF_REASONS.get(reason, "")
    if state == libvirt.VIR_DOMAIN_PAUSED:
        return DomainState.PAUSED, _PAUSE_REASONS.get(reason, "")
    if state == libvirt.VIR_DOMAIN_CRASHED:
        return DomainState.FAILED, "the guest crashed"
    return _STATES.get(state, DomainState.UNKNOWN), ""


def disk_error_reason(errors: dict[str, int]) -> str:
    """Format the result of ``virDomainGetDiskErrors``, as in ``vda: no space left ...``."""
    return ", ".join(
        f"{disk}: {_DISK_ERRORS.get(error, 'error')}" for disk, error in sorted(errors.items())
    )
