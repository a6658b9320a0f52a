"""The way of services to the guests of a node that may have no hypervisor yet."""

from __future__ import annotations

from collections.abc import Callable

from blixard.daemon.vm_work import VmWork
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationRecord
from blixard.model.record import VmRecord
from blixard.vm.backend import Backend, ConsoleStream, Proceed
from blixard.vm.display import DisplayStream


class GuestAccess:
    """What services.core.Core needs of the hypervisor and of who works on the VMs.

    Each call raises BlixardError, UNAVAILABLE with the reason, until both are set.

    :param reason: why they are not there.
    """

    def __init__(self, reason: Callable[[], str]) -> None:
        self._reason = reason
        self.backend: Backend | None = None
        self.work: VmWork | None = None

    def ready_backend(self) -> Backend:
        """The hypervisor."""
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

    async def admit(self, one: OperationRecord) -> bytes:
        """As VmWork.admit."""
        return await self._ready_work().admit(one)

    async def start_alone(self, vm: VmRecord, said: str) -> None:
        """As VmWork.start_alone."""
        await self._ready_work().start_alone(vm, said)

    def _ready_work(self) -> VmWork:
        if self.work is None:
            raise self._not_ready()
        return self.work

    def _not_ready(self) -> BlixardError:
        return BlixardError(Code.UNAVAILABLE, f"not ready: {self._reason()}", retry_after=1.0)
