"""Finds domains, and checks whether this backend manages them.

Blixard adds a metadata element, the *mark*, to each domain that it defines. A domain is *managed*
if its mark names the given ``owner``.

Every function blocks and may raise libvirtError; ``connect`` is a ``virConnect``. Functions do not
wait for a guest unless their docstring says so.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import libvirt

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.libvirt import definitions
from blixard.hypervisor.libvirt.connection.errors import is_no_domain, suppress_errors
from blixard.hypervisor.libvirt.definitions import definition_xml, query_mark
from blixard.hypervisor.libvirt.xml.domain import Definition, read_definition, unmarked_disk
from blixard.hypervisor.libvirt.xml.metadata import DomainMark
from blixard.model.errors import BlixardError, Code


class FoundDomain(NamedTuple):
    """A virDomain and its mark. The mark is None if the domain is not managed."""

    domain: Any
    mark: DomainMark | None

    @property
    def unmarked_disk(self) -> str:
        """The path of the root disk, for a definition that has no mark at all.

        The value is '' if the definition has a mark, even if the mark names another owner.
        """
        return unmarked_disk(definition_xml(self.domain)) if self.mark is None else ""


def _find(lookup: Any, key: str) -> Any:
    with suppress_errors(is_no_domain):
        return lookup(key)
    return None


def look_up(connect: Any, uuid: str, owner: str) -> FoundDomain | None:
    """Return the domain and its mark; None if the domain does not exist."""
    domain = _find(connect.lookupByUUIDString, uuid)
    if domain is None:
        return None
    with suppress_errors(is_no_domain):
        mark = query_mark(domain)
        return FoundDomain(domain, mark if mark is not None and mark.owner == owner else None)
    return None


def list_uuids(connect: Any, /) -> tuple[str, ...]:
    """Return the sorted UUIDs of all domains, managed or not."""
    return tuple(sorted(domain.UUIDString() for domain in connect.listAllDomains()))


def find_managed(connect: Any, uuid: str, owner: str) -> Any:
    """Return the virDomain with this uuid; None if it does not exist or is not managed."""
    existing = look_up(connect, uuid, owner)
    return None if existing is None or existing.mark is None else existing.domain


def is_managed(connect: Any, /, *, uuid: str, owner: str) -> bool:
    """Return whether a managed domain has this uuid."""
    return find_managed(connect, uuid, owner) is not None


def is_qemu_busy(connect: Any, /, *, uuid: str, owner: str) -> bool:
    """Return whether libvirt is waiting for the domain's QEMU; False if the domain is gone."""
    existing = look_up(connect, uuid, owner)
    return existing is not None and definitions.is_qemu_busy(existing.domain)


def require_managed(connect: Any, uuid: str, owner: str) -> Any:
    """Return the virDomain with this uuid. Raises NOT_FOUND unless it is managed."""
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        raise _not_found_error(uuid)
    return domain


def read_persistent_definition(domain: Any) -> Definition:
    """Parse the persistent definition of a managed domain. May wait for the guest."""
    definition = read_definition(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    if definition is None:  # the mark was just removed externally
        raise _not_found_error(domain.UUIDString())
    return definition


def _not_found_error(uuid: str) -> BlixardError:
    return BlixardError(
        Code.NOT_FOUND, f"there is no domain {uuid} managed by this node", field="uuid"
    )


def check_identity(connect: Any, /, *, domain: Domain, owner: str) -> str:
    """Return the name to define ``domain`` with: its existing name in libvirt, if it has one.

    Raises ALREADY_EXISTS if another domain has its name or uuid, and FAILED_PRECONDITION if its
    directory would change.
    """
    existing = look_up(connect, domain.uuid, owner)
    if existing is None:
        check_name_free(connect, domain.uuid, domain.name)
        return domain.name
    # If the domain has no mark but uses this VM's root disk, Blixard defined the domain and someone
    # else removed the mark. Accept the domain, so that the new definition restores the mark.
    if existing.mark is None and existing.unmarked_disk != domain.overlay.path:
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"domain {domain.uuid} is not managed by this node, so it was left unchanged",
            field="uuid",
        )
    if existing.mark is not None:
        check_directory(domain.uuid, existing.mark, domain.directory)
    name: str = existing.domain.name()
    return name


def check_name_free(connect: Any, uuid: str, name: str) -> None:
    """Raise ALREADY_EXISTS if any domain with another uuid has the name."""
    other = _find(connect.lookupByName, name)
    if other is not None and other.UUIDString() != uuid:
        raise BlixardError(
            Code.ALREADY_EXISTS,
            f"the name {name!r} is already used by domain {other.UUIDString()}",
            field="name",
        )


def check_directory(uuid: str, mark: DomainMark, directory: str) -> None:
    if mark.directory != directory:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the directory of domain {uuid} is {mark.directory!r}, not {directory!r}",
            field="directory",
        )
