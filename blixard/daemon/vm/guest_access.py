"""Gives services access to a node's guests, or an error while the hypervisor is not ready."""

from __future__ import annotations

from collections.abc import Callable

from blixard.daemon.vm.loops import VmWork
from blixard.hypervisor.contract.backend import Backend, ConsoleStream, Proceed
from blixard.hypervisor.contract.display import DisplayStream
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationRecord
from blixard.model.record import VmRecord


class GuestAccess:
    """The hypervisor and `VmWork` calls that `blixard.services.base.context.Core` needs.

    Each call raises BlixardError (UNAVAILABLE) until the attribute that it uses, `backend` or
    `work`, is set.

    :param reason: returns why the node is not ready, for the error message.
    """

    def __init__(self, reason: Callable[[], str]) -> None:
        self._reason = reason
        self.backend: Backend | None = None
        self.work: VmWork | None = None

    def ready_backend(self) -> Backend:
        """Return the hypervisor backend."""
        if self.backend is None:
            raise self._not_ready()
        return self.backend

    async def console(self, uuid: str, *, force: bool) -> ConsoleStream:
        """As Backend.console."""
        return await self.ready_backend().console(uuid, force=force)

    async def display(self, uuid: str) -> DisplayStream:
        """As Backend.display."""
        return await self.ready_backend().display(uuid)

    async def export_disk(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None:
        """As Backend.export_disk."""
        return await self.ready_backend().export_disk(uuid, fd, proceed)

    async def why_not_live(self, uuid: str) -> str:
        """As Backend.why_not_live."""
        return await self.ready_backend().why_not_live(uuid)

    async def end_guest(self, uuid: str) -> None:
        """As VmWork.end_guest."""
        await self._ready_work().end_guest(uuid)

    async def admit(self, operation: OperationRecord) -> bytes:
        """As VmWork.admit."""
        return await self._ready_work().admit(operation)

    async def start_alone(self, vm: VmRecord, said: str) -> None:
        """As VmWork.start_alone."""
        await self._ready_work().start_alone(vm, said)

    def _ready_work(self) -> VmWork:
        if self.work is None:
            raise self._not_ready()
        return self.work

    def _not_ready(self) -> BlixardError:
        return BlixardError(Code.UNAVAILABLE, f"not ready: {self._reason()}", retry_after=1.0)
