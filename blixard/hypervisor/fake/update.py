"""Applies live configuration changes to a running guest in the fake backend."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.model.errors import BlixardError, Code, Reason


def apply_live_changes(booted: Domain, desired: Domain) -> Domain:
    """Return the running domain after applying the changes in `desired` that need no restart."""
    return replace(
        booted,
        revision=desired.revision,
        nics=desired.nics,
        disks=desired.disks,
        cdrom=desired.cdrom,
        drivers=desired.drivers,
        io_limits=desired.io_limits,
        cpu_share=desired.cpu_share,
    )


def apply_without_detach(booted: Domain, desired: Domain) -> Domain:
    """Return the running domain after a live update in which the guest releases no disk."""
    wanted_paths = {disk.path for disk in desired.disks}
    kept = tuple(disk for disk in booted.disks if disk.path not in wanted_paths)
    disks = desired.disks + kept
    return replace(apply_live_changes(booted, desired), revision=booted.revision, disks=disks)


def not_released_error(desired: Domain, running: Domain) -> BlixardError:
    """Return the error that lists the volumes that the guest has not released."""
    names = {disk.path: f"volume {disk.name}" for disk in running.disks}
    kept = [name for path, name in names.items() if path not in {d.path for d in desired.disks}]
    return BlixardError(
        Code.UNAVAILABLE,
        f"the guest of {desired.name} has not released {', '.join(kept)} yet",
        reason=Reason.DEVICE_NOT_RELEASED,
    )
