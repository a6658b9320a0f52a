"""Opens the serial console and the display of a guest."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from blixard.hypervisor.contract.backend import ConsoleStream
from blixard.hypervisor.contract.display import DisplayStream
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.guest.console import LibvirtConsole
from blixard.hypervisor.libvirt.guest.display import DescriptorHandoff, LibvirtDisplay, open_display


@dataclass(frozen=True)
class ConsoleCalls:
    """Opens streams to a guest's serial console and display."""

    client: LibvirtClient

    async def console(self, uuid: str, *, force: bool = False) -> ConsoleStream:
        self.client.fenced.check(check_uuid(uuid))
        console = LibvirtConsole(self.client.uri, uuid, timeout_seconds=self.client.timeout_seconds)
        try:
            await console.open(self.client.owner, force=force)
        except BaseException:
            await console.close()
            raise
        return console

    async def display(self, uuid: str) -> DisplayStream:
        self.client.fenced.check(check_uuid(uuid))
        handoff = DescriptorHandoff()
        connect_display = partial(open_display, uuid=uuid, owner=self.client.owner, handoff=handoff)
        try:
            await self.client.guest_pool.call(f"open the display of domain {uuid}", connect_display)
            return await LibvirtDisplay.from_descriptor(handoff.take())
        finally:
            handoff.abandon()
