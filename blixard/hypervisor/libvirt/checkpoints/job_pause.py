"""Pauses and resumes libvirt's block jobs, for which libvirt has no call."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import libvirt

from blixard.hypervisor.libvirt.checkpoints.bitmaps import qmp_command
from blixard.hypervisor.libvirt.domain.lookup import find_managed
from blixard.model.errors import BlixardError

BACKUP, COPY = "backup-", "copy-"
"""The prefixes of the job IDs that libvirt chooses for a backup and for a block copy."""


def set_paused(connect: Any, /, *, uuid: str, owner: str, id_prefix: str, is_paused: bool) -> None:
    """Call `set_domain_paused`, if the domain exists."""
    if (domain := find_managed(connect, uuid, owner)) is not None:
        set_domain_paused(domain, id_prefix, is_paused=is_paused)


def set_domain_paused(domain: Any, id_prefix: str, *, is_paused: bool) -> None:
    """Pause or resume a guest's jobs of one kind. A paused job cannot be cancelled. Blocks.

    Errors are ignored, because they mean that a job has ended or is already in that state.
    """
    with suppress(libvirt.libvirtError, BlixardError):
        for job in qmp_command(domain, "query-jobs"):
            if job["id"].startswith(id_prefix):
                with suppress(BlixardError):
                    qmp_command(domain, "job-pause" if is_paused else "job-resume", id=job["id"])
