"""Chooses the name of a VM's libvirt domain.

A domain normally has the name of its VM. But libvirt cannot rename a domain that is running or has
snapshots, so the domain of a renamed VM can hold a name that now belongs to another VM. The second
VM's domain then gets a substitute name until the proper name is free.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from blixard.hypervisor.contract.backend import Backend
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord

_MAX_NAME_LENGTH = 63


def substitute_name(record: VmRecord) -> str:
    """Return a domain name that no other VM can have, because VM names contain no dot."""
    suffix = f".{record.uuid[:8]}"
    return record.name[: _MAX_NAME_LENGTH - len(suffix)] + suffix


async def available_name(backend: Backend, record: VmRecord) -> str:
    """Return the VM's name, or the substitute while another VM's domain has that name."""
    domains = await backend.observe_all()
    is_taken = any(domain.name == record.name and domain.uuid != record.uuid for domain in domains)
    return substitute_name(record) if is_taken else record.name


async def with_available_name(
    backend: Backend, record: VmRecord, action: Callable[[str], Awaitable[None]]
) -> None:
    """Call `action`, which defines or renames the domain, with a name that is available.

    The VM's own name is tried first. Other domains are listed only after a name conflict.

    :raises BlixardError: ALREADY_EXISTS if a domain that Blixard does not manage has the name.
    """
    try:
        await action(record.name)
    except BlixardError as error:
        if error.code is not Code.ALREADY_EXISTS:
            raise
        await action(await available_name(backend, record))
