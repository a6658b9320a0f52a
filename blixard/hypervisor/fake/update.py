"""Applies live configuration changes to a running guest in the fake backend."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.model.errors import BlixardError, Code


def changed_live(booted: Domain, wanted: Domain) -> Domain:
    """Return the running domain after applying the changes in `wanted` that need no restart."""
    return replace(
        booted,
        revision=wanted.revision,
        nics=wanted.nics,
        disks=wanted.disks,
        cdrom=wanted.cdrom,
        drivers=wanted.drivers,
    )


def holding_on(booted: Domain, wanted: Domain) -> Domain:
    """Return the running domain after a live update in which the guest releases no disk."""
    wanted_paths = {disk.path for disk in wanted.disks}
    kept = tuple(disk for disk in booted.disks if disk.path not in wanted_paths)
    disks = wanted.disks + kept
    return replace(changed_live(booted, wanted), revision=booted.revision, disks=disks)


def not_let_go(wanted: Domain, running: Domain) -> BlixardError:
    """Return the error that lists the volumes that the guest has not released."""
    names = {disk.path: f"volume {disk.name}" for disk in running.disks}
    kept = [name for path, name in names.items() if path not in {d.path for d in wanted.disks}]
    return BlixardError(
        Code.UNAVAILABLE, f"the guest of {wanted.name} has not released {', '.join(kept)} yet"
    )
