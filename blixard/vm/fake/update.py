"""What a guest of the fake backend takes up while it runs."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain


def changed_live(booted: Domain, wanted: Domain) -> Domain:
    """The domain as it runs once it was brought to `wanted` as far as possible."""
    return replace(
        booted,
        revision=wanted.revision,
        nics=wanted.nics,
        disks=wanted.disks,
        cdrom=wanted.cdrom,
        drivers=wanted.drivers,
    )


def holding_on(booted: Domain, wanted: Domain) -> Domain:
    """The domain as it runs while its guest lets go of no disk that it has."""
    wanted_paths = {disk.path for disk in wanted.disks}
    kept = tuple(disk for disk in booted.disks if disk.path not in wanted_paths)
    disks = wanted.disks + kept
    return replace(changed_live(booted, wanted), revision=booted.revision, disks=disks)


def not_let_go(wanted: Domain, running: Domain) -> BlixardError:
    """The error that names what a guest keeps."""
    names = {disk.path: f"volume {disk.name}" for disk in running.disks}
    kept = [name for path, name in names.items() if path not in {d.path for d in wanted.disks}]
    return BlixardError(
        Code.UNAVAILABLE, f"the guest of {wanted.name} has not let go of {', '.join(kept)} yet"
    )
