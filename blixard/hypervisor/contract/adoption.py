"""Defines the backend calls that inspect and export foreign domains for adoption.

A foreign domain is a domain that this backend does not manage. Adoption creates a Blixard VM from a
copy of such a domain. No call changes a foreign domain.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

from blixard.foreign_vms.machine import Machine
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat

OrphanPredicate = Callable[[str, str], bool]
"""Returns whether a Blixard domain is orphaned, given its UUID and its directory.

A domain is orphaned if the cluster state no longer has a record of its VM. An orphaned domain
counts as foreign.
"""


def never_orphaned(uuid: str, directory: str) -> bool:
    """Treat no domain as orphaned.

    This is the default predicate, for callers that have no information about deleted VMs.
    """
    return False


class AdoptionBackend(Protocol):
    """The adoption part of `Backend`, whose rules on errors apply here too."""

    async def list_foreign(
        self, is_orphaned: OrphanPredicate = never_orphaned
    ) -> tuple[ForeignDomain, ...]:
        """Return the host's foreign domains, sorted by name, with any obstacle to adoption."""

    async def describe_foreign(
        self, name: str, is_orphaned: OrphanPredicate = never_orphaned
    ) -> tuple[ForeignDomain, Machine]:
        """Describe a foreign domain that can be adopted now, including its disk sizes.

        Raises NOT_FOUND if the domain does not exist or is not foreign, and FAILED_PRECONDITION
        with the reason if it cannot be adopted.
        """

    async def read_tpm_state(self, uuid: str) -> bytes:
        """Return the TPM state of a stopped domain, whether or not the domain is foreign.

        The result is empty if the domain has no TPM.
        """

    async def has_tpm_state(self, uuid: str) -> bool:
        """Return whether a domain has a file of TPM state, even if the file is empty."""

    async def write_tpm_state(self, uuid: str, state: bytes) -> None:
        """Durably replace the TPM state of a stopped domain. b'' results in a blank TPM."""

    async def export_foreign(
        self,
        name: str,
        fd: int,
        on_progress: Callable[[int, int], Awaitable[bool]],
        is_orphaned: OrphanPredicate = never_orphaned,
        *,
        disk: int = 0,
    ) -> ImageFormat | None:
        """Write a disk of a foreign domain, including its backing files, to the empty file `fd`.

        `disk` is the index among the domain's disks. Disk 0 becomes a base image, so the backend
        may write it as raw or qcow2. The other disks become volumes, which are always qcow2.
        Returns the format of the written image, or None if `on_progress` cancelled the export by
        returning False.

        Raises NOT_FOUND if the domain does not exist or is not foreign, FAILED_PRECONDITION with
        the reason if it cannot be adopted, and CONFLICT if the disk changed during the export.
        """


def require_adoptable(domains: tuple[ForeignDomain, ...], name: str) -> ForeignDomain:
    """Return the named domain.

    :raises BlixardError: NOT_FOUND if no domain has the name; FAILED_PRECONDITION if the domain
        cannot be adopted.
    """
    for domain in domains:
        if domain.name == name:
            if domain.problem:
                message = f"domain {name} cannot be adopted: {domain.problem}"
                raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain")
            return domain
    raise BlixardError(Code.NOT_FOUND, f"there is no foreign domain {name}", field="domain")
