"""Renames domains and finds disks to copy. Every function blocks and may raise libvirtError."""

from __future__ import annotations

from typing import Any

import libvirt

from blixard.hypervisor.disks.copy import PROBLEM_RUNNING, PROBLEM_SAVED, cannot_copy_error
from blixard.hypervisor.libvirt.connection.errors import is_wrong_state
from blixard.hypervisor.libvirt.domain.lookup import (
    check_name_free,
    find_managed,
    read_persistent_definition,
    require_managed,
)
from blixard.hypervisor.libvirt.domain.managed_save import is_saved


def rename(connect: Any, /, *, uuid: str, owner: str, name: str) -> None:
    """Rename a stopped domain. libvirt cannot rename an active domain.

    Raises ALREADY_EXISTS if any other domain has the name.
    """
    domain = require_managed(connect, uuid, owner)
    if domain.isActive() or domain.name() == name:
        return
    check_name_free(connect, uuid, name)
    try:
        domain.rename(name)
    except libvirt.libvirtError as error:
        # Ignore the error if another client has started the domain since the check above.
        if not (is_wrong_state(error) and domain.isActive()):
            raise


def disk_to_copy(connect: Any, /, *, uuid: str, owner: str) -> str:
    """Return the root disk's path.

    Raises FAILED_PRECONDITION if the domain is missing, is active or has a managed save.
    """
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        raise cannot_copy_error(uuid, "does not exist")
    if domain.isActive():
        raise cannot_copy_error(uuid, PROBLEM_RUNNING)
    if is_saved(domain):
        raise cannot_copy_error(uuid, PROBLEM_SAVED)
    return read_persistent_definition(domain).disk_path
