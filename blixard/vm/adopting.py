"""What a backend tells and gives of domains that are not its own. It changes nothing of them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

from blixard.machines.machine import Machine
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat

Left = Callable[[str, str], bool]
"""Whether a domain of a backend is left over, by its UUID and the directory that it was given: the
VM that it was made for is gone. It then counts as foreign."""


def nothing_left(uuid: str, directory: str) -> bool:
    """For who knows of no VM that went."""
    return False


class Adopting(Protocol):
    """A part of `Backend`; its statements on errors hold here too."""

    async def foreign(self, left: Left = nothing_left) -> tuple[ForeignDomain, ...]:
        """The domains of this host that are not ours, by name, and why each cannot be adopted."""
        ...

    async def discard_foreign(self, name: str, left: Left) -> None:
        """Remove a domain that is left over, with its directory. As `undefine`, but by its name.

        Raises NOT_FOUND for one that is not there, FAILED_PRECONDITION for one that is on, or that
        is not left over: somebody else has made it.
        """
        ...

    async def describe(self, name: str, left: Left = nothing_left) -> tuple[ForeignDomain, Machine]:
        """A foreign domain that can be adopted now, with the sizes of its disks.

        Raises NOT_FOUND and FAILED_PRECONDITION as export_foreign.
        """
        ...

    async def tpm_of(self, uuid: str) -> bytes:
        """What the TPM of a domain that is off keeps, whoever's it is; empty where it has none."""
        ...

    async def export_foreign(
        self,
        name: str,
        fd: int,
        proceed: Callable[[int, int], Awaitable[bool]],
        left: Left = nothing_left,
        *,
        disk: int = 0,
    ) -> ImageFormat | None:
        """Write a whole disk of a foreign domain to an empty file; as Backend.export_disk.

        `disk` is its place among the domain's; any but the first is written as qcow2.

        Raises NOT_FOUND for a domain that is not there, or is ours; FAILED_PRECONDITION with the
        problem of one that cannot be adopted; CONFLICT if its disk was written meanwhile.
        """
        ...


def discardable(domains: tuple[ForeignDomain, ...], name: str) -> ForeignDomain:
    """The domain of that name. :raises BlixardError: as Adopting.discard_foreign."""
    for domain in domains:
        if domain.name == name:
            if not domain.left_over:
                message = f"domain {name} is somebody else's: virsh undefine {name} removes it"
                raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain")
            return domain
    raise BlixardError(Code.NOT_FOUND, f"there is no foreign domain {name}", field="domain")


def adoptable(domains: tuple[ForeignDomain, ...], name: str) -> ForeignDomain:
    """The domain of that name. :raises BlixardError: as Adopting.export_foreign."""
    for domain in domains:
        if domain.name == name:
            if domain.problem:
                message = f"domain {name} cannot be adopted: {domain.problem}"
                raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain")
            return domain
    raise BlixardError(Code.NOT_FOUND, f"there is no foreign domain {name}", field="domain")
